"""Due tasks that run on this node share a place for a few seconds, which is given up if one of them is slow."""

from __future__ import annotations

from quorate.cluster.node.delays.delay_instructions import MovingRecord, TierPartition
from quorate.cluster.node.delays.due_runs import GIVEN_UP_AFTER_S, SHARED_S, DueRuns
from quorate.cluster.values.log.queues import QueueId

SPOT, OTHER = TierPartition("t.delay.near", 0, 1), TierPartition("t.delay.near", 1, 2)
QUEUE = QueueId("mail", priority="due")


def step(offset: int, spot: TierPartition = SPOT) -> MovingRecord:
    return MovingRecord(spot, offset, b"key", b"value")


def test_tasks_of_one_queue_that_start_within_a_few_seconds_share_a_place() -> None:
    runs = DueRuns()
    first = runs.begin(QUEUE, [step(1), step(2)], 0.0)
    assert runs.begin(QUEUE, [step(3)], SHARED_S - 1) == first
    assert runs.begin(QueueId("other"), [step(4)], SHARED_S - 1).assignment_id != first.assignment_id
    assert runs.begin(QUEUE, [step(5)], SHARED_S).assignment_id != first.assignment_id
    assert len(runs) == 5
    assert runs.end(first, [2, 9]) == [step(2)]
    assert (runs.end(first, [2]), len(runs)) == ([], 4)


def test_only_the_place_of_a_slow_task_is_given_up_and_only_once() -> None:
    # Given
    runs = DueRuns()
    old = runs.begin(QUEUE, [step(1), step(2)], 0.0)
    done = runs.begin(QUEUE, [step(3, OTHER)], 0.0)
    young = runs.begin(QUEUE, [step(4)], SHARED_S)
    runs.end(old, [2])
    runs.end(done, [3])
    # Then
    assert runs.give_up(GIVEN_UP_AFTER_S - 1) == []
    assert runs.give_up(GIVEN_UP_AFTER_S) == [old]
    assert runs.give_up(GIVEN_UP_AFTER_S) == []
    assert runs.given_up() == [(old, step(1))]
    # When it ends or has moved
    assert runs.end(old, [1]) == [step(1)]
    assert runs.given_up() == []
    assert runs.end(young, [4]) == [step(4)]


def test_a_handover_gives_up_the_places_of_its_number_immediately() -> None:
    runs = DueRuns()
    leaving = runs.begin(QUEUE, [step(1)], 0.0)
    runs.begin(QUEUE, [step(1, OTHER)], 0.0)
    assert (runs.give_up(0.0, [0]), runs.numbers()) == ([leaving], {0, 1})
    runs.end(leaving, [1])
    assert runs.numbers() == {1}


def test_places_of_a_lost_partition_are_forgotten() -> None:
    runs = DueRuns()
    gone = runs.begin(QUEUE, [step(1)], 0.0)
    kept = runs.begin(QUEUE, [step(1, OTHER)], 0.0)
    assert (runs.drop(0), len(runs)) == ([gone], 1)
    assert runs.end(gone, [1]) == []
    assert runs.end(kept, [1]) == [step(1, OTHER)]
