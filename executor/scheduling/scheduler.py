"""The scheduler: decides which task runs where, and which workers are started or stopped.

It does no I/O. The executor's main loop reports events to it, with methods that are mostly named after the event
(`ready`, `ended`, `gone`). The loop then calls `instructions`, and carries out the result.

A task passes through the scheduler in four steps:

1. `offer` puts it in a queue of its handler. The queue is in one of its pool's four lanes.
2. When a runner has a free slot, `instructions` assigns it a *batch* of one or more tasks from a queue.
3. `ended` removes the task when it has finished. If it never started, `returned` requeues it instead.
4. `feedback.measured` records the run's cost. That may change the queue's `Label`, which determines its lane.

`Scheduler` routes each event to its parts, which append to one shared list of instructions:

- `SchedulerBacklog` holds the queued tasks and enforces the limits.
- `Sender` chooses the next batch for each free slot.
- `SlotCap` counts the running tasks of all pools, if the executor has a cap on them.
- `OverrunWatch` looks for running tasks that take too long.
- `ProgramWatch` limits the handlers whose tasks start expensive programs.
- `PoolUpkeep` decides how many runners and slots each pool has, and starts or resizes runners to match.

Callers also use these parts directly:

- `feedback` learns from finished runs, and adjusts labels and limits.
- `runners` looks up the tasks that are in runners.
- `tally` counts the runs of each handler.
- `reports` has the free capacity of the lanes, and statistics.
- `view` describes the free capacity to callers that keep their own backlog.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.capacity.program_costs import ProgramsUse
from quorate.executor.scheduling.capacity_view import CapacityView
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.feedback import Feedback
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.overrun_watch import OverrunWatch
from quorate.executor.scheduling.pools.instructions import Instruction
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.scheduling.pools.upkeep import PoolUpkeep
from quorate.executor.scheduling.program_watch import ProgramWatch
from quorate.executor.scheduling.reports import SchedulerReports
from quorate.executor.scheduling.run_tally import RunTally
from quorate.executor.scheduling.runner_table import RunnerTable
from quorate.executor.scheduling.sender import Sender
from quorate.executor.scheduling.slot_cap import SlotCap
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Form, Limits, Task

# How often the priorities of queued tasks are updated for their age. A task gains at most one level per second.
REFRESH_S = 0.25
SIZING_S = 0.5  # the interval at which pools are resized
# The cost of a new process and its imports. For fair scheduling, it counts as run time of the handler that crashed.
DEATH_COST_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulerSettings:
    """The options of an executor that affect scheduling.

    Attributes:
        workers: Number of long tasks that may run concurrently in processes.
        cores: Number of CPU cores.
        slots: Maximum number of tasks that run concurrently in all pools together, or `None`.
        limits: The operator's limits and pauses, until `tune` replaces them.
        uses_admission: Whether the caller offers only as many tasks as can start (admission control).
        gather_gap_s: See `HandlerQueue`.
    """

    workers: int
    cores: int
    slots: int | None = None
    limits: Limits = field(default_factory=Limits)
    uses_admission: bool = False
    gather_gap_s: float = math.inf


class Scheduler:
    """Schedules the tasks of one executor.

    In all methods, `runner` is a runner's ID, and `record` is the scheduler's record of that runner's state and tasks.
    `number` is the temporary ID that a task has while it is in a runner.

    Args:
        handlers: The executor's live mapping of declarations.
        source: The first source, whose runners start before any task arrives. Use `add` for others.
    """

    def __init__(
        self, labels: Labels, handlers: Mapping[str, Handler], settings: SchedulerSettings, source: Source = PLAIN
    ) -> None:
        self.labels = labels
        self._log = DecisionLog()
        self._instructions: list[Instruction] = []
        self._upkeep = PoolUpkeep(labels, handlers, self._log, self._instructions, settings.workers, settings.cores)
        self._upkeep.add(source, is_warm=True)
        self.pools = self._upkeep.pools
        self.backlog = SchedulerBacklog(labels, handlers, self.pools, settings.limits)
        self.backlog.gather_gap_s = settings.gather_gap_s
        self.tally = RunTally()
        self._sender = Sender(labels, self.backlog, self.tally, self._instructions)
        self._sender.uses_admission = settings.uses_admission
        self._overrun_watch = OverrunWatch(labels, handlers, self._log, self._instructions)
        self._program_watch = ProgramWatch(self.backlog, self._upkeep.pressure, self._log, cores=settings.cores)
        self.runners = RunnerTable()
        self.waiting_tasks: dict[tuple[int, int], int] = {}  # by runner and number, the `seq` of those in `set_waiting`
        self._cap = None if settings.slots is None else SlotCap(settings.slots, self.runners, self.waiting_tasks)
        self.view = CapacityView(labels, handlers, self.backlog, self._upkeep.replacements, self._cap)
        self.feedback = Feedback(labels, self.backlog, self._upkeep, self.view, self.tally, self._log)
        self.feedback.uses_admission = settings.uses_admission
        self.reports = SchedulerReports(labels, self.backlog, self._upkeep.pressure, self.view, self._log)
        self._is_stopping = False
        self._deferred_error: Exception | None = None  # caught in `ended` or `returned`, raised by `instructions`
        self._refreshed_s = -1.0  # when `tick` last did the work that is due every `REFRESH_S`
        self._sized_s = -1.0  # likewise for `SIZING_S`
        self.tune(settings.limits, 0.0)

    # Runners. Events about a runner that is gone are ignored.

    def add(self, source: Source) -> None:
        """Add a source, which has one runner until it gets tasks.

        A new version of an existing source starts at the size of the old version instead.
        """
        self._upkeep.add(source, is_warm=False)
        self.backlog.needs_staffing = True

    def reassign_queues(self, now: float, unproven: Collection[str] | None = None) -> None:
        """Move each queue to its current pool, after handlers have changed their source or been removed.

        `unproven` lists the handlers whose new version may still be rolled back. Only a few of their tasks run at a
        time.
        """
        if unproven is not None:
            self.backlog.unproven = set(unproven)
        self._upkeep.update_own_pools(now)
        self._upkeep.activate_needed_pools()
        self.backlog.needs_staffing = True
        self.view.revision += 1
        self.backlog.read_declared_limits(now)
        self.backlog.relabel_all(now)

    def proven(self, handler: str, now: float) -> None:
        """Record that a handler has left `unproven`, so that its tasks may run at full concurrency."""
        self.backlog.unproven.discard(handler)
        self.backlog.relabel(handler, "", now)
        self.view.revision += 1

    def drop(self, source: Source, now: float) -> None:
        """Drain the runners of a source that no longer provides any handler."""
        self._upkeep.drop(source, now)
        self.backlog.needs_staffing = True

    def arrived(self, source: Source, slots: int, now: float) -> int:
        """Add a ready remote runner and return its ID. Call `gone` when it leaves."""
        pool = self.pools[source, Form.THREADS]
        runner = self._upkeep.next_runner()
        record = RunnerLoad(runner, pool.form, slots=slots, started_s=now, state=RunnerState.READY)
        self._upkeep.arrived(pool, record)
        self.runners[runner] = pool, record
        self.backlog.needs_staffing = True
        self.backlog.relabel_all(now)
        return runner

    def resized(self, runner: int, slots: int) -> None:
        """Set a remote runner's number of slots, which is 0 while it is unreachable."""
        if runner in self.runners:
            self._upkeep.resized(*self.runners[runner], slots)
            self.backlog.needs_staffing = True

    def ready(self, runner: int, now: float, *, are_queues_assigned: bool = False) -> None:
        """Record that a runner is ready. The handlers that it declared must already be in `handlers`.

        Set `are_queues_assigned` if `handlers` has not changed since `reassign_queues`, which visits every handler.
        """
        if runner not in self.runners:
            return
        pool, record = self.runners[runner]
        if record.state is RunnerState.STARTING:
            record.state = RunnerState.READY
        pool.has_started = True
        pool.failed_starts, pool.start_at_s = 0, 0.0  # the source has loaded, so reset the restart backoff
        if are_queues_assigned:
            self.backlog.needs_staffing = True
            self.view.revision += 1
            self.backlog.relabel_all(now)  # a queue may have been waiting to move to this pool
        else:
            self.reassign_queues(now)

    def gone(self, runner: int, now: float, *, early: bool, why: str = "") -> int:
        """Remove an exited runner, after its tasks have been reported. `early` means that it never ran a task.

        Return how many consecutive attempts to start a runner of its pool have failed.
        """
        if runner not in self.runners:
            return 0
        pool, record = self.runners[runner]
        for batch in list(record.batches):  # normally empty; requeue anything that the caller did not report
            self.returned(runner, batch.open_numbers(), now)
        del self.runners[runner]
        last = record.last_ended
        if last is not None and record.state is RunnerState.READY:  # an unexpected exit; blame the last handler
            pool.lanes[last.lane].charge(last.queue.handler, DEATH_COST_S)
        self._upkeep.gone(pool, record, now, early=early, why=why)
        self.backlog.needs_staffing = True
        return pool.failed_starts

    def heartbeat(
        self,
        runner: int,
        rss_bytes: int,
        gil_wait_s: float,
        now: float,
        *,
        stuck: int = 0,
        busy_cores: float | None = None,
        programs: Mapping[int, ProgramsUse] | None = None,
    ) -> None:
        """Handle a heartbeat, which arrives twice per second, or rarely from an idle runner.

        `stuck` identifies the task that blocks the runner's event loop, and is 0 if no task does.
        `busy_cores` is how many cores the runner and its programs have needed since the last heartbeat.
        `programs` is what the programs of its tasks use, by `Task.seq`.
        """
        if runner not in self.runners:
            return
        pool, record = self.runners[runner]
        record.busy_cores = busy_cores
        self._program_watch.heartbeat(record, programs or {})
        self._upkeep.heartbeat(pool, record, rss_bytes, gil_wait_s, now)
        self.feedback.apply_label_changes(self._overrun_watch.inspect_heartbeat(pool, record, stuck, now), now)
        if pool.form is Form.LOOP:
            self._overrun_watch.recall_moved(pool, record, self.backlog)
        if stuck:
            self.retire(
                runner, "a task blocks its event loop", now, advice="move blocking calls to `asyncio.to_thread`"
            )
        self.backlog.needs_staffing = True

    def needs_memory_reading(self, runner: int) -> bool:
        """Return whether to call `memory_read` now. Ask after a heartbeat and after tasks end, before sending more."""
        return runner in self.runners and self._upkeep.needs_memory_reading(*self.runners[runner])

    def memory_read(self, runner: int, rss_bytes: int, now: float) -> None:
        """Record a runner's resident memory at this moment."""
        _, record = self.runners[runner]
        self._upkeep.memory_read(record, rss_bytes, now)
        self.backlog.needs_staffing = True

    def retire(self, runner: int, why: str, now: float, *, advice: str = "") -> None:
        """Let a runner finish its tasks and exit. If its tasks are the cause, `advice` says how to avoid that."""
        if runner in self.runners:
            _, record = self.runners[runner]
            if advice:
                self._upkeep.replace(record, why, advice, now)
            else:
                self._upkeep.retire(record, why, now)
            self.backlog.needs_staffing = True

    # Tasks.

    def offer(self, tasks: Sequence[Task], now: float) -> None:
        self.backlog.offer(tasks, now)

    def ended(self, runner: int, numbers: Sequence[int], now: float) -> list[Task | None]:
        """Remove finished tasks and return them in the order of `numbers`, with `None` for an unknown number."""
        if runner not in self.runners:
            return [None] * len(numbers)
        pool, record = self.runners[runner]
        # There is one group per batch: the batch, its tasks among `numbers`, and whether the whole batch has now ended.
        groups = record.mark_ended(numbers)
        try:
            for batch, ended_tasks, is_over in groups:
                if batch is not None:
                    count = len(ended_tasks) - ended_tasks.count(None)
                    record.last_ended, pool.last_finished_s = batch, now
                    self._sender.ended(pool, record, batch, count, now, is_over=is_over)
                    self._upkeep.count_finished(record, batch.queue.handler, count, now)
                    if self._cap is not None and not batch.is_long:
                        self._cap.short_ended_s = now
                        if not self._cap.reserve:  # without waiting for `tick`, or a long task would take this slot
                            self._update_cap_reserve(now)
        except Exception as error:
            # An internal error. The caller still needs the tasks to record their outcomes, so raise it later.
            self._deferred_error = error
            for batch, _, is_over in groups:
                if batch is not None and is_over:
                    batch.forget()  # the batch may still be listed in `record`, so mark all its tasks as ended
        if len(groups) == 1:  # avoid copying the list
            _, ended_tasks, _ = groups[0]
            return ended_tasks
        return [task for _, tasks, _ in groups for task in tasks]

    def returned(self, runner: int, numbers: Sequence[int], now: float) -> list[Task]:
        """Requeue tasks that were sent but never started. Return any that an internal error kept out of the queue."""
        if runner not in self.runners:
            return []
        pool, record = self.runners[runner]
        displaced: list[Task] = []
        # Each batch goes to the front of its queue, so the oldest must be put back last.
        for batch, unstarted, is_over in reversed(record.mark_ended(numbers)):
            if batch is not None:
                tasks = [task for task in unstarted if task is not None]
                self.tally.returned(batch.queue.handler, len(tasks))
                try:
                    self._sender.ended(pool, record, batch, len(tasks), now, is_over=is_over)
                    self.backlog.put_back(batch, tasks, now)
                except Exception as error:  # deferred, as in `ended`
                    self._deferred_error = error
                    displaced += tasks
                    if is_over:
                        batch.forget()
        return displaced

    def inspect_running(self, runner: int, running: Sequence[tuple[int, float]], now: float) -> None:
        """Look for overlong tasks among a runner's running ones, given as `(number, start time)` pairs."""
        if runner in self.runners:
            pool, record = self.runners[runner]
            # When tasks turn out to be long, the pool may get extra slots (`spares`) to keep serving short ones.
            spares_before, running_long_before = pool.spares, pool.running_long
            self.feedback.apply_label_changes(self._overrun_watch.inspect_running(pool, record, running, now), now)
            if pool.running_long != running_long_before:
                for batch in record.batches:
                    self.backlog.update_loads(pool, batch)
            if pool.spares != spares_before:
                self.backlog.needs_staffing = True

    def take_all(self) -> list[Task]:
        """Remove and return all queued tasks at shutdown. Afterward, no task is sent and no runner is started."""
        self._is_stopping = True
        self.reports.is_accepting = False
        return self.backlog.take()

    def set_waiting(self, runner: int, number: int, *, waits: bool) -> None:
        """Lend out a task's slot while it waits for other tasks, or reclaim the slot when it continues."""
        if runner in self.runners:
            pool, record = self.runners[runner]
            batch = record.find(number)
            self.waiting_tasks.pop((runner, number), None)
            if waits and batch is not None and (task := batch.tasks[number - batch.first]) is not None:
                self.waiting_tasks[runner, number] = task.seq
            if batch is not None and pool.lend(batch, waits=waits):
                self.backlog.update_loads(pool, batch)
                self.backlog.needs_staffing = True
            elif waits and self._cap is not None:  # the pool lends no more slots, but other pools gain capacity
                self.view.revision += 1

    # Limits, gauges, time.

    def tune(self, limits: Limits, now: float) -> None:
        """Replace the operator's limits and pauses."""
        self._upkeep.tune(limits)
        self.backlog.set_limits(limits, now)
        self.view.revision += 1
        self.backlog.needs_staffing = True

    def update_pressure(self, memory: MemoryUse, cpu_pressure: float, now: float) -> None:
        """Record memory use, and CPU pressure in percent (PSI "some avg10")."""
        self._upkeep.update_pressure(memory, cpu_pressure, now)
        self.backlog.needs_staffing = True

    def tick(self, now: float) -> None:
        """Do the periodic work that is due. This may be called at any frequency."""
        self._upkeep.pressure.record_turn(now, is_busy=not self.is_idle)
        if self.backlog.rates:
            self.backlog.refill_tokens(now)
        if now - self._refreshed_s < REFRESH_S:
            return
        self._refreshed_s = now
        for runner, number in list(self.waiting_tasks):  # a task can be killed during its wait
            if runner not in self.runners or self.runners[runner][1].find(number) is None:
                del self.waiting_tasks[runner, number]
        if self.backlog.outages:
            self.backlog.apply_outages(now)
        self.feedback.apply_label_changes(self.labels.tick(now), now)
        for pool in self.pools.values():
            for lane in pool.lanes.values():
                lane.refresh(now)
        if now - self._sized_s >= SIZING_S:
            self._sized_s = now
            self.backlog.forget_idle(now)
            for queue in self.backlog.queues():
                if queue.running:
                    self.feedback.adapt_limit(queue, now)
            if self._program_watch.tick((record for _, record in self.runners.values()), now):
                self.view.revision += 1
            self.view.update_outside_backlogs()  # counts the tasks that still wait in the caller's own backlog
            self._upkeep.tick(now)
            self._update_cap_reserve(now)
            self.backlog.needs_staffing = True

    def instructions(self, now: float) -> list[Instruction]:
        """Return the instructions to carry out, in order.

        Raises any deferred internal error, after which the scheduler's state is invalid.
        """
        if self._deferred_error is not None:
            raise self._deferred_error
        # A handler that takes many tasks per call waits until a deadline to gather them. Update those deadlines even
        # while stopping, because the main loop does not sleep while one of them is in the past.
        self.backlog.update_gathering(now)
        if not self._is_stopping:
            # `start_s` is when the backoff after a runner's failed start ends.
            if self.backlog.needs_staffing or now >= self._upkeep.start_s:
                self._staff_pools(now)
            if self.backlog.waiting():
                self._fill_pools(now)
        out = self._instructions.copy()
        self._instructions.clear()
        return out

    def _fill_pools(self, now: float) -> None:
        pools = [pool for pool in self.pools.values() if pool.runners and pool.has_queued]
        if self._cap is None:
            for pool in pools:
                self._sender.fill(pool, now)
        else:
            self._sender.fill_capped(pools, self._cap, now)

    def _update_cap_reserve(self, now: float) -> None:
        if self._cap is not None and self._cap.update_reserve(self.pools.values(), now):
            why = "short tasks have run recently" if self._cap.reserve else "no short task has run recently"
            self._log.note(now, "slots", f"reserve {self._cap.reserve} of {self._cap.slots}", why)
            self.view.revision += 1

    def _staff_pools(self, now: float) -> None:
        """Start and resize runners to match the size of each pool, and add the new runners to `runners`."""
        self.backlog.needs_staffing = False
        self._upkeep.staff(now)
        self.reports.pools_changed()
        for pool in self.pools.values():
            for runner, record in pool.runners.items():
                self.runners.setdefault(runner, (pool, record))

    @property
    def is_idle(self) -> bool:
        """Whether no task is queued or in a runner."""
        for pool in self.pools.values():
            if pool.busy:
                return False
        return not self.backlog.waiting()
