"""A backlog delays only its own queue, and can be managed while it is blocked. The tests share three real nodes."""

from __future__ import annotations

import os
import zlib
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.node.dispatch.rereads import CACHE_OVERSHOOT
from quorate.cluster.values.errors import Exhausted
from quorate.cluster.values.formats.checkpoint import parse_pointer
from quorate.cluster.values.formats.envelope import CLAIMED, EXPIRES, encode_key
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.topics import PARTITIONS
from quorate.cluster.values.task import TaskState
from tests.clusters import Clusters
from tests.integration.dispatch.queued_cluster import CACHE_MB, VOTERS, WITHIN_S, QueuedCluster
from tests.integration.dispatch.scanned_log import committed
from tests.integration.failed_tasks.ledger_member import ledger_member
from tests.waiting import until, until_finished

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

BACKLOG = 7_000
PROBES = 24  # several for each partition
PAYLOAD = os.urandom(500_000)


@pytest.fixture(scope="module")
def shared(module_clusters: Clusters) -> QueuedCluster:
    made = QueuedCluster(module_clusters, [1, 1, 1])
    made.start(*VOTERS)
    return made


@pytest.fixture
def cluster(shared: QueuedCluster) -> QueuedCluster:
    shared.reset()
    return shared


def purge(cluster: QueuedCluster, handler: str, keys: Sequence[int]) -> None:
    """Purge a backlog, and check that its waiting tasks are cancelled before the running ones are let through."""
    cluster.client.purge(f"handler:{handler}")
    cluster.client.wait(keys[-PROBES:], WITHIN_S)
    assert cluster.states(keys[-PROBES:]) == {TaskState.CANCELLED}
    cluster.gate.touch()
    until_finished(cluster.client, keys, WITHIN_S)


def block(cluster: QueuedCluster) -> list[int]:
    """Fill a concurrency limit of `bulk` with tasks that wait for the gate, and return them."""
    cluster.limit("handler:bulk", 1)
    keys = cluster.submit("bulk", len(VOTERS), gate=str(cluster.gate))
    cluster.await_starts(keys, len(keys))
    return keys


def keys_in(cluster: QueuedCluster, partition: int, count: int) -> list[int]:
    keys = cluster.client.reserve(2 * PARTITIONS * (count + TASK_KEY_GROUP_SIZE))
    return [key for key in keys if partition_of(encode_key(key), TASK_KEY_GROUP_SIZE, PARTITIONS) == partition][:count]


def store_in_doubt(cluster: QueuedCluster, keys: Sequence[int], folder: Path) -> None:
    with ledger_member(cluster.client, folder) as member:
        member.claim([(key, 0) for key in keys])
        member.doubt(keys, "the bank does not answer")
    cluster.store("mail", keys, **{CLAIMED: True})
    until(lambda: sum(cluster.counted("parked_waiting")) == len(keys), "the tasks in doubt are held")


def last_task_offset(cluster: QueuedCluster, partition: int) -> int:
    with open_search(cluster.kafka, [cluster.topic], WITHIN_S) as log:
        cursor = Cursor({(cluster.topic, partition): log.bounds()[cluster.topic, partition]})
        return next(record.offset for record in log.newest_first(cursor) if not is_checkpoint(record.value))


@pytest.mark.parametrize(
    ("subject", "value", "starts_max"),
    [("rate:bulk", 60, 200), ("handler:bulk", 2, 6), ("total:bulk", 2, 2), ("handler:bulk", None, 0)],
    ids=["rate limit", "limit per node", "limit per cluster", "paused"],
)
def test_a_limited_backlog_does_not_delay_another_handler_in_its_lane(
    cluster: QueuedCluster, subject: str, value: int | None, starts_max: int
) -> None:
    cluster.limit(subject, value)
    backlog = cluster.submit("bulk", BACKLOG, gate="" if subject.startswith("rate:") else str(cluster.gate))
    cluster.finish(cluster.submit("mail", PROBES))
    assert len(cluster.starts(backlog)) <= starts_max
    purge(cluster, "bulk", backlog)


def test_a_retry_regains_its_share_of_a_cluster_wide_limit_after_waiting_for_its_check(cluster: QueuedCluster) -> None:
    claimed = sum(cluster.counted("claimed"))
    keys = cluster.submit("second_try", 1)
    until(lambda: sum(cluster.counted("claimed")) >= claimed + 2, "the second attempt is claimed")
    cluster.limit("total:second_try", 1)  # no node has a share of a new limit
    until_finished(cluster.client, keys, WITHIN_S)
    assert (cluster.states(keys), len(cluster.starts(keys))) == ({TaskState.DONE}, 2)


