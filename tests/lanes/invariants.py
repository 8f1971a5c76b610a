"""The invariants of the scheduler simulation, checked after every event. W is a pool's slots and R its reserve.

- L1: every task is in one state at a time, and ends exactly once.
- L2: a long task starts only if fewer than W - R long ones are running, including those that overran.
- L3: no slot is idle while a task that may start is waiting.
- L4: if long tasks occupy the reserve while short ones wait, spare workers fix that within a second.
- L5: no task is overtaken by one of the same handler that is more than three aging intervals younger.
- L6: a flood of short tasks does not starve long ones.
- L7: limits, pauses and the cap hold, and batches are queued in a runner only behind short tasks.
- L8: tasks of unknown cost use at most a tenth of the slots beyond those open to long tasks.
- L9: under memory pressure, the scheduler reports no capacity and has no spare workers.
- L10: a task that ignores its timeout is killed 5 s later, and a runner that never gets ready is given up.
- L11: processes, threads, queues and the decision log stay bounded, and surplus runners are stopped.
- L12: each queue is in the lane and form of its label, and the scheduler's counters are correct.
- L13: a handler whose runs do not end is labeled long within 5 s.
- L14: no task waits in a process behind a stuck one.
"""

from __future__ import annotations

from collections import Counter

from quorate.executor.handlers.source import PLAIN
from quorate.executor.scheduling.capacity.demand import QUEUE_TASKS_MAX
from quorate.executor.scheduling.capacity_view import _pool_state
from quorate.executor.scheduling.labels.classifier import OVERRUNS
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.scheduling.pools.instructions import Send
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerState
from quorate.executor.scheduling.pools.sizing import IO_PROCESSES_MAX
from quorate.executor.scheduling.reports import lane_slots
from quorate.executor.values.task import Form, Lane, Task
from tests.lanes.accounting import SentBatch, TaskAccounting, Violation, check_counters
from tests.lanes.world import SILENT_S, World

REPAIR_S = 1.0  # time to notice (50 ms), start a process (120 ms) and wait out a backoff
DISTURBED_S = 2.0  # grace period after a death, a new limit or a delayed start
OVERRAN_S = 1.5  # more than twice the initial cutoff, plus time to notice
LOOK_S = 0.06


