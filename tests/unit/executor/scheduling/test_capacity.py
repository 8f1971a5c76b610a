"""The room that the scheduler reports to a caller that keeps the backlog, and the tasks that it gives back."""

from __future__ import annotations

import threading
from dataclasses import replace

import pytest

from quorate.executor import Capacity, Obstacle, ObstacleKind
from quorate.executor.engine.intake import Intake
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import PLAIN, Kind, Source
from quorate.executor.scheduling.backlog import QUEUE_IDLE_S
from quorate.executor.scheduling.capacity.admission import STARTING_TASKS_MAX
from quorate.executor.scheduling.capacity.demand import QUEUE_TASKS_MAX
from quorate.executor.scheduling.capacity_view import SURPLUS_S
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Form, Lane, Limits, Task
from tests.unit.executor.scheduling.test_scheduler import Desk

LONG = Handler(name="long", lane=Lane.CPU_LONG)
BRIEF = Handler(name="brief")
NEW = Handler(name="new")
THREAD = Handler(name="thread", lane=Lane.IO_LONG, threads=True)


def desk_of(*handlers: Handler, workers: int = 2, brief_s: float = 0.001) -> Desk:
    desk = Desk(BRIEF, *handlers, workers=workers, uses_admission=True)
    desk.learn("brief", brief_s)
    return desk


def capacity(desk: Desk) -> Capacity:
    return Capacity(desk.core.reports.snapshot(), desk.core.view.profile)


def tune(desk: Desk, limits: Limits) -> None:
    desk.core.tune(limits, desk.now)
    desk.turn()


def surplus(desk: Desk, checks: tuple[str, ...] = ()) -> list[int]:
    assert desk.core.view.take_surplus(desk.now, checks) == []
    desk.turn(desk.now + SURPLUS_S)
    return [task.seq for task in desk.core.view.take_surplus(desk.now, checks)]


def test_runs_that_fail_immediately_have_less_room_until_they_succeed_again() -> None:
    desk = desk_of(brief_s=0.00001)
    healthy_room, healthy_message = capacity(desk).room("brief"), desk.core.labels.batch_tasks("brief", "")
    desk.core.feedback.measured("brief", "", [], 100, desk.now, unsuccessful=100)
    assert 100 < capacity(desk).room("brief") < healthy_room / 10
    assert desk.core.labels.batch_tasks("brief", "") == healthy_message
    desk.core.feedback.measured("brief", "", [], 100, desk.now)
    assert capacity(desk).room("brief") == healthy_room


@pytest.mark.parametrize(
    ("options", "limits", "obstacle"),
    [
        ({}, Limits(), Obstacle(ObstacleKind.SLOTS, detail="cpu-long")),
        ({"max_running": 2}, Limits(handlers={"long": 5}), Obstacle(ObstacleKind.MAX_RUNNING, 2)),
        ({"max_running": 5}, Limits(handlers={"long": 1}), Obstacle(ObstacleKind.HANDLER_LIMIT, 1)),
        ({}, Limits(lanes={Lane.CPU_LONG: 1}), Obstacle(ObstacleKind.LANE_LIMIT, 1, "cpu-long")),
        ({"max_rate": 0.5}, Limits(rates={"long": 9.0}), Obstacle(ObstacleKind.MAX_RATE, 0.5)),
        ({"max_rate": 9.0}, Limits(rates={"long": 0.5}), Obstacle(ObstacleKind.RATE_LIMIT, 0.5)),
        ({"max_running": 50, "max_rate": 1000.0}, Limits(), Obstacle(ObstacleKind.SLOTS, detail="cpu-long")),
    ],
)
def test_the_obstacle_is_the_limit_that_is_reached_or_else_the_slots(options, limits, obstacle) -> None:
    desk = desk_of(replace(LONG, **options))
    tune(desk, limits)
    assert capacity(desk).obstacle("long") is None
    desk.offer("long", capacity(desk).room("long"))
    assert (capacity(desk).room("long"), capacity(desk).obstacle("long")) == (0, obstacle)
    assert capacity(desk).obstacle("unknown") == Obstacle(ObstacleKind.NOT_LOADED)


def test_long_tasks_have_room_only_outside_the_reserve() -> None:
    desk = desk_of(LONG)
    assert capacity(desk).room("long") == 2
    desk.offer("long", 2)
    assert capacity(desk).room("long") == 0
    assert capacity(desk).room("brief") == 26
    desk.end(desk.busy()[0])
    assert capacity(desk).room("long") == 1


