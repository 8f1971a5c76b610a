"""Implements the `Executor` methods that involve several components, such as `stop`, `cancel` and `statistics`.

`Executor` queues each call for the owner thread. A command never blocks: work that cannot be done immediately is
completed in later turns of the main loop.

A task first waits in the scheduler's backlog, and is then sent to a runner, where it may wait again before it starts. A
command can end a task in the backlog immediately, but for a task that was sent it has to ask the runner. A task that is
given back to the caller without having started ends as RETURNED.

Callers identify a task by the `seq` that they chose. Runners know it by the task number that it gets when it is sent.
"""

from __future__ import annotations

import logging
import math
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from quorate.executor.engine.outcome_tracker import WHY_STOPPED, OutcomeTracker
from quorate.executor.handlers.declaration import Handler
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.runners.supervisor import RunnerSupervisor
from quorate.executor.scheduling.lanes.handler_queue import UNLIMITED
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.values.stats import ExecutorStatistics, RunningTask, TaskPlace
from quorate.executor.values.task import Lane, Status, Task

STOPPED = KillReason(why=WHY_STOPPED)
CLEANUP_S_MAX = 5.0  # as after a timeout
STOP_POLL_S = 0.1  # how often a shutdown asks whether to interrupt the tasks
REPORT_EVERY_S = 10.0  # how often a shutdown logs the tasks that it waits for

log = logging.getLogger(__name__)


def cleanup_s(grace_s: float) -> float:
    """Return how long before the end of a grace period the running tasks are interrupted."""
    return min(CLEANUP_S_MAX, grace_s / 3)


def log_wait(grace_s: float, running: Sequence[RunningTask]) -> None:
    """Log the tasks that a shutdown waits for, if there are any. The one that has run longest comes first."""
    if running:
        counts = Counter(task.handler for task in running).most_common()
        names, oldest = ", ".join(f"{count} {handler}" for handler, count in counts), running[0]
        log.info(
            "stop_waits grace_s=%g for=%s oldest_key=%d running_s=%.0f", grace_s, names, oldest.key, oldest.running_s
        )