def test_the_backlog_of_a_missing_handler_delays_nothing(cluster: QueuedCluster) -> None:
    backlog = cluster.client.reserve(BACKLOG)
    cluster.store("removed", backlog)
    cluster.finish(cluster.submit("job", PROBES))
    assert cluster.states(backlog[:PROBES]) == {TaskState.WAITING}
    purge(cluster, "removed", backlog)


@pytest.mark.parametrize(
    ("handler", "flood_options", "options"),
    [("other_job", {}, {}), ("job", {"tenant": "big"}, {"tenant": "small"})],
    ids=["another handler", "another tenant"],
)
def test_a_flood_shares_the_workers(
    cluster: QueuedCluster, handler: str, flood_options: dict[str, str], options: dict[str, str]
) -> None:
    flood = cluster.submit("job", BACKLOG, flood_options, gate=str(cluster.gate), seconds=0.03)
    cluster.await_starts(flood, len(VOTERS))
    late = cluster.submit(handler, PROBES, options)
    cluster.await_backlog_of_at_least(BACKLOG + PROBES)
    cluster.gate.touch()
    cluster.finish(late)
    order = [start.key for start in cluster.starts([*flood, *late])]
    assert max(map(order.index, late)) < 10 * PROBES
    purge(cluster, "job", flood)


def test_a_backlog_larger_than_the_cache_delays_nothing_and_is_read_again(cluster: QueuedCluster) -> None:
    cluster.limit("handler:bulk")
    reread = sum(cluster.counted("reread_bytes"))
    backlog = cluster.submit("bulk", 96, payload=PAYLOAD)
    cluster.await_backlog_of_at_least(len(backlog))
    cluster.finish(cluster.submit("mail", PROBES))
    assert max(cluster.counted("cached_bytes")) <= CACHE_OVERSHOOT * (CACHE_MB << 20)
    assert cluster.starts(backlog) == []
    cluster.client.resume("handler:bulk")
    cluster.finish(backlog)
    assert {start.checksum for start in cluster.starts(backlog)} == {zlib.crc32(PAYLOAD)}
    assert sum(cluster.counted("reread_bytes")) > reread


def test_a_backlog_delays_nothing_while_a_node_is_killed(cluster: QueuedCluster) -> None:
    cluster.limit("rate:bulk", 60)
    backlog = cluster.submit("bulk", BACKLOG)
    cluster.local.kill("node2")
    cluster.finish(cluster.submit("mail", PROBES))
    cluster.start("node2")
    cluster.finish(cluster.submit("mail", PROBES))
    assert len(cluster.starts(backlog)) < BACKLOG / 10
    cluster.client.purge("handler:bulk")
    counts = cluster.client.group(backlog).progress  # a task that runs under the rate limit is no progress
    until(lambda: counts().finished == BACKLOG, "the backlog is purged", WITHIN_S, progress=lambda: counts().cancelled)


def test_only_submits_of_the_handler_with_the_backlog_are_refused(cluster: QueuedCluster) -> None:
    cluster.finish(cluster.submit("job", 12, seconds=0.1) + cluster.submit("other_job", 12))
    cluster.limit("handler:job")
    backlog = cluster.submit("job", 3000)
    cluster.limit("max-backlog-s", 1)

    def is_refused() -> bool:
        (answer,) = cluster.client.submit_tasks([new_task("job", [str(cluster.log)])])
        return answer.code == "resource-exhausted"

    until(is_refused, "the handler is refused")
    with pytest.raises(Exhausted, match="handler 'job' in lane cpu-long"):
        until(lambda: not cluster.submit("job", 1), "a single submit raises")
    cluster.finish(cluster.submit("other_job", PROBES))
    purge(cluster, "job", backlog)
    cluster.await_backlog(0)
    until(lambda: not is_refused(), "the handler is accepted again")
    cluster.client.purge("handler:job")
    cluster.await_backlog(0)


def test_cancelled_and_expired_tasks_leave_a_blocked_queue(cluster: QueuedCluster) -> None:
    running = block(cluster)
    kept, cancelled = cluster.submit("bulk", 100), cluster.submit("bulk", 100)
    expiring = cluster.submit("bulk", 100, {"expires_s": 1.0})
    cluster.client.cancel(cancelled)
    until_finished(cluster.client, [*cancelled, *expiring], WITHIN_S)
    assert (cluster.states(cancelled), cluster.states(expiring)) == ({TaskState.CANCELLED}, {TaskState.EXPIRED})
    cluster.await_backlog(len(running) + len(kept))
    cluster.gate.touch()
    cluster.finish([*running, *kept])
    assert cluster.starts([*cancelled, *expiring]) == []


