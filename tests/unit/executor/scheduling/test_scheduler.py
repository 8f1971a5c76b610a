"""What the scheduler wants done when something happens. Whole workloads are played in tests/lanes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import PLAIN, Kind, Source
from quorate.executor.scheduling.backlog import DEATHS_BEFORE_ISOLATION, QUEUE_IDLE_S
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.overrun_watch import BLOCKED_S_MAX, HARD_AFTER_S
from quorate.executor.scheduling.pools.instructions import Drain, Instruction, Kill, Recall, Renice, Resize, Send, Start
from quorate.executor.scheduling.pools.replacements import REPEATED, WINDOW_S
from quorate.executor.scheduling.pools.upkeep import BUSY_GROWTH_S, RSS_GROWTH_BYTES_MAX, STARTUP_S_MAX
from quorate.executor.scheduling.scheduler import Scheduler, SchedulerSettings
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Form, Lane, Level, Limits, Sample, Status, Task
from tests.lanes.accounting import check_counters

MIB = 1 << 20


class Desk:
    """A scheduler, and a shell that starts every runner at once and remembers what each was sent. `importing`: the runners of these forms
    are started, and not ready."""

    def __init__(
        self, *handlers: Handler, workers: int = 2, uses_admission: bool = False, slots: int | None = None
    ) -> None:
        self.now = 0.0
        self.handlers = {handler.name: handler for handler in handlers}
        self.labels = Labels(self.handlers)
        self.core = Scheduler(
            self.labels,
            self.handlers,
            SchedulerSettings(workers=workers, cores=2, slots=slots, uses_admission=uses_admission),
        )
        self.sent: dict[int, list[Send]] = {}
        self.told: list[Instruction] = []
        self.seq = 0
        self.importing: set[Form] = set()
        for source in {handler.source: 0 for handler in handlers if handler.source != PLAIN}:
            self.core.add(source)
        self.turn()

    def turn(self, at_s: float | None = None) -> list[Instruction]:
        """Everything that is to be done by now."""
        self.now = self.now if at_s is None else at_s
        self.core.tick(self.now)
        told: list[Instruction] = []
        while batch := self.core.instructions(self.now):
            told += batch
            for instruction in batch:
                if isinstance(instruction, Start):
                    self.sent[instruction.runner] = []
                    if instruction.form not in self.importing:
                        self.core.ready(instruction.runner, self.now)
                elif isinstance(instruction, Send):
                    self.sent[instruction.runner].append(instruction)
        for pool in self.core.pools.values():
            check_counters(pool)
        self.told += told
        return told

    def offer(self, handler: str, count: int = 1, **fields: object) -> list[Instruction]:
        tasks = []
        for _ in range(count):
            self.seq += 1
            task = Task(self.seq, self.seq, 1, handler, b"")
            tasks.append(task._replace(**fields))  # type: ignore[arg-type]
        self.core.offer(tasks, self.now)
        return self.turn()

    def learn(self, handler: str, wall_s: float, kind: str = "") -> None:
        """Enough runs to know it."""
        for _ in range(60):
            self.core.feedback.measured(handler, kind, [Sample(wall_s, wall_s)], 1, self.now)

    def look(self, runner: int, after_s: float) -> list[Instruction]:
        """The first task of this runner runs for so long."""
        self.now += after_s
        first = self.core.runners.numbers(runner)[0]
        self.core.inspect_running(runner, [(first, self.now - after_s)], self.now)
        return self.turn()

    def end(self, runner: int) -> list[Instruction]:
        self.core.ended(runner, self.core.runners.numbers(runner), self.now)
        return self.turn()

    def beat(self, runner: int, rss_bytes: int, **more: int) -> None:
        self.core.heartbeat(runner, rss_bytes, 0.0, self.now, **more)
        self.read_memory(runner, rss_bytes)

    def read_memory(self, runner: int, rss_bytes: int) -> None:
        if self.core.needs_memory_reading(runner):
            self.core.memory_read(runner, rss_bytes, self.now)

    def is_replaced_after(self, handler: str, *, peak_mib: int, kept_mib: int) -> bool:
        """Run one task, with a heartbeat during the run and none after it."""
        ((runner, _),) = sends(self.offer(handler))
        self.beat(runner, peak_mib * MIB)
        self.core.ended(runner, self.core.runners.numbers(runner), self.now)
        self.read_memory(runner, kept_mib * MIB)
        return bool(of(self.turn(), Drain))

    def form(self, runner: int) -> Form:
        [found] = [view.form for view in self.core.reports.runners() if view.number == runner]
        return found

    def busy(self) -> list[int]:
        return [view.number for view in self.core.reports.runners() if view.running]


def sends(told: Sequence[Instruction]) -> list[tuple[int, list[int]]]:
    return [(each.runner, [task.seq for task in each.tasks]) for each in told if isinstance(each, Send)]


def of(told: Sequence[Instruction], form: type) -> list[Instruction]:
    return [each for each in told if isinstance(each, form)]


SHORT = Handler(name="short", lane=Lane.CPU_SHORT)
LONG = Handler(name="long", lane=Lane.CPU_LONG)
BRIEF = Handler(name="brief")


def test_it_starts_the_places_the_reserve_and_a_warm_spare() -> None:
    desk = Desk(SHORT, workers=2)
    assert [each.form for each in desk.told if isinstance(each, Start)] == [Form.PROCESS] * 4


def test_threads_and_event_loops_are_started_for_handlers_that_need_them() -> None:
    desk = Desk(Handler(name="web", lane=Lane.IO_SHORT, threads=True), Handler(name="aio", is_async=True))
    forms = [each.form for each in desk.told if isinstance(each, Start)]
    assert (forms.count(Form.THREADS), forms.count(Form.LOOP), forms.count(Form.IO_PROCESS)) == (1, 1, 0)


def test_what_waits_and_is_not_declared_safe_for_threads_has_processes_of_its_own() -> None:
    desk = Desk(Handler(name="web", lane=Lane.IO_LONG), workers=1)
    sent = sends(desk.offer("web", 20))
    assert len({runner for runner, _ in sent}) == len(sent) == 3  # of four places one is kept for what is short


def test_long_work_leaves_the_reserve_alone_and_short_work_finds_it() -> None:
    desk = Desk(SHORT, LONG, workers=2)
    assert len(sends(desk.offer("long", 10))) == 2
    assert len(sends(desk.offer("short", 5))) == 1


def test_long_work_goes_to_a_niced_runner_and_short_work_to_a_quick_one() -> None:
    desk = Desk(SHORT, LONG, workers=2)
    told = desk.offer("long")
    (niced,) = [each.runner for each in told if isinstance(each, Renice)]
    desk.end(niced)
    ((runner, _),) = sends(desk.offer("short"))
    assert runner != niced
    told = desk.offer("long")
    assert [each for each, _ in sends(told)] == [niced]
    assert of(told, Renice) == []


def test_long_work_that_waits_goes_first_when_none_of_it_runs() -> None:
    desk = Desk(SHORT, LONG, workers=2)
    desk.offer("short", 20)
    desk.offer("long", 1)
    desk.end(desk.busy()[0])
    assert any(task.handler == "long" for batches in desk.sent.values() for each in batches for task in each.tasks)


def test_brief_tasks_travel_in_batches_and_one_batch_ahead() -> None:
    desk = Desk(BRIEF, workers=2)
    desk.learn("brief", 0.000001)
    told = sends(desk.offer("brief", 4_000))
    assert {len(numbers) for _, numbers in told} == {256}
    assert sorted(runner for runner, _ in told) == sorted(2 * sorted({runner for runner, _ in told}))
    assert len({runner for runner, _ in told}) == 3


def test_few_tasks_are_shared_out_but_not_in_crumbs() -> None:
    desk = Desk(Handler(name="ms"), Handler(name="us"), workers=2)
    desk.learn("ms", 0.0005)
    desk.learn("us", 0.000001)
    assert [len(numbers) for _, numbers in sends(desk.offer("ms", 6))] == [2, 2, 2]
    for runner in desk.busy():
        desk.end(runner)
    assert [len(numbers) for _, numbers in sends(desk.offer("us", 60))] == [60]


def test_nothing_is_sent_behind_what_is_not_brief() -> None:
    desk = Desk(SHORT, BRIEF, workers=2)
    desk.learn("brief", 0.00001)
    desk.offer("short", 3)
    assert sends(desk.offer("brief", 100)) == []


def test_what_is_not_known_leaves_the_reserve_but_for_a_probe_of_each_kind() -> None:
    desk = Desk(Handler(name="new"), Handler(name="other"), workers=2)
    assert len(sends(desk.offer("new", 10))) == 2
    assert len(sends(desk.offer("other", 10))) == 1


def test_an_unknown_kind_is_probed_although_another_kind_of_its_handler_runs_on_every_long_place() -> None:
    desk = Desk(Handler(name="two"), workers=2)
    desk.offer("two", 10, kind="slow")
    for runner in desk.busy():
        desk.look(runner, 0.3)
    assert desk.labels.lane("two", "slow") is Lane.CPU_LONG
    assert len(sends(desk.offer("two", 5, kind="quick"))) == 1


def test_a_short_task_that_goes_on_counts_as_long_and_a_spare_makes_the_reserve_whole() -> None:
    desk = Desk(SHORT, LONG, workers=2)
    desk.offer("long", 2)
    ((runner, _),) = sends(desk.offer("short"))
    assert sends(desk.offer("short")) == []
    told = desk.look(runner, 0.25)
    assert len(sends(told)) == 1
    assert len(of(told, Start)) == 1
    assert any("treat a running task as long" in reason.decision for reason in desk.core.reports.reasons())


def test_a_runner_is_niced_only_when_its_task_goes_on_and_on() -> None:
    desk = Desk(SHORT, workers=2)
    ((runner, _),) = sends(desk.offer("short"))
    assert of(desk.look(runner, 0.5), Renice) == []
    assert of(desk.look(runner, 1.5), Renice) == [Renice(runner=runner)]


def test_spares_are_bounded() -> None:
    desk = Desk(SHORT, workers=2)
    for _ in range(20):
        desk.offer("short", 3)
        for runner in desk.busy():
            desk.look(runner, 0.25)
    assert len(desk.busy()) == 3 + 4


def test_what_waits_behind_a_stuck_task_is_recalled_and_keeps_its_place() -> None:
    desk = Desk(BRIEF, workers=1)
    desk.learn("brief", 0.00001)
    desk.offer("brief", 300)
    runner = desk.busy()[0]
    numbers = desk.core.runners.numbers(runner)
    (recall,) = of(desk.look(runner, 0.06), Recall)
    assert isinstance(recall, Recall)
    assert recall.numbers == numbers[1:]
    desk.core.returned(runner, recall.numbers, desk.now)
    assert desk.core.runners.numbers(runner) == numbers[:1]
    other = next(each for each in desk.busy() if each != runner)
    told = desk.end(other)
    assert [seq for _, batch in sends(told) for seq in batch][:63] == list(range(2, 65))
    assert all(batch.first <= numbers[-1] for batch in desk.sent[runner])


def test_a_task_that_outlives_its_time_out_is_killed_with_its_runner() -> None:
    desk = Desk(Handler(name="deaf", timeout_s=1.0), workers=2)
    ((runner, _),) = sends(desk.offer("deaf"))
    assert of(desk.look(runner, 1.0 + HARD_AFTER_S - 0.1), Kill) == []
    desk.now = 0.0
    (kill,) = of(desk.look(runner, 1.0 + HARD_AFTER_S + 0.1), Kill)
    assert isinstance(kill, Kill)
    assert (kill.runner, kill.number, kill.status) == (runner, 1, Status.TIMED_OUT)
    assert "timeout of 1 s" in kill.why


def test_a_runner_that_dies_is_replaced_and_its_tasks_wait_again_with_their_age() -> None:
    desk = Desk(SHORT, workers=2)
    ((runner, (seq,)),) = sends(desk.offer("short"))
    desk.core.returned(runner, desk.core.runners.numbers(runner), 1.0)
    desk.core.gone(runner, 1.0, early=False, why="signal 9")
    told = desk.turn(1.0)
    assert len(of(told, Start)) == 1
    assert [numbers for _, numbers in sends(told)] == [[seq]]
    assert any("signal 9" in reason.why for reason in desk.core.reports.reasons())


def test_who_ends_its_process_pays_for_the_new_one() -> None:
    desk = Desk(Handler(name="poison", lane=Lane.CPU_SHORT), SHORT, workers=1)
    desk.learn("short", 0.005)
    desk.learn("poison", 0.005)
    desk.offer("poison", 50)
    desk.offer("short", 50)
    runner = desk.busy()[0]
    desk.core.ended(runner, desk.core.runners.numbers(runner), 0.01)
    desk.core.gone(runner, 0.01, early=False)
    told = desk.turn(0.01)
    for _ in range(20):
        desk.now += 0.005
        for runner in desk.busy():
            told += desk.end(runner)
    names = [task.handler for each in told if isinstance(each, Send) for task in each.tasks]
    assert names.count("poison") <= 2 < 18 <= names.count("short")


def test_early_deaths_are_answered_more_and_more_slowly_until_one_says_hello() -> None:
    desk = Desk(SHORT, workers=1)
    for view in desk.core.reports.runners():
        desk.core.gone(view.number, 0.0, early=True)
    assert desk.core.instructions(0.05) == []
    starts = of(desk.core.instructions(0.5), Start)
    assert len(starts) == 1
    assert isinstance(starts[0], Start)
    desk.sent[starts[0].runner] = []
    desk.core.ready(starts[0].runner, 0.6)
    assert len(of(desk.turn(0.6), Start)) == 2


def test_the_backoff_grows_although_each_runner_was_ready_before_it_crashed() -> None:
    desk, starts = Desk(SHORT, workers=1), 0
    for step in range(600):
        for view in desk.core.reports.runners():
            desk.core.gone(view.number, desk.now, early=True)
        starts += len(of(desk.turn(step / 10), Start))
    assert starts < 50


def test_the_backoff_stays_short_while_the_other_runners_finish_tasks() -> None:
    desk = Desk(SHORT, workers=1)
    for step in range(1, 20):
        [(runner, _)] = sends(desk.offer("short"))
        desk.end(runner)
        desk.core.gone(desk.core.reports.runners()[-1].number, desk.now, early=True)
        assert len(of(desk.turn(step * 0.15), Start)) == 1


def test_a_runner_that_says_nothing_is_given_up() -> None:
    desk = Desk(SHORT, workers=1)
    desk.core.gone(desk.core.reports.runners()[0].number, 1.0, early=False)
    (start,) = of(desk.core.instructions(1.0), Start)
    assert isinstance(start, Start)
    desk.core.tick(1.0 + STARTUP_S_MAX + 0.6)
    (kill,) = of(desk.core.instructions(1.0 + STARTUP_S_MAX + 0.6), Kill)
    assert isinstance(kill, Kill)
    assert (kill.runner, kill.number) == (start.runner, None)


def test_a_retired_runner_keeps_its_tasks_and_is_replaced() -> None:
    desk = Desk(SHORT, workers=1)
    ((runner, _),) = sends(desk.offer("short"))
    desk.core.retire(runner, "a task did not stop", desk.now)
    assert [type(each) for each in desk.turn()] == [Drain, Start]
    assert len(desk.core.runners.numbers(runner)) == 1


def test_working_memory_is_not_a_leak() -> None:
    desk = Desk(SHORT, workers=1)
    assert not any(desk.is_replaced_after("short", peak_mib=peak, kept_mib=50) for peak in (50, 500, 5_000, 500))


def test_a_first_run_may_load_a_model_but_a_leak_replaces_each_runner_and_is_reported_for_an_hour() -> None:
    desk = Desk(SHORT, workers=1)
    for _ in range(REPEATED):
        assert desk.core.view.adjustments() == {}
        replaced = [desk.is_replaced_after("short", peak_mib=mib, kept_mib=mib) for mib in (2_000, 2_200, 2_400)]
        assert replaced == [False, False, True]
    assert (
        "replaced repeatedly, the last one because its memory grew by 400 MB" in desk.core.view.adjustments()["short"]
    )
    desk.turn(WINDOW_S)
    assert desk.core.view.adjustments() == {}


def test_a_handler_that_recycles_its_own_workers_may_grow_until_memory_is_short() -> None:
    desk = Desk(Handler(name="model", max_running=1, has_own_workers=True, recycle_after=100))
    assert not any(desk.is_replaced_after("model", peak_mib=mib, kept_mib=mib) for mib in (50, 500, 1_000))
    desk.core.update_pressure(MemoryUse(90, 100), 0.0, desk.now)
    assert desk.is_replaced_after("model", peak_mib=1_000, kept_mib=1_000)


def test_a_runner_whose_tasks_always_overlap_is_replaced_only_if_its_growth_lasts() -> None:
    desk = Desk(Handler(name="aio", is_async=True, lane=Lane.IO_LONG))
    ((runner, _),) = sends(desk.offer("aio"))

    def is_replaced(after_s: float, rss_bytes: int) -> bool:
        desk.now += after_s
        desk.offer("aio")
        desk.core.ended(runner, desk.core.runners.numbers(runner)[:1], desk.now)
        desk.beat(runner, rss_bytes)
        return bool(of(desk.turn(), Drain))

    grown_bytes = 2 * MIB + RSS_GROWTH_BYTES_MAX
    assert not any(is_replaced(BUSY_GROWTH_S, size) for size in (MIB, grown_bytes, MIB, grown_bytes))
    assert not is_replaced(BUSY_GROWTH_S - 1, grown_bytes)
    assert is_replaced(1, grown_bytes)


def test_a_coroutine_with_slow_steps_keeps_its_concurrency_away_from_its_neighbors() -> None:
    desk = Desk(Handler(name="aio", is_async=True), Handler(name="other", is_async=True))
    desk.core.feedback.measured("aio", "", [Sample(2.0, 0.03, 1.97, step_s=0.03)] * 3, 3, desk.now)
    for _ in range(100):  # idle pools shrink
        desk.turn(desk.now + 1)
    desk.offer("aio", 300)
    desk.turn(desk.now + 1)
    assert sum(len(desk.core.runners.numbers(runner)) for runner in desk.busy()) >= 250
    loops = desk.busy()
    ((shared, _),) = sends(desk.offer("other"))
    assert shared not in loops


def test_the_tasks_that_have_not_started_follow_their_handler_out_of_the_shared_loop() -> None:
    desk = Desk(Handler(name="aio", is_async=True), Handler(name="other", is_async=True))
    ((shared, _),) = sends(desk.offer("other"))
    desk.offer("aio", 3)
    desk.beat(shared, MIB)
    assert not of(desk.turn(), Recall)
    desk.core.feedback.measured("aio", "", [Sample(2.0, 0.03, 1.97, step_s=0.03)] * 2, 2, desk.now)
    desk.turn()
    for _ in range(2):
        desk.beat(shared, MIB)
    assert of(desk.turn(), Recall) == [Recall(runner=shared, numbers=[2, 3, 4])]
    desk.core.returned(shared, [4], desk.now)
    assert [to for to, _ in sends(desk.turn())] not in ([], [shared])


def test_a_task_that_blocks_its_event_loop_finishes_there_and_its_handler_moves_out_in_two_steps() -> None:
    desk = Desk(Handler(name="aio", is_async=True), Handler(name="other", is_async=True))
    for form in (Form.LOOP, Form.IO_PROCESS):
        ((runner, _),) = sends(desk.offer("aio"))
        for _ in range(3):
            desk.beat(runner, MIB, stuck=desk.core.runners.numbers(runner)[0])
        told = desk.turn()
        assert (of(told, Kill), of(told, Drain)) == ([], [Drain(runner=runner)])
        assert (desk.labels.form("aio", ""), desk.labels.is_separate("aio", "")) == (form, True)
        assert [to for to, _ in sends(desk.offer("other"))] not in ([], [runner])
    assert 'declare `lane="io-long"`' in desk.core.view.adjustments()["aio"]


@pytest.mark.parametrize(("timeout_s", "killed_s"), [(None, 6.0 + BLOCKED_S_MAX), (3.0, 3.0 + HARD_AFTER_S)])
def test_an_event_loop_that_hangs_is_killed_for_the_task_that_holds_it(timeout_s, killed_s) -> None:
    desk = Desk(Handler(name="aio", is_async=True, timeout_s=timeout_s))
    ((runner, _),) = sends(desk.offer("aio"))
    for now in (6.0, killed_s):
        desk.core.heartbeat(runner, MIB, 0.0, now, stuck=1)
    assert not of(desk.turn(killed_s), Kill)
    desk.core.heartbeat(runner, MIB, 0.0, killed_s + 0.5, stuck=1)
    (kill,) = of(desk.turn(killed_s + 0.5), Kill)
    assert (kill.number, kill.status) == (1, Status.TIMED_OUT)


@pytest.mark.parametrize(("threads", "busy_cores", "running"), [(True, 0.0, 255), (False, 0.0, 63), (True, 1.0, 2)])
def test_running_tasks_show_within_seconds_how_many_can_run(threads, busy_cores, running) -> None:
    desk = Desk(Handler(name="slow", threads=threads))
    desk.offer("slow", 500)
    for now in (half / 2 for half in range(1, 16)):
        for runner in list(desk.sent):
            desk.core.inspect_running(runner, [(number, 0.0) for number in desk.core.runners.numbers(runner)], now)
            desk.core.heartbeat(runner, MIB, 0.0, now, busy_cores=busy_cores)
        desk.turn(now)
    assert running <= sum(len(desk.core.runners.numbers(runner)) for runner in desk.sent) <= running + 3


def test_what_died_twice_runs_alone_in_a_process() -> None:
    desk = Desk(Handler(name="aio", is_async=True))
    ((runner, _),) = sends(desk.offer("aio", attempt=1 + DEATHS_BEFORE_ISOLATION))
    assert desk.form(runner).is_single
    ((runner, _),) = sends(desk.offer("aio"))
    assert desk.form(runner) is Form.LOOP


def test_what_died_twice_and_only_waits_has_many_processes() -> None:
    """Else what was interrupted by the deaths of its nodes would run one after the other."""
    desk = Desk(Handler(name="aio", lane=Lane.IO_LONG, is_async=True), workers=1)
    sent = sends(desk.offer("aio", 20, attempt=1 + DEATHS_BEFORE_ISOLATION))
    assert {desk.form(runner) for runner, _ in sent} == {Form.IO_PROCESS}
    assert len({runner for runner, _ in sent}) == len(sent) == 3


def test_what_only_failed_before_stays_in_company() -> None:
    desk = Desk(Handler(name="aio", is_async=True))
    ((runner, _),) = sends(desk.offer("aio", attempt=9, answered=9 - DEATHS_BEFORE_ISOLATION))
    assert desk.form(runner) is Form.LOOP
    ((runner, _),) = sends(desk.offer("aio", attempt=9, answered=9 - DEATHS_BEFORE_ISOLATION - 1))
    assert desk.form(runner).is_single


def test_a_handler_at_its_limit_waits_and_its_lane_goes_on() -> None:
    desk = Desk(Handler(name="one", lane=Lane.CPU_SHORT, max_running=1), SHORT, workers=2)
    assert len(sends(desk.offer("one", 5))) == 1
    assert len(sends(desk.offer("short", 1))) == 1
    assert desk.core.reports.rooms()[Lane.CPU_SHORT] > 100
    desk.core.tune(Limits(handlers={"one": 0}), desk.now)
    desk.end(desk.busy()[0])
    assert not any(task.seq == 2 for batches in desk.sent.values() for each in batches for task in each.tasks)
    desk.core.tune(Limits(), desk.now)
    assert len(sends(desk.turn())) == 1


@pytest.mark.parametrize("wall_s", [0.0001, 0.02])
def test_a_rate_holds_for_brief_tasks_and_for_others(wall_s: float) -> None:
    desk = Desk(Handler(name="mail"))
    desk.learn("mail", wall_s)
    desk.turn(1.0)
    desk.core.tune(Limits(rates={"mail": 40.0}), desk.now)
    desk.offer("mail", 1000)
    for step in range(100):
        desk.turn(1.0 + step * 0.05)
        for runner in desk.sent:
            if desk.core.runners.numbers(runner):
                desk.end(runner)
    started = sum(len(send.tasks) for sends in desk.sent.values() for send in sends)
    assert 190 <= started <= 205
    desk.core.tune(Limits(), desk.now)
    assert desk.turn(), "nothing holds it any more"


@pytest.mark.parametrize(("declared", "said"), [(40.0, None), (40.0, 400.0), (400.0, 40.0)])
def test_the_lower_of_the_declared_and_the_operators_rate_applies(declared: float, said: float | None) -> None:
    desk = Desk(Handler(name="mail", max_rate=declared))
    desk.learn("mail", 0.0001)
    desk.turn(1.0)
    if said is not None:
        desk.core.tune(Limits(rates={"mail": said}), desk.now)
    desk.offer("mail", 1000)
    for step in range(100):
        desk.turn(1.0 + step * 0.05)
        for runner in desk.sent:
            if desk.core.runners.numbers(runner):
                desk.end(runner)
    assert 190 <= sum(len(send.tasks) for sends in desk.sent.values() for send in sends) <= 205


def test_a_slow_rate_starts_one_task_until_a_new_version_drops_the_limit() -> None:
    desk = Desk(Handler(name="mail", max_rate=1 / 60))
    desk.turn(1.0)
    assert len(sends(desk.offer("mail", 2))) == 1
    desk.end(desk.busy()[0])
    assert sends(desk.turn(30.0)) == []
    desk.handlers["mail"] = Handler(name="mail")
    desk.core.reassign_queues(desk.now)
    assert len(sends(desk.turn())) == 1


def test_the_label_of_an_unloaded_handler_may_still_change() -> None:
    desk = Desk(BRIEF)
    ((runner, _),) = sends(desk.offer("brief"))
    del desk.handlers["brief"]
    desk.core.reassign_queues(desk.now)
    desk.learn("brief", 5.0)
    assert [label.lane for label in desk.core.feedback.label_changes()] == [Lane.CPU_LONG]
    desk.end(runner)
    desk.handlers["brief"] = BRIEF
    desk.core.reassign_queues(desk.now)
    assert [queue.lane for queue in desk.core.backlog.queues()] == [Lane.CPU_LONG]


def test_what_is_paused_waits_until_it_is_not() -> None:
    desk = Desk(SHORT, LONG, workers=2)
    desk.core.tune(Limits(paused_handlers=frozenset(["short"]), paused_lanes=frozenset([Lane.CPU_LONG])), 0.0)
    assert sends([*desk.offer("short", 2), *desk.offer("long", 2)]) == []
    assert desk.core.reports.rooms()[Lane.CPU_LONG] == 0
    desk.core.tune(Limits(), 0.0)
    assert len(sends(desk.turn())) == 3


def test_a_lane_has_its_own_limit() -> None:
    desk = Desk(SHORT, workers=3)
    desk.core.tune(Limits(lanes={Lane.CPU_SHORT: 2}), 0.0)
    assert len(sends(desk.offer("short", 9))) == 2


def test_fewer_workers_leave_fewer_long_places_and_in_time_fewer_processes() -> None:
    desk = Desk(LONG, workers=4)
    desk.core.tune(Limits(workers=1), 0.0)
    assert len(sends(desk.offer("long", 9))) == 1
    for second in range(1, 60):
        desk.turn(float(second))
    assert len(of(desk.told, Drain)) == 3


def test_bounds_of_threads_and_event_loops_are_told_to_their_runners() -> None:
    desk = Desk(Handler(name="web", lane=Lane.IO_SHORT, threads=True), Handler(name="aio", is_async=True))
    desk.core.tune(Limits(io_threads_max=3, loop_tasks_max=7), 0.0)
    assert sorted(each.slots for each in desk.turn() if isinstance(each, Resize)) == [3, 7]


def test_a_label_that_changes_moves_what_waits_and_is_told() -> None:
    desk = Desk(Handler(name="turns"), workers=2)
    desk.offer("turns", 10)
    for runner in desk.busy():
        desk.look(runner, 0.3)
    lanes = desk.core.reports.lanes()
    assert (lanes[Lane.CPU_SHORT].queued, lanes[Lane.CPU_LONG].queued) == (0, 7)  # one more of it runs
    assert [label.lane for label in desk.core.feedback.label_changes()] == [Lane.CPU_LONG]
    assert desk.core.feedback.label_changes() == []


def test_until_the_runners_of_its_new_form_are_ready_a_handler_is_served_where_it_was() -> None:
    desk = Desk(Handler(name="web", threads=True))
    desk.importing = {Form.THREADS}
    ((first, _),) = sends(desk.offer("web"))
    desk.end(first)
    for _ in range(60):
        desk.core.feedback.measured("web", "", [Sample(0.012, 0.0, blocked_s=0.012)], 1, desk.now)
    assert desk.core.labels.form("web", "") is Form.THREADS

    ((runner, _),) = sends(desk.offer("web"))
    (start,) = (each for each in desk.told if isinstance(each, Start) and each.form is Form.THREADS)
    assert desk.form(runner) is Form.PROCESS

    desk.core.ready(start.runner, desk.now)
    assert [each for each, _ in sends(desk.offer("web"))] == [start.runner]


def test_a_task_is_found_where_it_is() -> None:
    desk = Desk(SHORT, workers=1)
    told = sends(desk.offer("short", 3))
    assert [task.seq for task in desk.core.backlog.withdraw(lambda task: task.seq in (1, 3), 0.0)] == [3]
    assert desk.core.runners.find({1, 3}) == [(told[0][0], 1)]
    assert desk.core.backlog.withdraw(lambda task: task.seq == 3, 0.0) == []


def test_a_runner_that_is_to_retire_finishes_what_it_has_and_gets_no_more() -> None:
    desk = Desk(SHORT, workers=1)
    ((runner, _),) = sends(desk.offer("short", 1))
    desk.core.retire(runner, "why", 0.0)
    desk.core.retire(runner, "again", 0.0)
    told = desk.core.instructions(0.0)
    assert [each.runner for each in told if isinstance(each, Drain)] == [runner]
    assert all(number != runner for number, _ in sends(desk.offer("short", 5)))


def test_what_waits_can_be_taken_back_by_handler_and_by_lane() -> None:
    desk = Desk(SHORT, LONG, Handler(name="other", lane=Lane.CPU_SHORT), workers=1)
    desk.offer("short", 5)
    desk.offer("other", 2)
    desk.offer("long", 3)
    assert [task.handler for task in desk.core.backlog.take(["other"])] == ["other"] * 2
    assert {task.handler for task in desk.core.backlog.take([], [Lane.CPU_LONG])} == {"long"}
    assert {task.handler for task in desk.core.take_all()} == {"short"}
    assert desk.offer("short", 1) == []


def test_numbers_that_are_not_open_have_no_task() -> None:
    desk = Desk(BRIEF, workers=1)
    desk.learn("brief", 0.00001)
    desk.offer("brief", 128)
    runner = desk.busy()[0]
    got = desk.core.ended(runner, [3, 1, 2, 2, 99], 0.0)
    assert [None if task is None else task.seq for task in got] == [3, 1, 2, None, None]
    assert desk.core.ended(77, [1], 0.0) == [None]
    rest = desk.core.ended(runner, range(1, 65), 0.0)
    assert [task.seq for task in rest if task is not None] == list(range(4, 65))
    assert not desk.core.is_idle
    desk.end(desk.busy()[0])
    assert desk.core.is_idle


def test_short_of_memory_there_is_no_room_and_no_spare() -> None:
    desk = Desk(SHORT, workers=1)
    ((first, _), (second, _)) = sends(desk.offer("short", 2))
    desk.core.update_pressure(MemoryUse(85, 100), 0.0, 0.0)
    desk.look(first, 0.3)
    assert sends([*desk.look(second, 0.3), *desk.offer("short", 1)]) == []
    assert not any(desk.core.reports.rooms().values())
    desk.core.update_pressure(MemoryUse(50, 100), 0.0, 0.0)
    assert len(sends(desk.turn())) == 1


def test_statistics_say_how_much_work_waits() -> None:
    desk = Desk(BRIEF, workers=2)
    assert desk.core.reports.lanes()[Lane.CPU_SHORT].mean_s == 0.0
    desk.learn("brief", 0.01)
    desk.offer("brief", 103)
    lane = desk.core.reports.lanes()[Lane.CPU_SHORT]
    assert (lane.queued, lane.running, lane.slots) == (100, 3, 3)
    assert lane.backlog_s == pytest.approx(1.0, rel=0.05)
    assert lane.mean_s == pytest.approx(0.01, rel=0.05)


def test_a_level_is_heeded_from_offer_to_send() -> None:
    desk = Desk(SHORT, workers=1)
    desk.offer("short", 2)
    desk.offer("short", 1, level=Level.LOW)
    desk.offer("short", 1, level=Level.DUE)
    told = desk.end(desk.busy()[0])
    assert [numbers for _, numbers in sends(told)] == [[4]]


def test_threads_end_tasks_of_several_batches_in_any_order_and_each_place_is_freed_once() -> None:
    # Given two batches in one runner
    web = Handler(name="web", lane=Lane.IO_SHORT, threads=True)
    desk = Desk(web)
    desk.learn("web", 0.0001)
    sent = [each for each in desk.offer("web", 40) if isinstance(each, Send)][:2]
    runner = sent[0].runner
    assert [each.runner for each in sent] == [runner, runner]
    one, other = ([number for number, _ in enumerate(each.tasks, each.first)] for each in sent)
    # When their last tasks end in one message, mixed
    got = desk.core.ended(runner, [*one[:-1], *other[:-1], one[-1], other[-1]], desk.now)
    # Then
    assert None not in got
    desk.turn()
    assert set(one + other).isdisjoint(desk.core.runners.numbers(runner))


def test_tasks_of_several_batches_go_back_in_any_order() -> None:
    web = Handler(name="web", lane=Lane.IO_SHORT, threads=True)
    desk = Desk(web)
    desk.learn("web", 0.0001)
    sent = [each for each in desk.offer("web", 40) if isinstance(each, Send)][:2]
    one, other = ([number for number, _ in enumerate(each.tasks, each.first)] for each in sent)
    desk.core.returned(sent[0].runner, [*one[:-1], *other[:-1], one[-1], other[-1]], desk.now)
    for pool in desk.core.pools.values():
        check_counters(pool)
    assert set(one + other).isdisjoint(desk.core.runners.numbers(sent[0].runner))


IMAGES = Source(name="images", parts=("images",))


def test_a_source_that_nobody_uses_has_one_runner_and_its_first_task_brings_the_others() -> None:
    desk = Desk(SHORT, Handler(name="resize", lane=Lane.CPU_SHORT, source=IMAGES), workers=2)
    assert [each.source for each in of(desk.told, Start)].count(IMAGES) == 1
    told = desk.offer("resize")
    assert [each.source for each in of(told, Start)] == [IMAGES] * 3
    desk.end(sends(told)[0][0])
    desk.turn(QUEUE_IDLE_S + 1.0)
    desk.turn(QUEUE_IDLE_S + 30.0)
    assert not any(each.source == IMAGES for each in of(desk.turn(), Start))


def test_a_task_never_gets_into_a_runner_of_another_source() -> None:
    desk = Desk(BRIEF, Handler(name="resize", source=IMAGES), workers=1)
    for name in ("brief", "resize"):
        desk.offer(name, 50)
    of_source = {each.runner: each.source for each in desk.told if isinstance(each, Start)}
    for runner, batches in desk.sent.items():
        for batch in batches:
            assert {task.handler for task in batch.tasks} == {"resize" if of_source[runner] == IMAGES else "brief"}
    assert {of_source[runner] for runner in desk.busy()} == {PLAIN, IMAGES}


def test_long_work_is_counted_over_all_sources_but_none_waits_for_another_for_ever() -> None:
    desk = Desk(LONG, Handler(name="train", lane=Lane.CPU_LONG, source=IMAGES), SHORT, workers=3)
    assert len(sends(desk.offer("long", 10))) == 3
    assert len(sends(desk.offer("train", 10))) == 1
    assert len(sends(desk.offer("short", 1))) == 1


def test_a_handler_that_comes_from_another_source_now_takes_its_queue_along() -> None:
    desk = Desk(LONG, workers=2)
    desk.core.add(IMAGES)
    desk.offer("long", 4)
    desk.handlers["long"] = replace(LONG, source=IMAGES)
    (runner,) = [each.runner for each in of(desk.told, Start) if each.source == IMAGES]
    desk.core.ready(runner, desk.now)
    assert [each for each, _ in sends(desk.turn())] == [runner]


def test_runners_of_a_remote_source_come_and_go_by_themselves() -> None:
    far = Source(name="far", kind=Kind.REMOTE)
    desk = Desk(Handler(name="resize", lane=Lane.CPU_SHORT, source=far, isolate=True))
    assert sends(desk.offer("resize", 5, attempt=1 + DEATHS_BEFORE_ISOLATION)) == []
    first, second = (desk.core.arrived(far, 2, desk.now) for _ in range(2))
    desk.sent.update({first: [], second: []})
    assert sorted(runner for runner, _ in sends(desk.turn())) == [first, first, second, second]
    desk.core.gone(second, desk.now, early=False)
    desk.end(first)
    desk.turn(60.0)
    assert not any(each.source == far for each in of(desk.told, Start))
    assert desk.busy() == [first]


def test_without_any_source_its_lanes_are_empty() -> None:
    """The last one may be disabled."""
    desk = Desk(SHORT)
    desk.core.drop(PLAIN, desk.now)
    for runner in desk.core.reports.runners():
        desk.core.gone(runner.number, desk.now, early=False)
    assert {(one.slots, one.queued, one.median_wait_s) for one in desk.core.reports.lanes().values()} == {(0, 0, 0.0)}
