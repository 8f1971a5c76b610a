"""Delayed tasks where something is wrong: with a record, or with the log in which it stands."""

from __future__ import annotations

import pytest

from quorate.cluster.kafka.consuming.truncation import TruncationDetector
from quorate.cluster.node.delays.delay_flow import DelayFlow, Destinations
from quorate.cluster.node.delays.delay_instructions import Move, Pause, Resume, TierPartition, TierRecord
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, decode_delayed, encode_delayed, record_id
from quorate.cluster.values.formats.envelope import encode_key, encode_task
from quorate.cluster.values.log.queues import QueueId

NOW_MS = 1_000_000


def no_task(_delayed: Delayed) -> str:
    raise RecordError("of a newer version")


@pytest.mark.parametrize("wait_s", [None, 15])
def test_what_holds_no_task_is_buried_before_it_is_due(wait_s: int | None) -> None:
    places = Destinations(
        tasks="lane",
        queue=no_task,
        tier=str,
        local_capacity=lambda queue, wanted: 0,
        dead=lambda reason, value: ("dead", value),
    )
    flow = DelayFlow(places, executed=lambda keys: [False] * len(keys))
    spot = TierPartition("t.delay", 0, 1)
    flow.assigned(spot, wait_s, NOW_MS)
    value = encode_delayed(Delayed(due_ms=NOW_MS + 100, queue="normal", value=b"?"))
    record = TierRecord(offset=0, placed_ms=NOW_MS - 15_000, key=encode_key(7), value=value)
    (buried,) = flow.read(spot, [record], NOW_MS)
    assert isinstance(buried, Move)
    assert (buried.topic, [step.offset for step in buried.records]) == ("dead", [0])
    assert flow.tick(NOW_MS + 1_000) == []


def test_tasks_that_got_the_offsets_of_lost_ones_fire_too() -> None:
    """A new leader's log is five records shorter."""
    places = Destinations(
        tasks="lane",
        queue=lambda _: QueueId("h"),
        tier=str,
        local_capacity=lambda queue, wanted: 0,
        dead=lambda reason, value: ("", b""),
    )
    flow = DelayFlow(places, executed=lambda keys: [False] * len(keys))
    before, after = TierPartition("q.delay.near", 0, 1), TierPartition("q.delay.near", 0, 2)

    def record(offset: int, key: int) -> TierRecord:
        value = encode_delayed(Delayed(NOW_MS + 1000, "normal", encode_task("h", "", b"x", 0, NOW_MS)))
        return TierRecord(offset, NOW_MS, encode_key(key), value)

    # Given
    flow.assigned(before, None, NOW_MS)
    flow.read(before, [record(offset, offset + 1) for offset in range(10)], NOW_MS)
    # When
    flow.truncated(before, after, NOW_MS)
    flow.read(after, [record(offset, 100 + offset) for offset in range(5, 12)], NOW_MS)
    moves = [each for each in flow.tick(NOW_MS + 2000) if isinstance(each, Move)]
    # Then all fire, and only offsets of the log as it is now are committed
    fired = [int.from_bytes(step.key, "big") for move in moves for step in move.records]
    assert sorted(fired) == [*range(1, 11), *range(105, 112)]
    for move in moves:
        flow.moves_acked(move.records)
    flow.tick(NOW_MS + 3000)
    assert (flow.to_commit(), list(flow._partitions)) == ([(after, 12)], [after])


