"""Stops a node's tasks that are being cancelled, and decides when the node may acknowledge a cancellation.

A task that has just succeeded on some node must not be recorded as cancelled. A cancellation is therefore first
announced, as a numbered *change* to a table in the ledger. The tasks are recorded as cancelled only after every node
has acknowledged that change.

A node has to act only on the tasks that it has *in flight*: those that it has received and whose outcome is not in the
ledger yet. For example, if change 7 cancels such a task:

1. `update` returns the task's key, and the caller tells the executor to dequeue or interrupt the task.
2. The node waits until the task is no longer in flight, but at most `STOP_WAIT_S`.
3. `report` acknowledges change 7, and says whether the task had already started. A task that did not stop in time
   counts as started.

Another node that has the same task in flight marks it as cancelled without waiting for the acknowledgments. A run that
ended here before this node saw the change then has no trace in the ledger, so the report names that task as started too
(`recent_runs.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.node.cancels.cancels_table import KEYS_MAX, CancelRequest, CancelsState

STOP_WAIT_S = 0.5  # the longest wait for a task to stop; a handler that does not catch the interrupt needs milliseconds

# Returns the given keys that are in flight on this node, each with True if the executor has it (running or queued).
InFlightLookup = Callable[[Iterable[int]], Mapping[int, bool]]


class Interrupts(NamedTuple):
    """The keys of the tasks to interrupt, in two lists. Tasks in `kill` are killed if they ignore the interrupt."""

    interrupt: list[int]
    kill: list[int]


class CancelReport(NamedTuple):
    """Acknowledges all changes up to `number`. `started` are the keys that had started when they were cancelled."""

    number: int
    started: tuple[int, ...]


@dataclass(slots=True, kw_only=True)
class _CancelledTask:
    """A cancelled task in flight.

    Attributes:
        request: The number of the first change that may have cancelled the task, and whether the task may be killed.
        stop_deadline: When the node stops waiting for the task.
        has_started: Whether the task is known or assumed to have started.
        is_decided: Whether `has_started` is final, so that the task no longer delays the acknowledgment.
    """

    request: CancelRequest
    stop_deadline: float
    has_started: bool = False
    is_decided: bool = False


class CancelledTasks:
    """The cancelled tasks of one node, bounded by its tasks in flight. Not thread-safe.

    `has_unrecorded_run` returns whether a task has run on this node, although the ledger may have no trace of that.
    """

    def __init__(self, has_unrecorded_run: Callable[[int], bool] = lambda key: False) -> None:
        self._has_unrecorded_run = has_unrecorded_run
        self._number = 0  # the number of the newest change that `update` has seen
        self._tasks: dict[int, _CancelledTask] = {}
        self._started_to_report: dict[int, None] = {}  # an ordered set of keys

    def __contains__(self, key: int) -> bool:
        """Return whether the task was in flight when it was cancelled, and still is."""
        return key in self._tasks

    @property
    def is_open(self) -> bool:
        """Whether any cancelled task is in flight. While one is, the caller must keep calling `ended` and `update`."""
        return bool(self._tasks)

    def ended(self, key: int) -> None:
        """Record the end of a run, which shows that the task had started."""
        if (task := self._tasks.get(key)) is not None:
            task.has_started = True

    def update(self, state: CancelsState, in_flight: InFlightLookup, now: float) -> Interrupts:
        """Track newly cancelled tasks, check on the earlier ones, and return the tasks to interrupt.

        `state` is the ledger's table, in which `unwanted` maps each key that is being cancelled to its request.
        """
        interrupts = Interrupts([], [])
        if state.number != self._number:
            for key, is_in_executor in in_flight(state.unwanted).items():
                self._track(key, is_in_executor, state.unwanted[key], interrupts, now)
            self._started_to_report.update(
                (key, None)
                for key, request in state.unwanted.items()
                if request.number > self._number and self._has_unrecorded_run(key)
            )
            self._number = state.number
        if self._tasks:
            self._decide(in_flight(self._tasks), now)
        return interrupts

    def report(self) -> CancelReport:
        """Return the report to propose to the ledger. It stays the same until the state changes."""
        # Acknowledge only the changes before the oldest one that still has an undecided task.
        undecided_numbers = [task.request.number for task in self._tasks.values() if not task.is_decided]
        number = min(undecided_numbers) - 1 if undecided_numbers else self._number
        if len(self._started_to_report) > KEYS_MAX:  # acknowledge nothing until all started keys are reported
            return CancelReport(0, tuple(self._started_to_report)[:KEYS_MAX])
        return CancelReport(number, tuple(self._started_to_report))

    def reported(self, report: CancelReport) -> None:
        """Record that the ledger has committed the report."""
        for key in report.started:
            self._started_to_report.pop(key, None)

    def renewed(self) -> None:
        """Report the started tasks again, because the node has opened a new session in the ledger."""
        # A decided task that is still in flight did not stop in time, so it counts as started.
        self._started_to_report.update((key, None) for key, task in self._tasks.items() if task.is_decided)

    def _track(
        self, key: int, is_in_executor: bool, request: CancelRequest, interrupts: Interrupts, now: float
    ) -> None:
        """Start tracking a cancelled task, and add it to `interrupts` if the executor has it."""
        tracked = self._tasks.get(key)
        if tracked is not None:
            is_upgraded_to_kill = not tracked.request.is_forced and request.is_forced
            if not is_upgraded_to_kill:
                return
        # A forced request replaces any earlier one in the table, whose acknowledgment must still wait for the task.
        if tracked is not None and not tracked.is_decided:
            request = request._replace(number=tracked.request.number)
        elif tracked is None and request.is_forced:
            request = request._replace(number=min(request.number, self._number + 1))
        has_started = tracked is not None and tracked.has_started
        self._tasks[key] = _CancelledTask(request=request, stop_deadline=now + STOP_WAIT_S, has_started=has_started)
        if is_in_executor:
            (interrupts.kill if request.is_forced else interrupts.interrupt).append(key)

    def _decide(self, in_flight: Mapping[int, bool], now: float) -> None:
        """Decide whether each task had started, once it is no longer in flight or its time to stop has run out."""
        for key, task in list(self._tasks.items()):
            if key not in in_flight:
                del self._tasks[key]
            elif now >= task.stop_deadline:
                task.has_started = True
            else:
                continue  # it still has time to stop
            if not task.is_decided:
                task.is_decided = True
                if task.has_started or self._has_unrecorded_run(key):
                    self._started_to_report[key] = None
