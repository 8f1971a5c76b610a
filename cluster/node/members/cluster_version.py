"""Reads the cluster version, which the ledgers of formats 3 to 7 contain.

It recorded that a cluster had switched to the task topic. Nothing depends on it any more, but its command must replay
to the same answer, and nodes of 0.7 look for it in snapshots.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgpack

from quorate.consensus import CommandRefused, Context

OPCODE = 69
CLUSTER_VERSION = 3  # the only one that was ever stored


class VersionTable:
    """The ledger table that stores whether the version was set."""

    name = "cluster_version"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.is_unused = True

    def apply(self, command: list[Any], context: Context) -> int:
        if command != [OPCODE, CLUSTER_VERSION]:
            raise CommandRefused(f"this node supports only cluster version {CLUSTER_VERSION}")
        self.is_unused = False
        return CLUSTER_VERSION

    def freeze(self) -> Iterator[bytes]:
        return iter([bytes(msgpack.packb(CLUSTER_VERSION))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.is_unused = not pieces
