"""The backlog is summed from the nodes' indexes, and only a handler with too much of it is refused."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

import pytest

from quorate.cluster.node.load.backlog_counts import FALLBACK_MS, BacklogCounter, ClusterBacklog, LaneLoad, NodeLoad
from quorate.cluster.node.submitting.admission import Admission
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX, INDEX_BYTES_PER_TASK, IndexSummary, QueueCount
from quorate.cluster.values.log.reasons import Cause, Reason, Waiting

LANE = "cpu-short"


def tasks(handler: str, waiting: int, *, dispatched: int = 0, parked: int = 0) -> QueueCount:
    return QueueCount(handler, "", "io-short", waiting, dispatched, parked, 1, 0)


def node(
    *counts: QueueCount, partitions: Sequence[int] = (0, 1), slots: int = 1, mean_s: float = 1.0, index_bytes: int = 0
) -> NodeLoad:
    return NodeLoad(
        IndexSummary(counts=counts, partitions=partitions, index_bytes=index_bytes),
        {LANE: LaneLoad(slots=slots, mean_s=mean_s)},
        {"a": mean_s, "b": mean_s} if mean_s else {},
    )


def new_counter() -> BacklogCounter:
    return BacklogCounter(lambda handler, kind: LANE, lambda handler: handler != "gone")


def count(
    *nodes: NodeLoad, counter: BacklogCounter | None = None, paused: Collection[str] = (), now_ms: int = 1
) -> ClusterBacklog:
    return (counter or new_counter()).count(nodes, partitions=2, paused=paused, delayed=9, now_ms=now_ms)


def admission(*nodes: NodeLoad) -> Admission:
    made = Admission()
    made.update(count(*nodes))
    return made


def retry_after_s(made: Admission, handler: str, limit_s: float, new: int = 1) -> float | None:
    refusal = made.admit(handler, LANE, new, limit_s)
    return None if refusal is None else refusal.retry_after_s


def test_a_lanes_backlog_is_its_tasks_times_the_mean_over_the_slots_of_all_nodes() -> None:
    one = node(tasks("a", 400), partitions=[0], slots=2, mean_s=0.1)
    other = node(tasks("a", 590, dispatched=10), partitions=[1], slots=6, mean_s=0.3)
    assert count(one, other).lanes[LANE].seconds == pytest.approx(1000 * 0.25 / 8)


def test_a_node_without_measurements_adds_slots_but_does_not_lower_the_mean() -> None:
    seen = count(node(tasks("a", 100), mean_s=2.0), node(partitions=(), slots=3, mean_s=0.0))
    assert seen.lanes[LANE].seconds == pytest.approx(100 * 2.0 / 4)


def test_parked_tasks_and_those_of_paused_or_missing_handlers_count_as_parked() -> None:
    seen = count(node(tasks("a", 1, parked=2), tasks("b", 10, dispatched=20), tasks("gone", 100)), paused={"b"})
    assert {lane: one.records for lane, one in seen.lanes.items() if one.records} == {
        LANE: 21,
        "parked": 112,
        "delayed": 9,
    }
    assert seen.missing == {"gone": 100}


def test_the_count_is_complete_only_when_every_partition_is_reported() -> None:
    one, other = node(tasks("gone", 2), partitions=[0]), node(tasks("gone", 3), partitions=[1])
    part, whole = count(one), count(one, other, now_ms=7)
    assert (part.missing, part.is_complete, part.complete_ms) == ({"gone": 2}, False, 0)
    assert (whole.missing, whole.is_complete, whole.complete_ms) == ({"gone": 5}, True, 7)


def test_tasks_neither_vanish_nor_count_twice_during_a_takeover() -> None:
    counter = new_counter()
    survivor, dead = node(tasks("a", 10), partitions=[0]), node(tasks("a", 30), partitions=[1])
    scanning, finished = node(tasks("a", 25), partitions=[0]), node(tasks("a", 40))
    for reports in ([survivor, dead], [survivor], [scanning], [finished, dead], [finished]):
        assert count(*reports, counter=counter).tasks == {"a": 40}


def test_old_counts_stand_in_only_for_a_limited_time() -> None:
    counter = new_counter()
    count(node(tasks("a", 40)), counter=counter)
    seen = count(node(tasks("a", 1), partitions=[0]), counter=counter, now_ms=1 + FALLBACK_MS)
    assert (seen.tasks, seen.complete_ms) == ({"a": 1}, 1)


def test_a_refused_submit_may_be_repeated_when_the_excess_is_gone() -> None:
    made = admission(node(tasks("a", 100)))
    assert retry_after_s(made, "a", 100.0) is None
    assert retry_after_s(made, "a", 71.0) == pytest.approx(30.0)
    assert retry_after_s(made, "a", 100.9) == 1.0


def test_a_refusal_names_the_handler_its_lane_and_the_limit_and_spares_other_handlers() -> None:
    made = admission(node(tasks("a", 100), tasks("b", 1)))
    refusal = made.admit("a", LANE, 1, 60.0)
    assert refusal is not None
    assert (refusal.code, refusal.error) == (
        "resource-exhausted",
        "handler 'a' in lane cpu-short has 100 s of work waiting, the limit is 60 s: submit again in 40 s",
    )
    assert retry_after_s(made, "b", 60.0) is None


def test_dependents_do_not_keep_out_the_retry_that_they_wait_for() -> None:
    report = node(tasks("a", 1_000_001), index_bytes=INDEX_BYTES_MAX + 1)
    waiting = Waiting("a", Reason(Cause.AFTER, ""), 1_000_000)
    made = admission(report._replace(summary=replace(report.summary, reasons=[waiting])))
    assert "over its limit" in made.admit("a", LANE, 1, 60.0).error
    assert made.admit("a", LANE, 1, 60.0, is_retry=True) is None
    assert "of work waiting" in made.admit("a", LANE, 1, 1.0, is_retry=True).error


def test_a_burst_counts_until_the_reports_can_include_it() -> None:
    made = admission(node())
    assert retry_after_s(made, "a", 60.0, new=1000) is None
    assert made.backlog(LANE).records == 1000
    for reported in (0, 10):
        assert retry_after_s(made, "a", 60.0) == pytest.approx(940.0)
        made.update(count(node(tasks("a", reported))))
    assert retry_after_s(made, "a", 60.0) is None


@pytest.mark.parametrize(("slots", "mean_s"), [(0, 1.0), (2, 0.0)])
def test_a_backlog_that_cannot_be_estimated_is_accepted(slots: int, mean_s: float) -> None:
    assert retry_after_s(admission(node(tasks("a", 10**7), slots=slots, mean_s=mean_s)), "a", 1.0) is None
    assert retry_after_s(Admission(), "a", 1.0) is None


def test_an_oversized_index_refuses_only_the_handlers_that_fill_it() -> None:
    most = INDEX_BYTES_MAX // INDEX_BYTES_PER_TASK * 6 // 10
    counts = tasks("a", most), tasks("b", most), tasks("c", 100_000)
    made = admission(node(*counts, mean_s=0.0, index_bytes=INDEX_BYTES_MAX + 1))
    assert [name for name in "abc" if retry_after_s(made, name, 1.0)] == ["a", "b"]
    assert not count(node(*counts, index_bytes=INDEX_BYTES_MAX)).filling