@pytest.mark.parametrize(("mean_s", "room"), [(1e-6, QUEUE_TASKS_MAX), (0.001, 77), (0.05, 5)])
def test_the_room_of_short_tasks_follows_their_run_time(mean_s: float, room: int) -> None:
    desk = desk_of(brief_s=mean_s)
    assert capacity(desk).room("brief") == room
    desk.offer("brief", room)
    sent = sum(len(batch.tasks) for batches in desk.sent.values() for batch in batches)
    assert capacity(desk).room("brief") == (sent if room == QUEUE_TASKS_MAX else 0)  # the cap is on queued tasks
    while desk.busy():
        desk.end(desk.busy()[0])
    assert desk.core.backlog.loads == {}


def test_reserved_tasks_take_room_from_all_that_shares_their_slots() -> None:
    room = capacity(desk_of(LONG, THREAD))
    assert len({room.group(name) for name in ("brief", "long", "thread")}) == 3
    before = room.room("thread")
    room.reserve("brief", "", room.room("brief"))
    assert (room.room("brief"), room.room("long"), room.room("thread")) == (0, 1, before)
    room.reserve("long", "", 1)
    assert room.room("long") == 0


def test_an_unknown_handler_gets_free_slots_and_otherwise_one_probe() -> None:
    desk = desk_of(LONG, NEW, workers=1)
    desk.offer("long")
    assert capacity(desk).room("new") == 1
    desk.offer("new")
    assert len(desk.busy()) == 2
    assert capacity(desk).room("new") == 0


def test_an_unmeasured_task_leaves_no_room_for_long_work() -> None:
    desk = desk_of(LONG, NEW, workers=1)
    desk.offer("new")
    assert (capacity(desk).room("new"), capacity(desk).room("long")) == (0, 0)
    desk.look(desk.busy()[0], 30.0)
    assert (capacity(desk).room("new"), capacity(desk).room("long")) == (0, 0)
    assert capacity(desk).room("brief") > 0


def test_sources_share_the_long_slots_but_each_may_run_one_task() -> None:
    desk = desk_of(LONG, replace(LONG, name="other", source=Source(name="b", kind=Kind.PYTHON, parts=("b",))))
    assert capacity(desk).group("long") == capacity(desk).group("other")
    desk.offer("long", 2)
    assert capacity(desk).room("other") == 1
    desk.offer("other")
    assert (capacity(desk).room("long"), capacity(desk).room("other")) == (0, 0)


@pytest.mark.parametrize(
    ("limits", "room"),
    [
        (Limits(handlers={"brief": 2}), 52),
        (Limits(handlers={"brief": 0}), 0),
        (Limits(lanes={Lane.CPU_SHORT: 1}), 26),
        (Limits(rates={"brief": 100.0}), 10),
        (Limits(paused_handlers=frozenset({"brief"})), 0),
        (Limits(paused_lanes=frozenset({Lane.CPU_SHORT})), 0),
    ],
)
def test_limits_bound_the_room(limits: Limits, room: int) -> None:
    desk = desk_of()
    tune(desk, limits)
    assert capacity(desk).room("brief") == room


def test_a_blocked_handler_takes_no_room_from_others() -> None:
    desk = desk_of(LONG, replace(LONG, name="single", max_running=1))
    desk.offer("single", 50)
    assert (capacity(desk).room("single"), capacity(desk).room("long")) == (0, 1)


def test_there_is_no_room_without_a_handler_or_without_memory() -> None:
    desk = desk_of()
    assert capacity(desk).room("missing") == 0
    assert capacity(desk).mean_s("missing") > 0
    desk.core.update_pressure(MemoryUse(90, 100), 0.0, desk.now)
    assert capacity(desk).room("brief") == 0


def test_an_empty_rate_bucket_is_not_forgotten_while_the_backlog_is_outside() -> None:
    desk = desk_of()
    desk.turn(1.0)
    tune(desk, Limits(rates={"brief": 0.001}))
    desk.offer("brief")
    desk.end(desk.busy()[0])
    desk.turn(2 * QUEUE_IDLE_S)
    assert capacity(desk).room("brief") == 0
    desk.turn(desk.now + desk.core.view.token_wait_s() + 0.001)
    assert capacity(desk).room("brief") == 1


