"""Builds the snapshot of a long-lived ledger: a billion consecutive executed keys and a million scattered over 10^12.

Running a billion tasks would take hours. Instead, the ledger's own tables and storage code write a snapshot into each
node's directory before its first start. The empty journal there continues after the snapshot.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from pathlib import Path

from bench.harness.ledger_node import CLUSTER
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.sharded_bitmap import from_ranges
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.snapshots import SnapshotHead

DENSE_KEYS = 1_000_000_000
SCATTERED_KEYS = 1_000_000
KEYS_END = 10**12
NO_OPERATION = b"\x01"  # the entry with which a pysyncobj leader starts its term
LAST_INDEX, TERM = 1_000, 1


def big_ledger(*, dense: int = DENSE_KEYS, scattered: int = SCATTERED_KEYS) -> list[tuple[str, bytes]]:
    """Return the (name, data) sections of a snapshot with `dense` consecutive and `scattered` random executed keys."""
    ledger = LedgerMachine()
    # `from_ranges` takes a flat list of half-open ranges: [first, stop, first, stop, ...].
    ledger.executed.mark(from_ranges([1, dense + 1]), Outcome.DONE)
    chosen = sorted(random.Random(1).sample(range(dense + 1, KEYS_END), scattered))
    ledger.executed.mark(from_ranges([bound for key in chosen for bound in (key, key + 1)]), Outcome.DONE)
    ledger.blocks.next_key = KEYS_END  # new tasks get keys beyond the executed ones
    return list(ledger.freeze())


def create_data_directory(
    sections: Sequence[tuple[str, bytes]],
    *,
    directory: Path,
    node: str,
    founders: Sequence[str],
    cluster: str = CLUSTER,
) -> None:
    """Create the data directory of `node` with this snapshot. `founders` are the addresses of all Raft members."""
    directory.mkdir(parents=True)
    storage = open_storage(
        DirectoryDisk(directory),
        cluster=cluster,
        node=node,
        founders=sorted(founders),
        sync=SyncMode.ALWAYS,
        boot_id="",
    )
    storage.journal.setCurrentTerm(TERM, None)
    # A snapshot names the last two Raft log entries that it covers, each as (command, index, term).
    head = SnapshotHead(
        last=(NO_OPERATION, LAST_INDEX, TERM),
        before=(NO_OPERATION, LAST_INDEX - 1, TERM),
        members=tuple(sorted(founders)),
    )
    writer = storage.snapshots.writer(head)
    for name, data in sections:
        writer.write_section(name, data)
    writer.finish()
    storage.journal._destroy()  # pysyncobj's name for closing the journal
