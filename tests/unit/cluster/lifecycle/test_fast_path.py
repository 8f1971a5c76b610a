"""The life of tasks at the node: the order of steps is the promise."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.fast_path_events import (
    Complete,
    DeadLetter,
    Delivered,
    Disposal,
    Done,
    Drop,
    Ending,
    GiveBack,
    Mark,
    Marked,
    Overtaken,
    Run,
    RunAborted,
    Stored,
    StoreDead,
    StoreResults,
    Undecodable,
)
from quorate.cluster.values.formats.envelope import Columns, Envelope, encode_envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.executor import Level, Task

pytestmark = pytest.mark.unit

ORIGIN = RecordOrigin(QueueId("h", "k", priority="high"), "t.tasks", 0, 1)
VALUE = encode_envelope(Envelope(handler="h", kind="k", arguments=b"a", submitted_ms=5))
NO_WAYS: Mapping[int, Disposal] = {}


def delivered(
    keys: Sequence[int],
    first_offset: int = 0,
    *,
    disposals: Mapping[int, Disposal] = NO_WAYS,
    origin: RecordOrigin = ORIGIN,
    value: bytes = VALUE,
) -> Delivered:
    count = len(keys)
    return Delivered(
        origin=origin,
        keys=keys,
        offsets=range(first_offset, first_offset + count),
        values=[value] * count,
        columns=Columns(["h"] * count, ["k"] * count, [b"a"] * count, [5] * count),
        disposals=disposals,
    )


def task(key: int, attempt: int = 1) -> Task:
    return Task(key, key, attempt, "h", b"a", "k", Level.HIGH)


def complete(*offsets: int, origin: RecordOrigin = ORIGIN) -> Complete:
    return Complete(origin=origin, offsets=list(offsets))


def test_offsets_complete_only_after_the_marks() -> None:
    flow = FastPath()
    assert flow.handle(delivered([7, 8])) == [Run(tasks=[task(7), task(8)])]
    assert flow.is_running(7)
    assert flow.handle(Done(keys=[8, 7])) == [Mark(keys=[8, 7], outcome="done")]
    assert flow.handle(Marked(keys=[8, 7])) == [complete(1, 0)]
    assert len(flow) == 0
    assert flow.held_bytes == 0


def test_a_mark_that_another_session_overtook_is_made_again() -> None:
    """The key is not final: it is the other's, unless it is marked under the present session."""
    flow = FastPath()
    flow.handle(delivered([7]))
    flow.handle(Done(keys=[7]))
    assert flow.handle(Overtaken(keys=[7], outcome="done")) == [Mark(keys=[7], outcome="done")]
    assert flow.handle(Marked(keys=[7])) == [complete(0)]


def test_what_expired_before_it_began_is_marked_so() -> None:
    flow = FastPath()
    (run,) = flow.handle(replace(delivered([7, 8]), expires_ms={8: 5}))
    assert run == Run(tasks=[task(7), task(8)._replace(expires_ms=5)])
    assert flow.handle(RunAborted(key=8, ending=Ending.EXPIRED)) == [Mark(keys=[8], outcome="expired")]
    assert flow.handle(Marked(keys=[8])) == [complete(1)]


def test_results_are_stored_before_the_marks_and_each_mark_waits_for_its_own() -> None:
    flow = FastPath()
    flow.handle(delivered([7, 8]))
    results = [b"r7", b"r8"]
    assert flow.handle(Done(keys=[7, 8], results=results)) == [StoreResults(keys=[7, 8], results=results)]
    assert flow.handle(Stored(keys=[8])) == [Mark(keys=[8], outcome="done")]
    assert flow.handle(Stored(keys=[7])) == [Mark(keys=[7], outcome="done")]
    assert flow.handle(Stored(keys=[7])) == []


def test_records_of_several_partitions_complete_each_at_its_own() -> None:
    flow, other = FastPath(), ORIGIN._replace(partition=1)
    flow.handle(delivered([1, 2], 10))
    flow.handle(delivered([3], 50, origin=other))
    flow.handle(Done(keys=[1, 3, 2]))
    done = flow.handle(Marked(keys=[1, 3, 2]))
    assert done == [complete(10), complete(50, origin=other), complete(11)]


@pytest.mark.parametrize("second", [[7], [7, 7]])
def test_a_second_record_of_a_key_in_flight_is_never_dispatched(second: list[int]) -> None:
    flow = FastPath()
    flow.handle(delivered([7], 0))
    assert flow.handle(delivered(second, 1)) == []
    flow.handle(Done(keys=[7]))
    assert flow.handle(delivered([7], 9)) == []  # ended here, but not marked yet
    completed = [offset for one in flow.handle(Marked(keys=[7])) for offset in one.offsets]  # type: ignore[union-attr]
    assert completed == [0, *range(1, 1 + len(second)), 9]