class Invariants(TaskAccounting):
    """Checks all invariants for one run."""

    def __init__(self) -> None:
        super().__init__()
        self.pressed_since_s: float | None = None
        self.long_waits_since_s: dict[Form, float] = {}

    # Before a batch starts.

    def starts(self, world: World, send: Send, sent: SentBatch) -> None:
        runner, first = world.runners[send.runner], send.tasks[0]
        pool = world.scheduler.pools[PLAIN, runner.form]
        before = self.in_flight[send.runner]
        if sent.is_long:
            count = self.long(world, runner.form)
            self.check(
                world, count < pool.long_slots, "L2", f"{count} long ones run in {runner.form} and one more starts"
            )
            self.check(world, pool.long_slots <= max(1, pool.slots - pool.reserve), "L2", "W - R")
            self.check(world, pool.reserve >= 1, "L2", "there is no reserve")
            self.long_waits_since_s.pop(runner.form, None)
        elif sent.is_unknown:
            self._check_unknown(world, pool, runner.form)
        if len(before) >= runner.slots:
            self.check(
                world,
                all(not each.is_long and not each.is_unknown for each in before) and not sent.is_unknown,
                "L7",
                f"runner {send.runner} is sent work behind work that is not brief",
            )
            self.check(world, len(before) < 2 * runner.slots, "L7", "more than one batch ahead")
        self._check_limits(world, first, sent.lane, runner.form, len(send.tasks))
        self._check_aging(world, send, pool, runner.form)

    def _check_unknown(self, world: World, pool: Pool, form: Form) -> None:
        unknown = sum(sent.is_unknown and not sent.is_long for sent in self.all(world, form))
        outside = max(0, pool.long_slots - self.long(world, form))
        allowed = outside + max(1, pool.slots // 10)
        self.check(world, unknown < allowed, "L8", f"{unknown} unknown ones run in {form}, {allowed} may")

    def _check_limits(self, world: World, task: Task, lane: Lane, form: Form, count: int) -> None:
        limits = world.limits
        self.check(world, task.handler not in limits.paused_handlers, "L7", f"{task.handler} is paused")
        self.check(world, lane not in limits.paused_lanes, "L7", f"{lane} is paused")
        bounds = [world.handlers[task.handler].max_running]
        if limits.handlers is not None:
            bounds.append(limits.handlers.get(task.handler))
        bound = min((each for each in bounds if each is not None), default=None)
        if bound is not None:
            used = self.used(world, task.handler) + (1 if form is Form.PROCESS else count)
            self.check(world, used <= bound, "L7", f"{used} of {task.handler} run, {bound} may")

    def _check_aging(self, world: World, send: Send, pool: Pool, form: Form) -> None:
        first = send.tasks[0]
        for queue in world.scheduler.backlog.queues():
            if (queue.handler, queue.kind, queue.form) == (first.handler, first.kind, form) and queue.queued:
                oldest_s = min(chunks[0].queued_at_s for chunks in queue.levels if chunks)
                youngest_s = self._queued_s(world, send)
                age_s = pool.lanes[queue.lane].age_s
                self.check(
                    world,
                    youngest_s - oldest_s <= 3 * age_s + 0.01,
                    "L5",
                    f"one of {first.handler} that waits since {youngest_s:.3f} overtakes one since {oldest_s:.3f}",
                )

    def _queued_s(self, world: World, send: Send) -> float:
        """Return when the oldest task of this batch was queued."""
        for runner in world.scheduler.pools[PLAIN, world.runners[send.runner].form].runners.values():
            if runner.number == send.runner:
                batch = runner.find(send.first)
                if batch is not None:
                    return batch.queued_at_s
        return world.now

    # After each turn.

    def turned(self, world: World) -> None:
        try:
            for pool in world.scheduler.pools.values():
                check_counters(pool)
                batches = [batch for runner in pool.runners.values() for batch in runner.batches]
                short = [batch for batch in batches if not (batch.is_long or batch.is_unknown or batch.is_lent)]
                load = sum(batch.left * batch.task_load for batch in short)
                assert world.scheduler.backlog.loads.get(pool, 0) == load, "load"
            self._check_cached_views(world)
        except AssertionError as error:
            raise Violation(f"L12 is broken at {world.now:.3f} s: {error}") from error
        queues = [queue for queue in world.scheduler.backlog.queues() if queue.queued]
        for pool in world.scheduler.pools.values():
            self._check_bounds(world, pool)
            mine = [queue for queue in queues if queue.form is pool.form]
            if mine:
                self._check_idle_slots(world, pool, mine)
        if world.plan.slots is not None:
            running = self._running(world)
            self.check(world, running <= world.plan.slots, "L7", f"{running} tasks run, the cap is {world.plan.slots}")
        self._check_queues(world, queues)
        self._check_reserve(world, queues)
        self._check_long_progress(world, queues)
        self._check_memory(world)
        self._check_timeouts(world)
        self._check_labels(world)
        self._check_stuck(world)

    def _check_cached_views(self, world: World) -> None:
        scheduler = world.scheduler
        for pool, state in scheduler.reports.snapshot().pools.items():
            assert pool.busy or state == _pool_state(pool), "cached state of a pool"
        if scheduler.reports._lane_slots is None:
            scheduler.reports.rooms()
        assert scheduler.reports._lane_slots in (None, lane_slots(scheduler.pools)), "cached slots of the lanes"

    def _check_queues(self, world: World, queues: list[HandlerQueue]) -> None:
        count = sum(queue.queued for queue in queues)
        self.check(world, count == len(self.waiting), "L1", f"{count} wait, the book has {len(self.waiting)}")
        for queue in queues:
            lane = world.labels.lane(queue.handler, queue.kind)
            form = world.labels.form(queue.handler, queue.kind, alone=queue.alone)
            where = (queue.lane, queue.form)
            source = world.scheduler.backlog.pool_of(queue).source
            if not any(world.scheduler.pools[source, form].ready()):
                form = queue.form
            self.check(world, where == (lane, form), "L12", f"{queue.handler} waits in {where}, not {lane, form}")

    def _running(self, world: World) -> int:
        """Return how many tasks the runners could be running concurrently."""
        return sum(
            bool(self.in_flight[number])
            if runner.form.is_single
            else sum(len(sent.numbers) for sent in self.in_flight[number])
            for number, runner in world.runners.items()
        )

    def _eligible(self, world: World, queue: HandlerQueue) -> bool:
        """Return whether limits and pauses allow a task of this queue to start."""
        limits = world.limits
        if queue.handler in limits.paused_handlers or queue.lane in limits.paused_lanes:
            return False
        if world.plan.slots is not None and self._running(world) >= world.plan.slots:
            return False
        cap = world.scheduler._cap
        if cap and queue.lane.is_long and sum(self.long(world, form) for form in Form) >= cap.slots - cap.reserve:
            return False
        if limits.lanes is not None and queue.lane in limits.lanes:
            return False  # lane limits are not modeled here
        bounds = [world.handlers[queue.handler].max_running, (limits.handlers or {}).get(queue.handler)]
        used = self.used(world, queue.handler)
        if any(bound is not None and used >= bound for bound in bounds):
            return False
        return queue.form is Form.PROCESS or queue.running < queue.limit

    def _check_idle_slots(self, world: World, pool: Pool, queues: list[HandlerQueue]) -> None:
        busy = sum(min(len(runner.batches), runner.slots) for runner in pool.runners.values())
        idle = [
            runner
            for runner in pool.runners.values()
            if runner.state is RunnerState.READY and len(self.in_flight[runner.number]) < runner.slots
        ]
        if not idle or busy >= pool.slots + pool.spares:
            return
        long = self.long(world, pool.form)
        unknown = sum(sent.is_unknown and not sent.is_long for sent in self.all(world, pool.form))
        for queue in queues:
            if not self._eligible(world, queue):
                continue
            if queue.lane.is_long:
                may = long < pool.long_slots
            elif queue.is_unknown:
                is_alone = not any(
                    (task.handler, task.kind) == (queue.handler, queue.kind)
                    for sent in self.all(world, pool.form)
                    for task in sent.numbers.values()
                )
                probes = unknown - max(0, pool.long_slots - long)
                may = long + unknown < pool.long_slots or (is_alone and probes < max(1, pool.slots // 10))
            else:
                may = True
            self.check(
                world, not may, "L3", f"runner {idle[0].number} idles while {queue.handler} waits in {queue.lane}"
            )

    def _check_reserve(self, world: World, queues: list[HandlerQueue]) -> None:
        """L4: short tasks must not wait for long while long tasks occupy the reserve."""
        pool = world.scheduler.pools[PLAIN, Form.PROCESS]
        waits = any(
            queue.form is Form.PROCESS
            and not queue.lane.is_long
            and not queue.is_unknown
            and self._eligible(world, queue)
            for queue in queues
        )
        truly_long = 0
        for runner in world.runners.values():
            if runner.form is Form.PROCESS:
                for run, since_s in runner.true_runs():
                    sent_long = any(sent.is_long for sent in self.in_flight[runner.number])
                    cutoff_s = world.labels.cutoff_s(world.labels.lane(run.task.handler, run.task.kind).resource)
                    truly_long += sent_long or world.now - since_s > 2 * cutoff_s + LOOK_S
        busy = sum(
            runner.form is Form.PROCESS and bool(self.in_flight[runner.number]) for runner in world.runners.values()
        )
        is_excused = (
            world.now < world.disturbed_s + DISTURBED_S
            or world.memory_share > 0.75
            or truly_long >= pool.slots - pool.reserve + pool.spares_max
        )
        pressed = waits and busy - truly_long < pool.reserve and not is_excused
        if not pressed:
            self.pressed_since_s = None
            return
        if self.pressed_since_s is None:
            self.pressed_since_s = world.now
        since_s = self.pressed_since_s
        self.check(
            world,
            world.now - since_s <= REPAIR_S,
            "L4",
            f"short work waits for {world.now - since_s:.2f} s, {truly_long} long ones run, {busy} processes are busy",
        )

    def _check_labels(self, world: World) -> None:
        """L13: a handler is labeled long before its runs end, once at least `OVERRUNS` of them have overrun."""
        runs = [(one, since_s) for runner in world.runners.values() for one, since_s in runner.true_runs()]
        overran = self.ended_long + Counter(
            (run.task.handler, run.task.kind) for run, since_s in runs if world.now - since_s > OVERRAN_S
        )
        for run, since_s in runs:
            key = run.task.handler, run.task.kind
            has_ended_short = self.ended_short_s.get(key, -1.0) > since_s
            is_declared = world.handlers[run.task.handler].lane is not None
            if world.now - since_s < 5.0 or is_declared or has_ended_short or overran[key] < OVERRUNS:
                continue
            lane = world.labels.lane(*key)
            self.check(world, lane.is_long, "L13", f"{run} runs for 5 s, and its handler is {lane}")

    def _check_stuck(self, world: World) -> None:
        """L14: nothing waits in a process behind a task that is stuck."""
        for runner in world.runners.values():
            if runner.form is Form.PROCESS and runner.inbox and runner.number not in self.killed:
                for run, since_s in runner.true_runs():
                    stuck_s = world.now - since_s
                    self.check(
                        world, stuck_s < 0.15, "L14", f"{len(runner.inbox)} wait behind {run} for {stuck_s:.2f} s"
                    )

    def _check_long_progress(self, world: World, queues: list[HandlerQueue]) -> None:
        for form in Form:
            waits = any(queue.form is form and queue.lane.is_long and self._eligible(world, queue) for queue in queues)
            if not waits or self.long(world, form) > 0 or world.now < world.disturbed_s + DISTURBED_S:
                self.long_waits_since_s.pop(form, None)
                continue
            since_s = self.long_waits_since_s.setdefault(form, world.now)
            waited_s = world.now - since_s
            self.check(world, waited_s < 2.0, "L6", f"no long work of {form} moves for {waited_s:.1f} s")

    def _check_memory(self, world: World) -> None:
        if world.scheduler_is_guarded:
            rooms = world.scheduler.reports.rooms()
            self.check(world, not any(rooms.values()), "L9", f"short of memory, and there is room: {rooms}")
            spares = [pool.spares for pool in world.scheduler.pools.values()]
            self.check(world, not any(spares), "L9", f"short of memory, and there are spares: {spares}")

    def _check_timeouts(self, world: World) -> None:
        for runner in world.runners.values():
            if runner.form.is_single and runner.is_ready and runner.number not in self.killed:
                for run, since_s in runner.true_runs():
                    timeout_s = world.handlers[run.task.handler].timeout_s
                    if timeout_s is not None:
                        over_s = world.now - since_s - timeout_s
                        self.check(world, over_s < 5.2, "L10", f"{run} is {over_s:.1f} s over its time-out")
            if not runner.is_ready and runner.number not in self.killed:
                silent_s = world.now - self.started_s[runner.number]
                self.check(
                    world, silent_s < SILENT_S + 1.0, "L10", f"runner {runner.number} says nothing for {silent_s:.0f} s"
                )

    def _check_bounds(self, world: World, pool: Pool) -> None:
        alive = pool.alive()
        if pool.form is Form.PROCESS:
            most = pool.slots + pool.spares_max + 1
            if world.now < world.tuned_s + 30.0:
                most += world.plan.workers + 7  # after `workers` was lowered, until they are shed
            self.check(world, len(alive) <= most, "L11", f"{len(alive)} processes, {most} may be")
        elif pool.form is Form.IO_PROCESS:
            self.check(world, pool.slots <= IO_PROCESSES_MAX, "L11", f"{pool.slots} processes for io")
            most = IO_PROCESSES_MAX + pool.spares_max
            self.check(world, len(alive) <= most, "L11", f"{len(alive)} processes for io, {most} may be")
        else:
            self.check(world, len(alive) <= world.plan.cores, "L11", f"{len(alive)} runners of {pool.form}")
            self.check(
                world,
                1 <= pool.slots_per_runner <= 256,
                "L11",
                f"{pool.slots_per_runner} places in a runner of {pool.form}",
            )
        self.check(world, 0 <= pool.spares <= pool.spares_max, "L11", f"{pool.spares} spares")
        busy = sum(min(len(runner.batches), runner.slots) for runner in pool.runners.values())
        self.check(world, 1 <= pool.reserve < max(2, pool.slots), "L11", f"reserve {pool.reserve} of {pool.slots}")
        if world.plan.by_room and not world.outcomes.get("died"):
            queued = pool.lanes[Lane.CPU_SHORT].queued
            self.check(world, queued <= 2 * QUEUE_TASKS_MAX, "L11", f"{queued} queued")
        self.check(world, busy >= 0, "L11", "busy")

    def over(self, world: World) -> None:
        self.check(world, not self.waiting, "L1", f"{len(self.waiting)} tasks wait at the end")
        self.check(world, not world.open, "L1", f"{len(world.open)} tasks never ended: {list(world.open)[:5]}")
        pool = world.scheduler.pools[PLAIN, Form.PROCESS]
        alive, wanted = len(pool.alive()), pool.slots + 1
        quick = sum(not runner.is_reniced for runner in pool.alive())
        self.check(world, pool.spares == 0, "L11", f"{pool.spares} spares at the end")
        self.check(world, wanted <= alive <= wanted + 1, "L11", f"{alive} processes at the end, {wanted} needed")
        self.check(world, quick >= pool.reserve + 1, "L11", f"{quick} quick processes, reserve {pool.reserve}")
        self.check(world, len(world.scheduler.reports.reasons()) <= 1_000, "L11", "reasons")

    def stuck(self, world: World) -> None:
        some = [str(task) for task in list(world.open.values())[:3]]
        raise Violation(f"L1 is broken: {len(world.open)} tasks wait for ever, among them {some}")
