"""The methods of `Executor` that pass it encoded tasks, withdraw them, and ask how many more it can take."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from functools import partial

from quorate.executor.engine.intake import CheckRequests, Intake
from quorate.executor.engine.owner_thread import OwnerThread
from quorate.executor.errors import ExecutorStopped
from quorate.executor.scheduling.capacity.admission import Capacity
from quorate.executor.values.task import Lane, Task


class TaskCalls:
    """Base of `Executor`, which sets these attributes."""

    _intake: Intake
    _owner: OwnerThread

    def offer(self, tasks: Sequence[Task]) -> None:
        """Queue tasks to run. Either all of them are accepted or none.

        Each task is reported exactly once, to `on_outcomes` or `on_done`.

        Args:
            tasks: The tasks. Each needs a non-negative `seq` that no unfinished task has.

        Raises:
            ExecutorFull: The executor would hold more than 20,000 tasks.
            ExecutorStopped: The executor is not running.
        """
        self._intake.offer(tasks)

    def check(self, tasks: Sequence[Task]) -> None:
        """Queue calls of the handlers' checks for these tasks, without running the handlers.

        A check is a function that reports whether a task's side effect has already happened. Each answer is reported
        to `on_outcomes` in `Outcome.checked`. If a check fails in any way, its answer is `Answer.UNKNOWN` with the
        reason.

        Args:
            tasks: The tasks to check. Do not check a `seq` while an offered task with that `seq` is unfinished.

        Raises:
            ExecutorFull: The executor would hold more than 20,000 tasks.
            ExecutorStopped: The executor is not running.
        """
        self._intake.offer(CheckRequests(tasks))

    def room(self, lane: Lane) -> int:
        """Return how many more tasks the executor wants in a lane. Use this for backpressure.

        Args:
            lane: The lane.

        Returns:
            The number of tasks that would fill the lane's queue to about half a second of work. It is 0 if the lane is
            paused or the executor is not running.
        """
        return self._intake.room(lane)

    def rooms(self) -> dict[Lane, int]:
        """Return the result of `room` for every lane."""
        return self._intake.rooms()

    def capacity(self) -> Capacity:
        """Return how many more tasks of each handler could start now, or within about 25 ms of work.

        Use this instead of `room` to keep the backlog outside the executor, where other executors can take from it. Ask
        again after each outcome and each call of `on_capacity`, and report the backlog with `expect`. The call does not
        wait for the executor's thread.

        Returns:
            A new object that accounts for every task offered so far. It has no room if the executor is not running.
        """
        return self._intake.capacity(self._owner.scheduler.view.profile)

    @property
    def waiting_tasks(self) -> tuple[int, ...]:
        """The `seq` of each running task that waits for other tasks with a blocking `Client`."""
        return tuple(self._owner.scheduler.waiting_tasks.values())  # the copy is atomic

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None:
        """Report how many tasks wait outside the executor, so that its pools can grow to meet the demand.

        Args:
            waiting: Number of tasks by `(handler, kind)`. It replaces the numbers of the previous call. A kind names a
                subset of a handler's tasks that is measured separately.
        """
        self._owner.scheduler.view.expected = dict(waiting)

    def cancel(self, seq: int, *, kill_after_s: float | None = None) -> bool:
        """Cancel a task.

        A queued task ends as `Status.CANCELLED` immediately. A running task is interrupted with `TaskCancelled`, unless
        its handler has `finishes_when_cancelled=True` and `kill_after_s` is `None`.

        Args:
            seq: The task's `seq`.
            kill_after_s: If set, kill the runner if the task is still running after this many seconds.

        Returns:
            `False` if the executor has no unfinished task with this `seq`.
        """
        return self._intake.call(lambda: self._owner.commands.cancel(seq, kill_after_s))

    def return_queued(
        self, seqs: Collection[int] = (), *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()
    ) -> None:
        """Withdraw queued tasks that match any of the arguments.

        The call returns immediately, and the tasks end as `Status.RETURNED` shortly afterward. Tasks that have already
        been sent to a runner are not affected.

        Args:
            seqs: Withdraw the tasks with these `seq` numbers.
            handlers: Withdraw the tasks of these handlers.
            lanes: Withdraw the tasks in these lanes.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        command = self._owner.commands.return_queued
        self._intake.post(partial(command, frozenset(seqs), tuple(handlers), tuple(lanes)))

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None:
        """Withdraw tasks that have not started, and interrupt those that are running.

        The call returns immediately. Each outcome reports what actually happened: `Status.RETURNED` if the task never
        started, `Status.CANCELLED` if it was interrupted, or its normal outcome if it finished first.

        Args:
            seqs: The tasks' `seq` numbers.
            kill_after_s: Unless `None`, kill the runner of a task that is still running after this many seconds.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        command = self._owner.commands.return_or_interrupt
        self._intake.post(partial(command, frozenset(seqs), kill_after_s))

    def announce_shutdown(self, seqs: Collection[int], *, interrupt: bool) -> None:
        """Set `context.stopping` for running tasks, because the service that they belong to is shutting down.

        `stop` does this itself. The call returns immediately.

        Args:
            seqs: The tasks' `seq` numbers.
            interrupt: Also raise `ShutdownInterrupt` in them. An interrupted task ends as `Status.LOST`, and one that
                has not started as `Status.RETURNED`.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(partial(self._owner.commands.announce_shutdown, frozenset(seqs), interrupt=interrupt))

    def give_back(self, handlers: Collection[str] = (), lanes: Collection[Lane] = ()) -> None:
        """Withdraw queued tasks by handler or lane. This is the 0.1 name of `return_queued`.

        Args:
            handlers: Withdraw the tasks of these handlers.
            lanes: Withdraw the tasks in these lanes.
        """
        self.return_queued(handlers=handlers, lanes=lanes)

    def recall(self, seqs: Sequence[int]) -> None:
        """Withdraw queued tasks by `seq`. This is the 0.1 name of `return_queued`.

        Args:
            seqs: The tasks' `seq` numbers.
        """
        self.return_queued(seqs)

    def take_back(self, seqs: Sequence[int], *, kill_after_s: float | None) -> None:
        """Withdraw or interrupt tasks. This is the 0.1 name of `return_or_interrupt`.

        Args:
            seqs: The tasks' `seq` numbers.
            kill_after_s: Unless `None`, kill the runner of a task that is still running after this many seconds.
        """
        self.return_or_interrupt(seqs, kill_after_s=kill_after_s)

    def hold(self, lease: int, until_s: float) -> None:
        """Set or renew the lease, a time-limited permission to run tasks.

        A task with a nonzero `Task.lease` runs only while that lease is the current one and has not expired. Call this
        method repeatedly to renew it. If the renewals stop, for example because the caller is suspended, tasks that
        have not started end as `Status.RETURNED`, and running tasks end as `Status.LOST` together with their process.
        Tasks without a lease are not affected.

        Args:
            lease: Number of the lease. It replaces any other lease.
            until_s: Expiry time on the `time.monotonic` clock. The executor keeps a safety margin of one second.
        """
        with contextlib.suppress(ExecutorStopped):  # a stopped executor runs nothing that needs a lease
            self._intake.post(partial(self._owner.commands.set_lease, lease, until_s))
