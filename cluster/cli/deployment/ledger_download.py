"""Fetches a ledger through the API, for `quorate ledger save` without `--data-dir`.

All files of one copy come from the same node. The leader's ledger is the most complete. If it cannot be fetched, the
ledgers of all other responding nodes are compared.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from quorate.cluster.client.api_access import api_access
from quorate.cluster.client.conversation import ATTEMPT_S
from quorate.cluster.node.all_tables import new_tables
from quorate.cluster.rpc.channel import Channels
from quorate.cluster.rpc.operator_calls import CALLS, request_of, value_of
from quorate.cluster.values.errors import Refused, SettingsError, Unavailable
from quorate.cluster.values.views.ledger_files import LedgerChunk, LedgerFiles
from quorate.consensus import ConsensusError, StoredLedger

FAILURES = (Unavailable, Refused, ConsensusError)


def download_ledger(addresses: str) -> StoredLedger:
    """Return the most complete ledger of the nodes at the API addresses. Raises `Unavailable` or `SettingsError`."""
    parsed, access = api_access(addresses, "", "", "")
    failures: list[Exception] = []
    nodes: dict[str, _RemoteDirectory] = {}
    best: StoredLedger | None = None
    with closing(Channels(access)) as channels:
        for address in parsed:
            try:
                remote = _RemoteDirectory(channels, address)
                nodes.setdefault(remote.node, remote)
            except FAILURES as error:
                failures.append(error)
        for remote in sorted(nodes.values(), key=lambda one: not one.is_leader):
            try:
                stored = StoredLedger(remote, new_tables())
            except FAILURES as error:
                failures.append(error)
                continue
            if remote.is_leader:
                return stored
            if best is None or stored.index > best.index:
                best = stored
    if best is None:
        kind = Unavailable if all(isinstance(error, Unavailable) for error in failures) else SettingsError
        raise kind(f"no ledger could be fetched: {'; '.join(dict.fromkeys(map(str, failures)))}")
    return best


class _RemoteDirectory:
    """The `LedgerSource` of the node at an API address. Everything here raises `Unavailable` or `Refused`."""

    def __init__(self, channels: Channels, address: str) -> None:
        self._channels = channels
        self._address = address
        files: LedgerFiles = self._ask("LedgerFiles")
        self.node = files.node
        self.is_leader = files.is_leader

    def __str__(self) -> str:
        return f"the data directory of {self.node}"

    def names(self) -> Sequence[str]:
        files: LedgerFiles = self._ask("LedgerFiles")
        if files.node != self.node:
            raise Unavailable(f"{self._address} has switched from {self.node} to {files.node}: use one node's address")
        return files.names

    def copy(self, name: str, target: Path) -> None:
        with target.open("wb") as file:
            while True:
                chunk: LedgerChunk = self._ask("LedgerChunk", node=self.node, name=name, offset=file.tell())
                if chunk.is_missing:
                    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), f"{name} of {self.node}")
                file.write(chunk.data)
                if chunk.is_last:
                    return

    def _ask(self, method: str, /, **fields: Any) -> Any:
        call = CALLS[method]
        request, timeout_s = request_of(call, fields), call.attempt_s or ATTEMPT_S
        return value_of(call, self._channels.call(self._address, method, request, timeout_s, None))
