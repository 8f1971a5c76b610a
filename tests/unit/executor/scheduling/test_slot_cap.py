"""The cap on the tasks that run concurrently in all pools together."""

from __future__ import annotations

import pytest

from quorate.executor import Executor, ExecutorError, Obstacle, ObstacleKind
from quorate.executor.handlers.batch import Batch
from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.pools.instructions import Start
from quorate.executor.scheduling.pools.pool import LENT_MAX
from quorate.executor.scheduling.slot_cap import RESERVE_FOR_S
from quorate.executor.values.task import Lane, Limits
from tests.unit.executor.scheduling.test_capacity import BRIEF, LONG, THREAD, capacity, surplus, tune
from tests.unit.executor.scheduling.test_scheduler import Desk, of, sends

LOOP = Handler(name="loop", lane=Lane.IO_LONG, is_async=True)
BRIEF_LOOP = Handler(name="brief loop", lane=Lane.IO_SHORT, is_async=True)
BATCH = Handler(name="batch", lane=Lane.CPU_LONG, batch=Batch(size=10, wait_s=0.0))


def capped(slots: int | None) -> Desk:
    desk = Desk(BRIEF, LONG, THREAD, LOOP, BRIEF_LOOP, BATCH, slots=slots, uses_admission=True)
    desk.learn("brief", 0.0005)
    desk.learn("brief loop", 0.0001)
    return desk


def test_the_cap_covers_all_pools_and_outlasts_tuning() -> None:
    desk = capped(4)
    tune(desk, Limits(workers=3))
    assert capacity(desk).room("loop") == 4
    [(process, _)] = sends(desk.offer("long"))
    assert len(sends(desk.offer("thread", 2))) == 2
    assert capacity(desk).room("loop") == 1
    assert len(sends(desk.offer("loop", 3))) == 1
    for name in ("long", "thread", "loop", "brief"):
        room = capacity(desk)
        assert (room.room(name), room.is_full(name)) == (0, True)
        assert room.obstacle(name) == Obstacle(ObstacleKind.SLOT_CAP, 4)
    assert len(sends(desk.end(process))) == 1
    assert surplus(desk) == [desk.seq]


def test_reserved_tasks_count_against_the_cap() -> None:
    room = capacity(capped(4))
    room.reserve("thread", "", 3)
    assert (room.room("loop"), room.is_full("loop")) == (1, False)
    room.reserve("loop", "", 1)
    assert room.is_full("long")


def test_a_high_cap_changes_nothing() -> None:
    desk, uncapped = capped(200), capped(None)
    assert of(desk.told, Start) == of(uncapped.told, Start)
    for name in ("long", "brief", "thread"):
        assert capacity(desk).room(name) == capacity(uncapped).room(name)
        assert desk.offer(name, 50) == uncapped.offer(name, 50)


def test_a_batch_call_counts_once() -> None:
    desk = capped(2)
    assert capacity(desk).room("batch") == 20
    assert len(sends(desk.offer("batch", 10))) == 1
    assert capacity(desk).room("loop") == 1
    assert len(sends(desk.offer("loop", 2))) == 1


def test_waiting_parents_do_not_count() -> None:
    desk = capped(1)
    for _ in range(LENT_MAX + 5):
        assert capacity(desk).room("loop") == 1
        [(runner, _)] = sends(desk.offer("loop"))
        before = desk.core.reports.snapshot()
        desk.core.set_waiting(runner, desk.core.runners.numbers(runner)[-1], waits=True)
        desk.turn()
        assert desk.core.reports.snapshot().may_have_more_room_than(before)
    desk.core.set_waiting(runner, desk.core.runners.numbers(runner)[0], waits=False)
    assert capacity(desk).room("loop") == 0
    assert not sends(desk.offer("loop"))


def test_brief_tasks_queue_in_a_process_but_count_singly_in_an_event_loop() -> None:
    desk = capped(1)
    assert capacity(desk).room("brief") > 10
    first, second = sends(desk.offer("brief", 40))
    assert first[0] == second[0]
    assert sum(len(seqs) for _, seqs in sends(capped(3).offer("brief loop", 40))) == 3


@pytest.mark.parametrize("other", ["long", "loop"])
def test_a_flood_of_short_tasks_does_not_starve_others(other: str) -> None:
    desk = capped(1)
    desk.offer("brief", capacity(desk).room("brief"))
    assert capacity(desk).room(other) == 1
    desk.now += 0.001
    desk.offer(other)
    wanted = desk.seq
    assert capacity(desk).room(other) == 0
    for _ in range(30):
        desk.now += 0.001
        desk.offer("brief", 20)
        desk.end(desk.busy()[0])
    assert any(wanted in seqs for _, seqs in sends(desk.told))


def test_long_tasks_do_not_keep_the_only_slot_from_an_older_short_one() -> None:
    desk = capped(1)
    [(runner, _)] = sends(desk.offer("long"))
    desk.offer("brief")
    desk.now += 0.001
    desk.offer("long")
    assert [seqs for _, seqs in sends(desk.end(runner))] == [[2]]


def test_the_cap_is_at_least_one() -> None:
    with pytest.raises(ExecutorError, match="slots is 0"):
        Executor(slots=0)


def run_a_short_task(desk: Desk) -> None:
    [(runner, _)] = sends(desk.offer("brief"))
    desk.end(runner)


def test_long_tasks_leave_a_slot_to_short_ones_that_have_run_recently() -> None:
    desk = capped(4)
    run_a_short_task(desk)
    room = capacity(desk)
    assert room.room("loop") == 3
    room.reserve("thread", "", 2)
    assert room.room("loop") == 1

    assert len(sends(desk.offer("loop", 4))) == 3
    room = capacity(desk)
    assert (room.room("thread"), room.is_full("thread")) == (0, True)
    assert room.obstacle("thread") == Obstacle(ObstacleKind.SLOT_CAP, 3, "long")
    assert room.room("brief") > 0
    run_a_short_task(desk)


def test_long_tasks_get_every_slot_again_when_short_ones_have_stopped() -> None:
    desk = capped(4)
    run_a_short_task(desk)
    assert len(sends(desk.offer("loop", 4))) == 3
    before = desk.core.reports.snapshot()
    desk.now += RESERVE_FOR_S
    desk.core.tick(desk.now)
    assert desk.core.reports.snapshot().may_have_more_room_than(before)
    assert len(sends(desk.turn())) == 1


def test_the_only_slot_is_not_reserved() -> None:
    desk = capped(1)
    run_a_short_task(desk)
    assert capacity(desk).room("loop") == 1
    assert len(sends(desk.offer("loop"))) == 1


def test_a_waiting_parent_leaves_its_slot_to_another_long_task() -> None:
    desk = capped(2)
    run_a_short_task(desk)
    [(runner, _)] = sends(desk.offer("loop"))
    assert capacity(desk).room("loop") == 0
    desk.core.set_waiting(runner, desk.core.runners.numbers(runner)[-1], waits=True)
    assert capacity(desk).room("loop") == 1
    assert len(sends(desk.offer("loop"))) == 1
