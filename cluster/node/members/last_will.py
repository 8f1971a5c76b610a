"""What is said when this node's process has died: that its session is over (shell).

Time never proves a death, so what a node had claimed waits for the end of its lease. But the executor's fork server outlives the node by a
moment: the kernel tells it that neither the node nor a runner is left, and then it becomes `client/last_will.py`. That program tells any
living node, which closes the session in the ledger, and the claims are taken over at once. Where nothing can be said, as when the machine
has died, the lease ends as ever.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from quorate.cluster.engine.members.node_news import decode_news
from quorate.consensus import KeyService, TlsFiles
from quorate.executor import Executor


class LastWill:
    """Kept up to date: `renew` now and then, by one thread. `files`: where the API of the others is encrypted."""

    def __init__(self, node: str, keys: KeyService, executor: Executor, files: TlsFiles | None) -> None:
        self._node, self._keys, self._executor, self._files = node, keys, executor, files
        self._sent: tuple[str, ...] = ()

    def renew(self) -> None:
        session, _ = self._keys.lease()
        peers = [decode_news(status).api for _, status in self._keys.peer_status().values()]
        will = command(self._node, session, sorted(api for api in peers if api), self._files) if session else ()
        if will != self._sent:
            self._sent = will
            self._executor.last_will(will)


def command(node: str, session: int, addresses: Sequence[str], files: TlsFiles | None) -> tuple[str, ...]:
    """Empty where no other node could be told."""
    if not addresses:
        return ()
    told = (sys.executable, "-m", "quorate.cluster.client.last_will", node, str(session), ",".join(addresses))
    return told if files is None else (*told, str(files.ca), str(files.certificate))
