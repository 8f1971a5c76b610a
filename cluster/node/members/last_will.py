"""Arranges for this node's session to be closed as soon as its process dies.

A node's claims normally stay valid until its lease ends. However, the executor's fork server briefly outlives the node.
Once the kernel reports that the node and all its runners are gone, the fork server executes `client/last_will.py`. That
program asks any live node to close the session, so the claims are taken over immediately. If it cannot run, as when the
machine fails, the lease expires as usual. A node that accepts remote workers leaves no last will.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from quorate.cluster.node.members.node_news import decode_news
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import KeyService, TlsFiles
from quorate.executor import Executor


class LastWill:
    """Keeps the fork server's command up to date."""

    def __init__(self, settings: NodeSettings, ledger: KeyService, executor: Executor) -> None:
        self._settings = settings
        self._ledger = ledger
        self._executor = executor
        self._sent: tuple[str, ...] = ()

    def renew(self) -> None:
        """Update the command if the session or the other nodes have changed. One thread calls this periodically."""
        session, _ = self._ledger.lease()
        peers = [decode_news(status).api for _, status in self._ledger.peer_status().values()]
        argv = command(self._settings, session, sorted(api for api in peers if api)) if session else ()
        if argv != self._sent:
            self._sent = argv
            self._executor.last_will(argv)


def command(settings: NodeSettings, session: int, addresses: Sequence[str]) -> tuple[str, ...]:
    """Return the command line that reports this node's death, or an empty tuple if there is no node to notify."""
    if not addresses:
        return ()
    program = sys.executable, "-m", "quorate.cluster.client.last_will"
    argv = (*program, settings.listen, str(session), ",".join(addresses), str(settings.api_tokens or ""))
    if settings.api_tls_dir is None:
        return argv
    files = TlsFiles.of_node(settings.api_tls_dir, settings.listen)
    return (*argv, str(files.ca), str(files.certificate))
