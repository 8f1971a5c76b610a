"""Reports the results of each iteration of the executor's main loop to the program that uses the executor.

A report has two steps. First, it publishes the executor's free capacity to the *intake*, the inbox through which other
threads offer tasks. Then it calls the program's callbacks. In this order, a callback that offers more tasks already
sees the capacity that the finished tasks have freed.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.executor.engine.intake import Intake
from quorate.executor.engine.message_dispatch import MessageDispatch
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.scheduling.capacity.snapshot import Snapshot
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.values.run_log import LogPart
from quorate.executor.values.task import Label, Outcome, Progress, Status

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Callbacks:
    """Callbacks that run on the thread of the executor's main loop, and must not block.

    A *seq* is the number by which the caller identifies a task that it has offered.

    Attributes:
        outcomes: Receives the outcomes of tasks.
        done: If set, it receives the seqs of tasks that returned `None` and logged nothing, and `outcomes` does not.
        run_times: Called just before `done`, with `(seq, seconds)` for those tasks that took at least a millisecond.
        labels: Receives changes to how handlers are classified: short or long, and CPU-bound or I/O-bound.
        progress: Receives the progress reports of running handlers.
        capacity: Called when the executor may be able to start more tasks than before.
        log: Receives the new rows of the tasks' logs, before their outcomes.
        costs: Receives `(seq, cost)` for the costs that tasks have corrected, before their outcomes.
    """

    outcomes: Callable[[list[Outcome]], None]
    done: Callable[[list[int]], None] | None
    run_times: Callable[[list[tuple[int, float]]], None] | None
    labels: Callable[[list[Label]], None] | None
    progress: Callable[[list[Progress]], None] | None
    capacity: Callable[[], None] | None = None
    log: Callable[[list[LogPart]], None] | None = None
    costs: Callable[[list[tuple[int, int]]], None] | None = None


def call_back(callback: Callable[[list[Any]], None] | None, values: list[Any]) -> None:
    """Call a callback if there are values, and log any exception, so that the other callbacks still run."""
    if values and callback is not None:
        try:
            callback(values)
        except Exception:
            log.exception(
                "a callback raised an exception, and may not have processed the %d values that it received", len(values)
            )


class Reporter:
    """Publishes the capacity and calls the callbacks. Used only by the thread of the main loop.

    Attributes:
        accepted: Number of tasks that the main loop has taken from the intake since the last report.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        outcomes: OutcomeTracker,
        dispatch: MessageDispatch,
        intake: Intake,
        callbacks: Callbacks,
    ) -> None:
        self._scheduler = scheduler
        self._outcomes = outcomes
        self._dispatch = dispatch
        self._intake = intake
        self._callbacks = callbacks
        self.accepted = 0
        self._snapshot = Snapshot()

    def report(self, *, is_last: bool = False) -> None:
        """Make one report. `is_last` marks the executor's final report, which publishes a capacity of zero."""
        wanted_by_lane = {} if is_last else self._scheduler.reports.rooms()  # how many more tasks each lane wants
        previous_snapshot = self._snapshot
        self._snapshot = Snapshot() if is_last else self._scheduler.reports.snapshot()
        accepted, self.accepted = self.accepted, 0
        # A task that succeeded without a result may be reported by its ID alone, instead of by a full outcome.
        outcomes, done_ids = self._outcomes.take()
        ended = len(outcomes) + len(done_ids)
        self._intake.publish(wanted_by_lane, accepted=accepted, ended=ended, snapshot=self._snapshot)

        progress, self._dispatch.progress = self._dispatch.progress, []
        run_times, self._outcomes.run_times = self._outcomes.run_times, []
        costs, self._dispatch.costs = self._dispatch.costs, []
        logs, callbacks = self._dispatch.logs, self._callbacks
        if logs.open and not logs.open.keys().isdisjoint(done_ids):  # a task with a log gets a full outcome
            run_s = dict(run_times)
            for seq in filter(logs.open.__contains__, done_ids):
                outcomes.append(Outcome(seq, logs.open[seq].key, Status.DONE, wall_s=run_s.pop(seq, 0.0)))
            done_ids, run_times = [seq for seq in done_ids if seq not in logs.open], list(run_s.items())
        call_back(callbacks.log, logs.take(outcomes))
        call_back(callbacks.costs, costs)
        call_back(callbacks.run_times, run_times)
        call_back(callbacks.done, done_ids)
        call_back(callbacks.outcomes, outcomes)
        call_back(callbacks.labels, self._scheduler.feedback.label_changes())  # such as from short to long
        call_back(callbacks.progress, progress)
        if callbacks.capacity is not None and not is_last and self._snapshot.may_have_more_room_than(previous_snapshot):
            try:
                callbacks.capacity()
            except Exception:
                log.exception("the on_capacity callback raised an exception")
