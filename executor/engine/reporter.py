"""Reports what happened in each turn of the executor's main loop to the program that uses the executor.

The new capacity is first published through the *intake*, the inbox that other threads use to offer tasks, so that a
callback that offers more tasks already sees it. It has two parts: `rooms`, the number of tasks that each queue still
wants, and a snapshot of the scheduler. A *label* classifies a handler as short or long, and CPU-bound or I/O-bound.
"""

from __future__ import annotations

import logging

from quorate.executor.capacity.snapshot import Snapshot
from quorate.executor.engine.callbacks import Callbacks, call_back
from quorate.executor.engine.intake import Intake
from quorate.executor.engine.message_dispatch import MessageDispatch
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.scheduling.scheduler import Scheduler

log = logging.getLogger(__name__)


class Reporter:
    """Passes on capacity, outcomes, label changes and progress. Used only by the thread of the main loop.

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
        self.accepted = 0
        self._scheduler, self._outcomes, self._dispatch = scheduler, outcomes, dispatch
        self._intake, self._callbacks = intake, callbacks
        self._snapshot = Snapshot()

    def report(self, *, is_last: bool = False) -> None:
        """Publish the state and call the callbacks. After the `is_last` report, the executor has no capacity."""
        rooms = {} if is_last else self._scheduler.rooms()
        earlier = self._snapshot
        self._snapshot = Snapshot() if is_last else self._scheduler.snapshot()
        accepted, self.accepted = self.accepted, 0
        outcomes, done = self._outcomes.take()  # `done` has only the IDs of tasks that succeeded without a result
        self._intake.publish(rooms, accepted=accepted, ended=len(outcomes) + len(done), snapshot=self._snapshot)
        progress, self._dispatch.progress = self._dispatch.progress, []
        run_times, self._outcomes.run_times = self._outcomes.run_times, []
        callbacks = self._callbacks
        if run_times:
            call_back(callbacks.run_times, run_times)
        if done:
            call_back(callbacks.done, done)
        if outcomes:
            call_back(callbacks.outcomes, outcomes)
        if labels := self._scheduler.label_changes():
            call_back(callbacks.labels, labels)
        if progress:
            call_back(callbacks.progress, progress)
        if callbacks.capacity is not None and not is_last and self._snapshot.may_have_more_room_than(earlier):
            try:
                callbacks.capacity()
            except Exception:
                log.exception("the on_capacity callback raised an exception")