def test_a_task_that_waits_for_a_subtask_lends_its_room() -> None:
    desk = desk_of(LONG, workers=1)
    desk.offer("long")
    before, [runner] = desk.core.reports.snapshot(), desk.busy()
    desk.core.set_waiting(runner, desk.core.runners.numbers(runner)[0], waits=True)
    desk.turn()
    assert capacity(desk).room("long") == 1
    assert desk.core.reports.snapshot().may_have_more_room_than(before)


def test_room_follows_remote_workers_and_their_tasks_are_returned_when_the_last_leaves() -> None:
    remote = Source(name="far", kind=Kind.REMOTE, parts=())
    desk = desk_of(replace(LONG, source=remote))
    assert capacity(desk).room("long") == 0
    runner = desk.core.arrived(remote, 3, desk.now)
    assert capacity(desk).room("long") == 3
    desk.core.gone(runner, desk.now, early=False)
    assert capacity(desk).room("long") == 0
    desk.offer("long", 2)
    assert surplus(desk) == [1, 2]


def test_a_few_tasks_may_wait_for_a_starting_runner_and_are_not_returned() -> None:
    desk = desk_of()
    desk.importing.add(Form.THREADS)
    desk.handlers["thread"] = THREAD
    assert capacity(desk).room("thread") > 0
    while room := capacity(desk).room("thread"):
        desk.offer("thread", room)
    assert desk.seq == STARTING_TASKS_MAX
    assert surplus(desk) == []


@pytest.mark.parametrize(("limit", "grows"), [(None, True), (7, False)])
def test_a_pool_grows_for_tasks_outside_unless_their_limit_is_reached(limit: int | None, grows: bool) -> None:
    desk = desk_of(replace(THREAD, max_running=limit))
    desk.offer("thread", 7)
    desk.core.view.expected = {("thread", ""): 1000}
    desk.turn(1.0)
    assert (desk.core.pools[PLAIN, Form.THREADS].slots > 8) is grows


@pytest.mark.parametrize(("limits", "grows"), [(Limits(), True), (Limits(handlers={"rare": 0}), False)])
def test_a_full_pool_grows_for_a_handler_that_has_not_run_yet(limits: Limits, grows: bool) -> None:
    desk = desk_of(THREAD, replace(THREAD, name="rare"))
    tune(desk, limits)
    desk.offer("thread", 7)
    desk.core.view.expected = {("rare", ""): 1}
    desk.turn(1.0)
    assert (desk.core.pools[PLAIN, Form.THREADS].slots > 8) is grows


def test_queued_tasks_are_returned_after_a_pause_except_checks_and_functions() -> None:
    desk = desk_of(NEW)
    tune(desk, Limits(paused_lanes=frozenset({Lane.CPU_SHORT})))
    desk.offer("brief", 2)
    desk.offer("brief", seq=-1)
    desk.offer("new")
    assert surplus(desk, checks=("new",)) == [1, 2]


def test_a_task_that_waits_for_the_next_rate_token_is_not_returned() -> None:
    desk = desk_of()
    desk.turn(1.0)
    tune(desk, Limits(rates={"brief": 0.1}))
    desk.offer("brief", 5)
    assert surplus(desk) == [3, 4, 5]


def test_brief_batches_do_not_starve_an_admitted_long_task() -> None:
    desk = desk_of(LONG, brief_s=0.0001)
    desk.offer("brief", 700)
    desk.offer("long")
    runner = desk.busy()[0]
    for batch in desk.sent[runner][:2]:
        desk.core.ended(runner, range(batch.first, batch.first + len(batch.tasks)), desk.now)
        desk.turn()
    assert desk.sent[runner][-1].tasks[0].handler == "long"


def test_offered_tasks_count_before_and_after_the_executor_accepts_them() -> None:
    desk, intake = desk_of(LONG), Intake()
    intake.open(threading.Thread())
    intake.publish({}, accepted=0, ended=0, snapshot=desk.core.reports.snapshot())
    intake.offer([Task(1, 1, 1, "long", b"")])
    intake.take()
    desk.offer("long")
    assert intake.capacity(desk.core.view.profile).room("long") == 1
    intake.publish({}, accepted=1, ended=0, snapshot=desk.core.reports.snapshot())
    assert intake.capacity(desk.core.view.profile).room("long") == 1
    intake.close()
    assert intake.capacity(desk.core.view.profile).room("long") == 0
