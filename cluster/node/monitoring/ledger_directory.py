"""Serves the raw files of this node's ledger for a backup. The caller does the work of decoding them."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.views.ledger_files import LedgerChunk, LedgerFiles
from quorate.consensus import is_ledger_file

CHUNK_BYTES = 3 << 20  # more than a journal segment, and less than gRPC's default message limit
OFFSET_MAX = 1 << 40


@dataclass(frozen=True, slots=True)
class LedgerDirectory:
    """The ledger directory of the node with the peer address `node`.

    `leader` returns the leader's address, and `owns_topics` whether Kafka's topics are known to belong to this ledger.
    """

    path: Path
    node: str
    leader: Callable[[], str | None]
    owns_topics: Callable[[], bool] = lambda: True

    def files(self) -> LedgerFiles:
        """List the files that a backup needs. Raises `Unavailable`."""
        if not self.owns_topics():  # a new, empty cluster must not replace the backups that it is waiting for
            raise Unavailable(f"{self.node} has not confirmed that the Kafka topics belong to its ledger")
        names = tuple(filter(is_ledger_file, os.listdir(self.path)))
        return LedgerFiles(node=self.node, is_leader=self.leader() == self.node, names=names)

    def chunk(self, node: str, name: str, offset: int) -> LedgerChunk:
        """Read a part of a file. Raises `Refused`, or `Unavailable` if a load balancer has switched from `node`."""
        if not is_ledger_file(name):
            raise Refused(f"{name[:100]!r} is not a file of the ledger")
        if offset > OFFSET_MAX:
            raise Refused(f"the offset {offset} is beyond any file of the ledger")
        if node != self.node:
            raise Unavailable(f"the request for {node[:100]} has reached {self.node}: use the address of one node")
        try:
            with (self.path / name).open("rb") as file:
                file.seek(offset)
                data = file.read(CHUNK_BYTES)
        except FileNotFoundError:
            return LedgerChunk(is_missing=True)
        return LedgerChunk(data=data, is_last=len(data) < CHUNK_BYTES)