class OwnerCommands:
    """Implements the commands. `grace_ends_at_s` is `None` until a shutdown starts."""

    def __init__(
        self,
        scheduler: Scheduler,
        outcomes: OutcomeTracker,
        supervisor: RunnerSupervisor,
        handlers: Mapping[str, Handler],
    ) -> None:
        self._scheduler = scheduler
        self._outcomes = outcomes
        self._supervisor = supervisor
        self._handlers = handlers
        self.grace_ends_at_s: float | None = None
        self._grace_s = self._interrupt_at_s = self._report_at_s = math.inf
        self._has_interrupted = False

    def stop(self, grace_s: float) -> None:
        """Start a graceful shutdown. Running tasks may finish within `grace_s`, and all others are returned."""
        if self.grace_ends_at_s is not None:
            return
        now = time.monotonic()
        self._grace_s, self.grace_ends_at_s = grace_s, now + grace_s
        self._interrupt_at_s = self.grace_ends_at_s - cleanup_s(grace_s) if grace_s else math.inf
        self._outcomes.stop()
        self._report_wait(now)
        for runner in self._supervisor.runners.values():
            if not runner.is_ready:
                runner.kill(STOPPED)
                continue
            if unfinished_numbers := self._scheduler.runners.numbers(runner.number):
                runner.recall(unfinished_numbers)  # the runner gives back the tasks that have not started
            runner.announce_shutdown(unfinished_numbers, self.grace_ends_at_s)
            runner.drain(now)  # it exits after finishing the others

    def end_grace(self) -> None:
        """Shorten a shutdown, so that its running tasks are interrupted now and have only the time for cleaning up."""
        if self.grace_ends_at_s is None:
            return
        now = time.monotonic()
        self._interrupt_at_s, self.grace_ends_at_s = now, min(self.grace_ends_at_s, now + CLEANUP_S_MAX)
        for runner in self._supervisor.runners.values():
            runner.announce_shutdown((), self.grace_ends_at_s)
        self.tick(now)

    def _report_wait(self, now: float) -> None:
        self._report_at_s = now + REPORT_EVERY_S
        log_wait(self._grace_s, self.longest(sys.maxsize))

    def tick(self, now: float) -> None:
        """During a shutdown, log the running tasks, and interrupt them when only their time for cleaning up is left."""
        if now >= self._report_at_s:
            self._report_wait(now)
        if now >= self._interrupt_at_s and not self._has_interrupted:
            self._has_interrupted = True
            for runner in self._supervisor.runners.values():
                self._interrupt_for_shutdown(runner, self._scheduler.runners.numbers(runner.number))

    def announce_shutdown(self, seqs: frozenset[int], *, interrupt: bool) -> None:
        """Notify tasks of a shutdown that leaves this executor running, such as that of a remote worker's node."""
        if interrupt:
            self.return_queued(seqs, (), ())
        for runner, numbers in self._by_runner(self._scheduler.runners.find(seqs)):
            runner.announce_shutdown(numbers, math.inf)
            if interrupt:
                runner.recall(numbers)
                self._interrupt_for_shutdown(runner, numbers)

    def _interrupt_for_shutdown(self, runner: Runner, numbers: Sequence[int]) -> None:
        self._outcomes.interrupted_by_shutdown.update(numbers)
        for number in numbers:
            runner.cancel(number, is_shutdown=True)

    def _by_runner(self, sent: Iterable[tuple[int, int]]) -> list[tuple[Runner, list[int]]]:
        """Group `(runner number, task number)` pairs by runner."""
        numbers: dict[int, list[int]] = {}
        for runner_number, task_number in sent:
            numbers.setdefault(runner_number, []).append(task_number)
        return [(self._supervisor.runners[runner_number], each) for runner_number, each in numbers.items()]

    def cancel(self, seq: int, kill_after_s: float | None) -> bool:
        """Cancel a task. Return `False` if the executor does not have it."""
        return self._take_back({seq}, Status.CANCELLED, kill_after_s)

    def return_or_interrupt(self, seqs: frozenset[int], kill_after_s: float | None) -> None:
        """End the tasks as RETURNED if they have not started, and interrupt those that are running."""
        self._take_back(seqs, Status.RETURNED, kill_after_s)

    def _take_back(self, seqs: Collection[int], unstarted_status: Status, kill_after_s: float | None) -> bool:
        """End tasks that have not started with the status `unstarted_status`, and interrupt those that are running.

        With `kill_after_s`, a runner is killed if one of the tasks still runs after that many seconds. Without it,
        tasks whose handler has `finishes_when_cancelled` are not interrupted. Return whether any task was found.
        """
        queued, sent = self._outcomes.take_back(seqs, unstarted_status, time.monotonic(), kill_after_s)
        for runner, task_numbers in self._by_runner(sent):
            runner.recall(task_numbers)
            for task_number in task_numbers:
                may_finish = kill_after_s is None and self._finishes_when_cancelled(task_number)
                if not may_finish:
                    runner.cancel(task_number)
        return bool(queued or sent)

    def _finishes_when_cancelled(self, number: int) -> bool:
        task = self._scheduler.runners.task(number)
        handler = None if task is None else self._handlers.get(task.handler)
        return handler is not None and handler.finishes_when_cancelled

    def return_queued(self, seqs: frozenset[int], handlers: Sequence[str], lanes: Sequence[Lane]) -> None:
        """End as RETURNED the queued tasks that match any of the seqs, handlers or lanes."""
        now = time.monotonic()
        found = self._scheduler.backlog.withdraw(lambda task: task.seq in seqs, now) if seqs else []
        if handlers or lanes:
            found += self._scheduler.backlog.take(handlers, lanes)
        for task in found:
            self._outcomes.end(task, Status.RETURNED)

    def set_lease(self, lease: int, until_s: float) -> None:
        """Set or renew the node's lease, until the time `until_s`.

        A task may require a particular lease. When the lease changes, queued tasks that require a different one end as
        RETURNED.
        """
        if lease != self._supervisor.lease:
            self._outcomes.set_lease(lease, time.monotonic())
        self._supervisor.set_lease(lease, until_s)

    def use(self, handlers: Collection[str]) -> dict[str, tuple[int, int]]:
        """Return the current usage of each of the handlers, as the task counts `(queued, running)`."""
        backlog = self._scheduler.backlog
        queued: Counter[str] = Counter()
        for queue in backlog.queues():
            queued[queue.handler] += queue.queued
        return {
            name: (queued[name], backlog.usage_by_handler[name].running if name in backlog.usage_by_handler else 0)
            for name in handlers
        }

    def longest(self, count: int) -> list[RunningTask]:
        """Return up to `count` running tasks, longest-running first."""
        now, labels = time.monotonic(), self._scheduler.labels
        oldest = sorted(self._running(), key=lambda row: row[1])[:count]
        return [
            RunningTask(
                key=task.key,
                handler=task.handler,
                kind=task.kind,
                lane=labels.lane(task.handler, task.kind),
                running_s=max(0.0, now - started_s),
            )
            for task, started_s in oldest
        ]

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        """Report where an unfinished task is, queued or running, and how close its handler is to its limit."""
        usage = self._scheduler.backlog.usage_by_handler.get(handler)
        running, limit = (0, UNLIMITED) if usage is None else (usage.running, usage.limit)
        lane = self._scheduler.labels.lane(handler, kind)
        place = TaskPlace(handler_running=running, handler_max=0 if limit == UNLIMITED else limit, lane=lane)
        if usage is not None:
            place = replace(place, adaptive_limit=usage.adaptive_limit)
        for runner_number, task_number in self._scheduler.runners.find({seq}):
            runner = self._supervisor.runners[runner_number]
            since_s = dict(runner.running()).get(task_number)
            if since_s is not None:
                return replace(place, running_s=max(0.0, time.monotonic() - since_s), pid=runner.pid)
        return place

    def statistics(self) -> ExecutorStatistics:
        counts, usages = self._outcomes.counts, self._scheduler.backlog.usage_by_handler
        supervised = self._supervisor.runners
        # The scheduler reports each runner's load, and the supervisor knows its process ID.
        runners = tuple(
            replace(report, pid=supervised[report.number].pid)
            for report in self._scheduler.reports.runners()
            if report.number in supervised
        )
        return ExecutorStatistics(
            lanes=self._scheduler.reports.lanes(),
            handlers=self._scheduler.labels.statistics(),
            workers=tuple(runner.pid for runner in runners if runner.pid),
            done=counts[Status.DONE],
            failed=counts[Status.FAILED] + counts[Status.TIMED_OUT] + counts[Status.UNKNOWN_HANDLER],
            died=counts[Status.DIED],
            runners=runners,
            asked=self._outcomes.finished_checks,
            adaptive_limits={name: limit for name, usage in usages.items() if (limit := usage.adaptive_limit)},
            running_s=self._running_s(),
            adjustments=self._scheduler.view.adjustments(),
        )

    def _running(self) -> list[tuple[Task, float]]:
        """Return each running task with its start time."""
        busy = (
            runner for runner in self._supervisor.runners.values() if self._scheduler.runners.has_tasks(runner.number)
        )
        rows = (row for runner in busy for row in runner.running())
        return [
            (task, started_s)
            for number, started_s in rows
            if (task := self._scheduler.runners.task(number)) is not None
        ]

    def _running_s(self) -> dict[str, float]:
        now, totals = time.monotonic(), dict[str, float]()
        for task, started_s in self._running():
            totals[task.handler] = totals.get(task.handler, 0.0) + max(0.0, now - started_s)
        return totals