def test_two_records_of_one_key_in_one_batch_run_once() -> None:
    assert FastPath().handle(delivered([7, 7])) == [Run(tasks=[task(7)])]


def test_what_can_never_run_is_stored_dead_before_it_is_marked() -> None:
    flow = FastPath()
    dead = StoreDead(key=7, raw_key=b"", value=VALUE, reason="no check", queue=ORIGIN.queue)
    assert flow.handle(delivered([7], disposals={7: DeadLetter(reason="no check")})) == [dead]
    assert flow.handle(Stored(keys=[7])) == [Mark(keys=[7], outcome="dead")]
    assert flow.handle(Marked(keys=[7])) == [complete(0)]
    assert len(flow) == 0


def test_what_is_given_up_goes_with_all_its_records_and_is_not_known_here_any_more() -> None:
    flow = FastPath()
    flow.handle(delivered([7, 8], 0))
    flow.handle(delivered([7], 5))
    assert flow.remove_running(7) == [(ORIGIN, 0, VALUE), (ORIGIN, 5, VALUE)]
    assert flow.remove_running(7) == []
    assert (len(flow), flow.held_bytes) == (1, len(VALUE))
    assert flow.handle(Done(keys=[7])) == []
    assert flow.handle(Marked(keys=[7])) == []


def test_the_keys_of_an_origin_include_those_that_wait_for_their_mark() -> None:
    flow = FastPath()
    flow.handle(delivered([1, 2, 3]))
    flow.handle(delivered([4], origin=ORIGIN._replace(assignment=2)))
    flow.handle(Done(keys=[2]))
    assert flow.keys_from(ORIGIN.assignment_id) == [1, 3, 2]


def test_a_key_becomes_final_while_its_mark_is_on_the_way() -> None:
    flow = FastPath()
    flow.handle(delivered([1, 2, 3, 4], disposals={4: Drop()}))
    flow.handle(Done(keys=[2]))
    flow.handle(Done(keys=[3], results=[b"r"]))
    assert [flow.is_becoming_final(key) for key in (1, 2, 3, 4, 5)] == [False, True, True, True, False]
    flow.add_duplicate(2, (ORIGIN, 9, VALUE))
    assert flow.handle(Marked(keys=[2])) == [complete(1), complete(9)]


@pytest.mark.parametrize("ending", [Ending.RETURNED, Ending.LOST])
def test_a_task_that_was_returned_or_lost_is_given_back_once_with_its_further_records(ending: Ending) -> None:
    flow = FastPath()
    flow.handle(delivered([7, 7]))
    assert flow.handle(RunAborted(key=7, ending=ending)) == [
        GiveBack(origin=ORIGIN, offsets=[offset]) for offset in (0, 1)
    ]
    assert (len(flow), flow.held_bytes) == (0, 0)
    assert flow.handle(RunAborted(key=7, ending=ending)) == []
    assert flow.handle(delivered([7])) == [Run(tasks=[task(7)])]


def test_a_second_answer_for_an_ended_run_changes_nothing() -> None:
    flow = FastPath()
    flow.handle(delivered([7, 8]))
    flow.handle(Done(keys=[7]))
    assert flow.handle(RunAborted(key=7, ending=Ending.LOST)) == []
    assert flow.handle(Done(keys=[7])) == []
    assert flow.handle(Done(keys=[7, 8], results=[b"late", b"r"])) == [StoreResults(keys=[8], results=[b"r"])]


def test_a_record_that_is_no_task_goes_to_dead_and_its_offset_completes_with_it() -> None:
    flow = FastPath()
    event = Undecodable(raw_key=b"k", value=b"?", reason="no task", origin=ORIGIN, offset=4)
    assert flow.handle(event) == [StoreDead(key=None, raw_key=b"k", value=b"?", reason="no task", complete=complete(4))]


def test_a_purged_record_is_marked_cancelled_before_it_completes() -> None:
    flow = FastPath()
    assert flow.handle(delivered([7], disposals={7: Drop()})) == [Mark(keys=[7], outcome="cancelled")]
    assert flow.handle(Marked(keys=[7])) == [complete(0)]


def test_a_cancelled_run_is_marked_so() -> None:
    flow = FastPath()
    flow.handle(delivered([7]))
    assert flow.handle(RunAborted(key=7, ending=Ending.CANCELLED)) == [Mark(keys=[7], outcome="cancelled")]
    assert flow.handle(Marked(keys=[7])) == [complete(0)]