def test_a_partition_is_resumed_again_until_its_record_comes() -> None:
    """It may be the only one there: no later record would show that it is missing."""
    places = Destinations(
        tasks="lane",
        queue=lambda _: QueueId("h"),
        tier=str,
        local_capacity=lambda queue, wanted: 0,
        dead=lambda reason, value: ("", b""),
    )
    flow = DelayFlow(places, executed=lambda keys: [False] * len(keys))
    spot = TierPartition("q.delay.15s", 0, 1)
    value = encode_delayed(Delayed(NOW_MS + 20_000, "normal", encode_task("h", "", b"x", 0, NOW_MS)))
    record = TierRecord(0, NOW_MS, encode_key(4), value)
    flow.assigned(spot, 15, NOW_MS)
    # Given
    assert flow.read(spot, [record], NOW_MS) == [Pause(tier_partition=spot)]
    assert flow.tick(NOW_MS + 15_000) == [Resume(tier_partition=spot, offset=0)]
    # When nothing comes
    assert flow.tick(NOW_MS + 16_000) == []
    assert flow.tick(NOW_MS + 17_000) == [Resume(tier_partition=spot, offset=0)]
    # Then, when it came, it is not asked for again, and fires
    assert flow.read(spot, [record], NOW_MS + 17_100) == []
    (fired,) = flow.tick(NOW_MS + 20_000)
    assert isinstance(fired, Move)
    assert [step.key for step in fired.records] == [encode_key(4)]


def test_a_log_is_shorter_when_a_later_leader_gives_an_offset_again() -> None:
    watch, place = TruncationDetector(), ("q.delay.near", 0)
    read = [(offset, 3) for offset in range(10)] + [(4, 3), (5, 3), (10, 4), (11, 4), (7, 3), (9, 5), (10, 5), (11, 5)]
    assert [at for at, one in enumerate(read) if watch.is_truncated(place, *one)] == [read.index((9, 5))]
    assert not watch.is_truncated(place, 2, None)


def test_a_return_to_offset_zero_shows_a_new_topic_unless_it_was_requested() -> None:
    watch, place = TruncationDetector(), ("q.delay.near", 0)
    assert not any(watch.is_truncated(place, offset, 3) for offset in range(10))
    assert [watch.is_truncated(place, offset, 0) for offset in range(3)] == [True, False, False]
    watch.sought(place, 0)
    assert not watch.is_truncated(place, 0, 0)


def test_a_replaced_record_is_dropped_but_a_retry_with_the_same_due_time_fires() -> None:
    places = Destinations(
        tasks="tasks",
        queue=lambda _: QueueId("h"),
        tier=str,
        local_capacity=lambda *_: 0,
        dead=lambda *_: ("dead", b""),
    )
    old, retry = (Delayed(NOW_MS + 100, "normal", value) for value in (b"first attempt", b"second attempt"))
    flow = DelayFlow(places, executed=lambda keys: [False] * len(keys), is_replaced=record_id(7, old).__eq__)
    spot = TierPartition("q.delay.near", 0, 1)
    flow.assigned(spot, None, NOW_MS)
    records = [TierRecord(at, NOW_MS, encode_key(7), encode_delayed(one)) for at, one in enumerate((old, retry))]
    flow.read(spot, records, NOW_MS)
    [move] = flow.tick(NOW_MS + 100)
    assert isinstance(move, Move)
    assert [step.offset for step in move.records] == [1]
    assert flow.to_commit() == [(spot, 1)]


def test_the_due_tasks_of_a_handler_that_fills_an_index_wait_another_minute() -> None:
    routes = Destinations(
        tasks="tasks",
        queue=lambda delayed: QueueId(delayed.value.decode(), priority=delayed.queue),
        tier=str,
        local_capacity=lambda queue, wanted: 0,
        dead=lambda reason, value: ("", b""),
        is_refused=lambda handler: handler == "reminder",
    )
    flow, spot = DelayFlow(routes, executed=lambda keys: [False] * len(keys)), TierPartition("near", 0, 1)
    flow.assigned(spot, None, NOW_MS)
    values = [encode_delayed(Delayed(NOW_MS, "low", handler)) for handler in (b"reminder", b"mail")]
    flow.read(spot, [TierRecord(at, NOW_MS, encode_key(at + 1), value) for at, value in enumerate(values)], NOW_MS)
    postponed, moved = flow.tick(NOW_MS)
    assert (postponed.topic, moved.topic) == ("60", "tasks")
    assert [decode_delayed(each.value) for each in postponed.records] == [Delayed(NOW_MS + 60_000, "low", b"reminder")]
    assert flow.to_commit() in ([], [(spot, 0)])
    flow.moves_acked([*postponed.records, *moved.records])
    assert flow.to_commit() == [(spot, 2)]