def test_tasks_that_were_claimed_and_released_expire_in_a_paused_queue(cluster: QueuedCluster, tmp_path: Path) -> None:
    cluster.limit("handler:bulk")
    keys = cluster.client.reserve(PROBES)
    with ledger_member(cluster.client, tmp_path) as member:
        member.claim([(key, 0) for key in keys])
        member.release([(key, 1) for key in keys])
    cluster.store("bulk", keys, **{EXPIRES: 1})
    until_finished(cluster.client, keys, WITHIN_S)
    assert cluster.states(keys) == {TaskState.EXPIRED}


def test_a_rename_moves_the_tasks_of_a_missing_handler_into_a_blocked_queue(cluster: QueuedCluster) -> None:
    running, waiting = block(cluster), cluster.client.reserve(300)
    cluster.store("old_name", waiting)
    renamed = sum(cluster.counted("parked_renamed"))
    cluster.client.rename_handler("old_name", "bulk")
    until(lambda: sum(cluster.counted("parked_renamed")) >= renamed + len(waiting), "the tasks are renamed")
    cluster.await_backlog(len(running) + len(waiting))
    assert cluster.starts(waiting) == []
    cluster.gate.touch()
    cluster.finish([*running, *waiting])


def test_paused_tasks_keep_their_priority(cluster: QueuedCluster) -> None:
    cluster.limit("handler:job")
    low = cluster.submit("job", 300, {"priority": "low"}, seconds=0.02)
    high = cluster.submit("job", PROBES, {"priority": "high"}, seconds=0.02)
    cluster.await_backlog(len(low) + len(high))
    cluster.client.resume("handler:job")
    cluster.finish([*low, *high])
    order = [start.key for start in cluster.starts([*low, *high])]
    assert max(map(order.index, high)) < len(low) / 2


def test_a_second_record_of_a_finished_task_does_not_run_after_a_resume(cluster: QueuedCluster) -> None:
    finished = cluster.submit("bulk", PROBES)
    cluster.finish(finished)
    cluster.limit("handler:bulk")
    cluster.store("bulk", finished)
    later = cluster.submit("bulk", 100)
    cluster.client.resume("handler:bulk")
    cluster.finish(later)
    cluster.await_backlog(0)
    cluster.finish(finished)


def test_blocked_tasks_are_copied_forward_so_that_the_log_can_be_deleted(
    cluster: QueuedCluster, tmp_path: Path
) -> None:
    # Given a paused task and one in doubt, which hold back the committed offset
    paused, doubted, *others = keys_in(cluster, 0, 42)
    cluster.limit("handler:bulk")
    store_in_doubt(cluster, [doubted], tmp_path)
    cluster.client.options(key=paused).submit("bulk", str(cluster.log))
    pinned, copied = last_task_offset(cluster, 0), sum(cluster.counted("copied_forward"))
    assert committed(cluster.kafka, cluster.topic).offset < pinned
    # When 20 MB of tasks finish behind them
    for key in others:
        cluster.client.options(key=key).submit("mail", str(cluster.log), payload=PAYLOAD)
    cluster.finish(others)
    # Then
    until(lambda: committed(cluster.kafka, cluster.topic).offset > pinned + 32, "the offset passes 16 MB of them")
    assert sum(cluster.counted("copied_forward")) >= copied + 2
    assert cluster.starts([paused, doubted]) == []
    cluster.client.resume("handler:bulk")
    cluster.client.resolve_doubts([doubted], "retry")
    cluster.await_backlog(0)
    cluster.finish([paused, doubted])


def test_a_new_owner_starts_from_the_checkpoint(cluster: QueuedCluster, tmp_path: Path) -> None:
    # Given blocked tasks in a partition of node3, and a checkpoint after 1,000 finished ones
    partition = min(cluster.owned("node3"))
    doubted, *keys = keys_in(cluster, partition, 1011)
    paused, finished = keys[:10], keys[10:]
    cluster.limit("handler:bulk")
    store_in_doubt(cluster, [doubted], tmp_path)
    cluster.store("bulk", paused)
    # Without claims, at-least-once tasks start again if a busy machine stalls their owner until it is evicted.
    cluster.store("mail", finished, **{CLAIMED: True})
    cluster.finish(finished)
    last = last_task_offset(cluster, partition)

    def is_checkpointed() -> bool:
        pointer = parse_pointer(committed(cluster.kafka, cluster.topic, number=partition).metadata or "")
        return pointer is not None and pointer.position > last

    until(is_checkpointed, "a checkpoint covers all tasks")
    scanned = sum(cluster.counted("scanned_records", "node1", "node2"))
    # When
    cluster.local.kill("node3")
    cluster.client.resume("handler:bulk")
    # Then
    cluster.finish(paused)
    assert cluster.states([doubted]) == {TaskState.IN_DOUBT}
    cluster.client.resolve_doubts([doubted], "retry")
    cluster.finish([doubted, *finished])
    assert sum(cluster.counted("scanned_records", "node1", "node2")) - scanned < len(finished) / 10
    cluster.start("node3")
