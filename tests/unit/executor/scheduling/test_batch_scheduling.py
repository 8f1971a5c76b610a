"""How the scheduler forms the batches of a batch handler, and the room that it reports for them."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import pytest

from quorate.executor import Batch, Capacity, Handler
from quorate.executor.scheduling.backlog import QUEUE_IDLE_S
from quorate.executor.scheduling.capacity.demand import QUEUE_TASKS_MAX
from quorate.executor.scheduling.capacity_view import FAILED_STARTS_MAX
from quorate.executor.scheduling.lanes.handler_queue import CALL_BYTES_MAX
from quorate.executor.scheduling.pools.instructions import Instruction
from quorate.executor.values.task import Form, Lane, Level, Limits, Sample
from tests.unit.executor.scheduling.test_capacity import LONG, capacity, desk_of, surplus, tune
from tests.unit.executor.scheduling.test_scheduler import Desk, sends

SIZE, WAIT_S = 100, 2.0
BULK = Handler(name="bulk", lane=Lane.CPU_LONG, batch=Batch(size=SIZE, wait_s=WAIT_S))
QUICK = replace(BULK, lane=Lane.IO_SHORT)


def sizes(told: Sequence[Instruction]) -> list[int]:
    return [len(seqs) for _, seqs in sends(told)]


def drain(desk: Desk) -> list[int]:
    """End every call as soon as it is sent, and return the sizes of all calls so far."""
    while desk.busy():
        desk.end(desk.busy()[0])
    return sizes(desk.told)


def test_a_full_batch_starts_immediately_and_the_rest_after_the_wait() -> None:
    desk = desk_of(BULK)
    assert sizes(desk.offer("bulk", SIZE - 1)) == []
    desk.turn(1.0)
    assert sizes(desk.offer("bulk", 4)) == [SIZE]
    assert desk.core.backlog.gathers_until_s == 1.0 + WAIT_S
    assert sizes(desk.turn(0.99 + WAIT_S)) == []
    assert sizes(desk.turn(1.0 + WAIT_S)) == [3]


def test_later_tasks_do_not_extend_the_wait() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk")
    desk.turn(WAIT_S - 0.1)
    desk.offer("bulk")
    assert sizes(desk.turn(WAIT_S)) == [2]


@pytest.mark.parametrize("is_async", [False, True])
def test_each_call_has_a_process_to_itself(is_async: bool) -> None:
    desk = desk_of(replace(QUICK, is_async=is_async))
    desk.learn("bulk", 0.0001)
    sent = sends(desk.offer("bulk", 10 * SIZE))
    assert [desk.form(runner) for runner in {runner for runner, _ in sent}] == [Form.PROCESS] * len(sent)


def test_a_batch_mixes_priorities_but_not_kinds() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk", SIZE - 1, kind="other")
    desk.offer("bulk", SIZE - 1, level=Level.LOW)
    [(_, seqs)] = sends(desk.offer("bulk", 1, level=Level.HIGH))
    assert seqs == [2 * SIZE - 1, *range(SIZE, 2 * SIZE - 1)]


def test_a_batch_that_has_reached_the_byte_limit_does_not_wait() -> None:
    desk, arguments = desk_of(BULK), bytes(CALL_BYTES_MAX // 10)
    assert sizes(desk.offer("bulk", 9, arguments=arguments)) == []
    assert sizes(desk.offer("bulk", 3, arguments=arguments)) == [10]
    assert sizes(desk.offer("bulk", 7, arguments=arguments)) == []
    assert sizes(desk.offer("bulk", 1, arguments=arguments)) == [10]


def test_a_batch_is_cut_at_the_byte_limit() -> None:
    desk = desk_of(BULK, workers=1)
    assert sizes(desk.offer("bulk", SIZE, arguments=bytes(CALL_BYTES_MAX // 10))) == [10]


def test_a_waiting_batch_takes_no_slot_from_other_handlers() -> None:
    desk = desk_of(BULK, LONG)
    desk.offer("bulk", 30)
    assert capacity(desk).room("long") == 2
    assert surplus(desk) == []
    assert sizes(desk.offer("long", 2)) == [1, 1]


def test_room_is_one_batch_for_each_free_slot() -> None:
    desk = desk_of(BULK)
    assert capacity(desk).room("bulk") == 2 * SIZE
    desk.offer("bulk", SIZE + 30)
    assert capacity(desk).room("bulk") == SIZE - 30
    desk.offer("bulk", SIZE - 30)
    assert capacity(desk).room("bulk") == 0


def test_a_short_call_also_takes_a_whole_slot() -> None:
    desk = desk_of(QUICK)
    desk.learn("bulk", 0.001)
    assert capacity(desk).room("bulk") == 3 * SIZE
    desk.offer("bulk", SIZE)
    assert capacity(desk).room("bulk") == 2 * SIZE


def test_the_first_reserved_task_takes_the_slot_and_the_others_still_fit() -> None:
    room = capacity(desk_of(BULK, LONG, workers=1))
    room.reserve("bulk", "", 1)
    assert (room.room("long"), room.room("bulk")) == (0, SIZE - 1)


def test_a_queue_without_a_free_slot_is_not_topped_up() -> None:
    desk = desk_of(BULK, workers=1)
    desk.offer("bulk", SIZE + 30)
    assert capacity(desk).room("bulk") == 0
    desk.turn(WAIT_S)
    assert capacity(desk).room("bulk") == 0


def test_batches_leave_part_of_the_total_to_other_handlers() -> None:
    desk = desk_of(BULK, workers=8)
    assert (
        Capacity(desk.core.reports.snapshot(), desk.core.view.profile, total=QUEUE_TASKS_MAX + 250).room("bulk")
        == 2 * SIZE
    )


def test_a_batch_that_lost_its_slot_is_given_back_and_does_not_wait_again() -> None:
    desk = desk_of(BULK, LONG, workers=1)
    desk.offer("bulk", 3)
    desk.offer("long")
    desk.turn(WAIT_S)
    assert surplus(desk) == [1, 2, 3]
    desk.turn(desk.now + 2 * QUEUE_IDLE_S)
    desk.end(desk.busy()[0])
    assert sizes(desk.offer("bulk", 3)) == [3]
    desk.end(desk.busy()[0])
    assert sizes(desk.offer("bulk", 3)) == []


def test_a_concurrency_limit_counts_calls() -> None:
    desk = desk_of(replace(BULK, max_running=1))
    assert capacity(desk).room("bulk") == SIZE
    assert sizes(desk.offer("bulk", 2 * SIZE)) == [SIZE]


def test_a_rate_limit_counts_calls() -> None:
    desk = desk_of(BULK, workers=8)
    tune(desk, Limits(rates={"bulk": 1.0}))
    desk.turn(1.0)
    assert capacity(desk).room("bulk") == SIZE
    assert sizes(desk.offer("bulk", 3 * SIZE)) == [SIZE]
    assert sizes(desk.turn(1.5)) == []
    assert sizes(desk.turn(2.0)) == [SIZE]


def test_the_label_describes_calls_and_each_task_is_charged_its_share() -> None:
    desk = desk_of(replace(BULK, lane=None))
    for _ in range(60):
        desk.core.feedback.measured("bulk", "", [Sample(1.0, 1.0)], SIZE, desk.now)
    assert desk.labels.lane("bulk", "") is Lane.CPU_LONG
    assert desk.labels.statistics()["bulk"].count == 60
    assert capacity(desk).mean_s("bulk") == pytest.approx(1.0 / SIZE)


def test_tasks_of_a_failed_batch_run_in_smaller_batches_and_then_alone_in_one_slot() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk", 25, attempt=2)
    desk.offer("bulk", 2, attempt=3)
    desk.offer("bulk", 2, attempt=2)
    assert len(desk.busy()) == 1
    assert drain(desk) == [10, 10, 5, 1, 1, 2]


def test_a_task_that_failed_by_itself_joins_a_full_batch() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk", attempt=2, answered=1)
    assert sizes(desk.offer("bulk", SIZE - 1)) == [SIZE]


def test_waiting_tasks_start_singly_when_a_new_version_has_no_batches() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk", 2)
    desk.handlers["bulk"] = replace(BULK, batch=None)
    desk.core.reassign_queues(desk.now)
    assert sizes(desk.turn()) == [1, 1]


def test_a_stopping_executor_does_not_wake_for_a_batch_that_it_gave_back() -> None:
    desk = desk_of(BULK)
    desk.offer("bulk", 2)
    assert len(desk.core.take_all()) == 2
    desk.turn()
    assert desk.core.backlog.gathers_until_s == math.inf


def test_attempts_that_were_only_released_do_not_shrink_a_batch() -> None:
    assert sizes(desk_of(BULK).offer("bulk", SIZE, attempt=5, setbacks=0)) == [SIZE]


def test_a_batch_that_has_filled_in_the_callers_backlog_starts_when_its_parts_stop_arriving() -> None:
    desk = desk_of(BULK)
    desk.core.backlog.gather_gap_s = 0.1
    for at_s in (0.0, 0.08, 0.16):
        desk.turn(at_s)
        assert sizes(desk.offer("bulk", 3)) == []
    assert sizes(desk.turn(0.27)) == [9]


def test_an_outage_gets_single_calls_at_a_falling_rate_until_one_succeeds() -> None:
    desk = Desk(BULK, uses_admission=True)
    for _ in range(2):  # as many as one bad task causes
        desk.core.feedback.batch_failed("bulk", desk.now)
    assert capacity(desk).room("bulk") >= SIZE
    desk.core.feedback.batch_failed("bulk", desk.now)
    for step in range(1, 1200):
        desk.turn(step / 20)
        desk.offer("bulk", capacity(desk).room("bulk"))
        calls = drain(desk)
    assert set(calls) == {1}
    assert 40 < len(calls) < 80
    desk.core.feedback.measured("bulk", "", [Sample(0.05, 0.0)], 1, desk.now)
    assert capacity(desk).room("bulk") >= SIZE - 1
    assert desk.core.backlog.rates == {}


def test_a_partly_filled_batch_has_no_room_while_the_workers_fail() -> None:
    desk = desk_of(BULK)
    desk.importing.add(Form.PROCESS)
    for _ in range(FAILED_STARTS_MAX):
        desk.turn(desk.now + 60.0)
        for runner in desk.core.reports.runners():
            desk.core.gone(runner.number, desk.now, early=True, why="the model is missing")
    reserved = capacity(desk)
    reserved.reserve("bulk", "", 1)
    assert reserved.room("bulk") == 0
