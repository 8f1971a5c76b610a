"""When a snapshot is taken. A full disk postpones it and does not stop the node."""

import errno
import random
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus.config import LedgerConfig
from quorate.consensus.raft.environment import Environment
from quorate.consensus.replica.replica import Replica
from quorate.consensus.replica.snapshot_job import LARGE_BYTES, REPLAY_BYTES, RETRY_S, SnapshotJob
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk, DiskFull
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.snapshots import Snapshot, SnapshotHead
from quorate.consensus.transport.links import SocketLinks

FULL = DiskFull("a snapshot cannot be written", OSError(errno.ENOSPC, "No space left on device"))


class ManualExecutor(Executor):
    """Leaves each job pending until the test sets its result."""

    def __init__(self) -> None:
        self.jobs: list[Future[Any]] = []

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.jobs.append(Future())
        if fn.__name__ == "abort":
            fn()
        return self.jobs[-1]


@pytest.fixture
def replica(tmp_path: Path) -> Iterator[Replica]:
    (node,) = free_addresses(1)
    disk = DirectoryDisk(tmp_path)
    storage = open_storage(disk, cluster="c", node=node, founders=(node,), sync=SyncMode.ALWAYS, boot_id="")
    links, now = SocketLinks(node, cluster="c"), 0.0
    environment = Environment(node=node, links=links, config=LedgerConfig(), clock=lambda: now, rng=random.Random(1))
    replica = Replica(environment, storage, wall=lambda: now, background=ManualExecutor())
    for tick in count():
        assert tick < 1000
        now = tick * 0.02
        replica.step(0.0)
        if replica.session is not None:
            break
    yield replica
    replica.close()
    links.close()


def test_a_requested_snapshot_waits_for_the_retry_delay(replica: Replica) -> None:
    background = ManualExecutor()
    job = SnapshotJob(replica.raft.snapshots, background, replica.config, now=0.0)
    job.want()
    for _ in range(2):
        job.step(replica.raft, replica.ledger, 0.0)
    background.jobs[0].set_exception(FULL)
    job.step(replica.raft, replica.ledger, 0.0)
    job.want()
    job.step(replica.raft, replica.ledger, RETRY_S / 2)
    assert not job.is_busy()
    job.step(replica.raft, replica.ledger, RETRY_S)
    assert job.is_busy()
    job.abort()


def test_a_section_that_fails_during_a_step_is_reported_as_a_full_disk(
    replica: Replica, caplog: pytest.LogCaptureFixture
) -> None:
    background = ManualExecutor()
    job = SnapshotJob(replica.raft.snapshots, background, replica.config, now=0.0)
    job.want()
    job.step(replica.raft, replica.ledger, 0.0)
    while job.is_busy():
        job.step(replica.raft, replica.ledger, 0.0)
        for earlier in background.jobs[:-2]:
            if not earlier.done():
                earlier.set_result(None)
    section, finish = background.jobs[-2:]
    # This is what a step sees if both jobs fail after it has checked the section.
    finish.set_exception(ValueError("this snapshot was aborted"))
    assert job.step(replica.raft, replica.ledger, 0.0) is None
    section.set_exception(FULL)
    assert job.step(replica.raft, replica.ledger, 0.0) is None
    assert "snapshot_put_off" in caplog.text


def test_large_entries_start_a_snapshot_before_its_time(replica: Replica) -> None:
    job = SnapshotJob(replica.raft.snapshots, ManualExecutor(), replica.config, now=0.0)
    for is_due in (False, True):
        job.applied(REPLAY_BYTES)
        job.step(replica.raft, replica.ledger, 0.0)
        assert job.is_busy() == is_due
    job.abort()


@pytest.mark.parametrize(("size_bytes", "due_s"), [(1000, 60), (LARGE_BYTES, 60), (3 * LARGE_BYTES, 180)])
def test_a_large_ledger_is_written_less_often(replica, size_bytes, due_s):
    job = SnapshotJob(replica.raft.snapshots, ManualExecutor(), replica.config, now=0.0)
    head = SnapshotHead(last=(b"", 1, 0), before=(b"", 0, 0), members=())
    job.loaded(Snapshot(head=head, sections=[("bindings.0", bytes(size_bytes))]))
    for now, is_due in ((due_s - 1, False), (due_s, True)):
        job.step(replica.raft, replica.ledger, now)
        assert job.is_busy() == is_due
    job.abort()
