"""Watches running tasks, and reacts to those that take longer than expected.

A `SlotBatch` holds the tasks that were sent to one slot together. The *cutoff* is the highest run time that counts as
short.

The reactions are:

- A short task that runs for more than twice the cutoff has *overrun*, and is reclassified as long. If it occupies a
  slot that is reserved for short tasks, its pool gets a spare slot.
- A process that has been running a long task for `RENICE_AFTER_S` gets a lower CPU priority.
- If every slot of a runner has been running its task for `STUCK_S`, the tasks that are queued in that runner are
  *recalled*: taken back to run elsewhere.
- If a task has a process to itself and is still running `HARD_AFTER_S` after its timeout, the process is killed.
- A task that has had a process to itself for `WATCH_AFTER_S` shows whether its handler computes or waits.
- A coroutine that blocks its event loop moves its handler to the separate loops, or from there to processes. The
  process is killed only at the task's hard timeout or after `BLOCKED_S_MAX`, because that ends all its other tasks too.

This module only decides: it appends instructions to the list `out`, and the executor carries them out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Instruction, Kill, Recall, Renice
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, RunnerState, SlotBatch
from quorate.executor.values.task import Form, Label, Status

OVERRUN_FACTOR = 2.0  # a task has overrun after this multiple of the cutoff
RENICE_AFTER_S = 1.0  # renicing cannot be undone, so it is not worth it for a shorter task
STUCK_S = 0.04  # twenty times the target run time of a batch; tasks queued behind it are recalled
HARD_AFTER_S = 5.0  # grace period between a task's timeout, which its handler can delay or catch, and the kill
WATCH_AFTER_S = 1.0
BLOCKED_S_MAX = 60.0


class OverrunWatch:
    """Inspects the running tasks of runners. `inspect_running` returns the labels that changed as a result."""

    def __init__(
        self, labels: Labels, handlers: Mapping[str, Handler], log: DecisionLog, out: list[Instruction]
    ) -> None:
        self._labels = labels
        self._handlers = handlers
        self._log = log
        self._out = out

    def inspect_running(
        self, pool: Pool, runner: RunnerLoad, running: Sequence[tuple[int, float]], now: float
    ) -> list[Label]:
        """Inspect the running tasks of one runner, and return the labels that changed.

        `running` has a `(number, start time)` pair for each task. The number identifies the task in its runner.
        """
        changes: list[Label] = []
        stuck: set[int] = set()
        for number, started_s in running:
            batch = runner.find(number)
            if batch is None:
                continue
            running_s = now - started_s
            cutoff_s = self._labels.cutoff_s(batch.lane.resource)
            if not batch.is_long and running_s > OVERRUN_FACTOR * cutoff_s:
                changes += self._overran(pool, runner, batch, running_s, now)
            if batch.is_long and not runner.is_reniced and running_s > RENICE_AFTER_S and pool.form.is_single:
                runner.is_reniced = True
                self._out.append(Renice(runner=runner.number))
            if running_s > STUCK_S:
                stuck.add(number)
            if pool.form.is_single:  # the task has the process to itself
                self._enforce_hard_timeout(runner, batch, number, running_s)
        # A `DOOMED` runner is already being killed.
        if stuck and len(stuck) >= runner.slots and runner.state is not RunnerState.DOOMED:
            self._recall(runner, stuck)
        return changes

    def inspect_heartbeat(self, pool: Pool, runner: RunnerLoad, stuck: int, now: float) -> list[Label]:
        """Return the labels that a heartbeat changes. `stuck` is the task that blocks the event loop, or 0."""
        if stuck:
            return self._blocks_loop(pool, runner, stuck, now)
        runner.blocked_since_s = None
        if not runner.form.is_single or not runner.batches or runner.busy_cores is None:
            return []
        batch = runner.batches[0]
        if batch.is_lent or now - batch.started_at_s < WATCH_AFTER_S:
            return []
        return self._labels.watched(batch.queue.handler, batch.queue.kind, runner.busy_cores, now)

    def recall_moved(self, pool: Pool, runner: RunnerLoad, backlog: SchedulerBacklog) -> None:
        """Recall the tasks of handlers that have moved out of this event loop. It gives back the unstarted ones."""
        numbers: list[int] = []
        for batch in runner.batches:
            target = backlog.pool_of(batch.queue)
            if target is not pool and target.source is pool.source and not batch.is_recalled:
                batch.is_recalled = True
                numbers += batch.open_numbers()
        if numbers and runner.state is not RunnerState.DOOMED:
            self._out.append(Recall(runner=runner.number, numbers=numbers))

    def _blocks_loop(self, pool: Pool, runner: RunnerLoad, number: int, now: float) -> list[Label]:
        """React to a blocked event loop. `number` matches no task if the runner cannot tell which one blocks it."""
        batch = runner.find(number)
        if runner.blocked_since_s is None:
            runner.blocked_since_s = now
        if batch is not None:
            self._enforce_hard_timeout(runner, batch, number, now - batch.sent_s)
        if now - runner.blocked_since_s > BLOCKED_S_MAX and runner.state is not RunnerState.DOOMED:
            runner.state = RunnerState.DOOMED
            why = (
                f"the handler blocked its event loop for more than {BLOCKED_S_MAX:g} s; await the blocking call, or "
                "declare the handler without async"
            )
            culprit, status = (None, Status.DIED) if batch is None else (number, Status.TIMED_OUT)
            self._out.append(Kill(runner=runner.number, number=culprit, status=status, why=why))
        if batch is None:
            return []
        return self._labels.blocked_loop(batch.queue.handler, batch.queue.kind, now, is_separate=pool.is_separate)

    def _overran(self, pool: Pool, runner: RunnerLoad, batch: SlotBatch, running_s: float, now: float) -> list[Label]:
        """Reclassify a running batch as long, and return the labels that changed as a result."""
        queue = batch.queue
        pool.mark_long(batch)
        runner.mark_slow(batch)
        # For fair scheduling, charge the handler for the time beyond its estimate.
        pool.lanes[batch.lane].charge(queue.handler, running_s - batch.estimate_s)
        batch.estimate_s = running_s
        if pool.form is Form.PROCESS or pool.spares:  # hundreds of coroutines would push all else out of the log
            self._log.note(
                now,
                f"handler {queue.handler}",
                "treat a running task as long",
                f"the task has run for {running_s * 1000:.0f} ms in runner {runner.number}; long tasks running: "
                f"{pool.running_long}, spare slots: {pool.spares}",
            )
        return self._labels.overran(queue.handler, queue.kind, running_s, now)

    def _enforce_hard_timeout(self, runner: RunnerLoad, batch: SlotBatch, number: int, running_s: float) -> None:
        """Kill the runner if its task is still running `HARD_AFTER_S` after its timeout."""
        declared = self._handlers.get(batch.queue.handler)
        timeout_s = None if declared is None else declared.timeout_s
        if timeout_s is None or runner.state is RunnerState.DOOMED:
            return
        if running_s > timeout_s + HARD_AFTER_S:
            runner.state = RunnerState.DOOMED
            why = (
                f"handler {batch.queue.handler!r} ran for {running_s:.1f} s and did not stop within {HARD_AFTER_S:g} "
                f"s after its timeout of {timeout_s:g} s; its process was killed"
            )
            self._out.append(Kill(runner=runner.number, number=number, status=Status.TIMED_OUT, why=why))

    def _recall(self, runner: RunnerLoad, stuck: set[int]) -> None:
        """Recall the queued tasks of a runner whose slots are all occupied by slow tasks."""
        numbers: list[int] = []
        for batch in runner.batches:
            if any(number in stuck for number in batch.open_numbers()):
                runner.mark_slow(batch)
            if not batch.is_recalled:
                behind = [number for number in batch.open_numbers() if number not in stuck]
                if behind:
                    batch.is_recalled = True
                    numbers += behind
        if numbers:
            self._out.append(Recall(runner=runner.number, numbers=numbers))
