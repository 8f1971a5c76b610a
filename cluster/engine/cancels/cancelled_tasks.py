"""Stops a node's tasks that are being cancelled, and decides when the node may acknowledge a cancellation.

A cancellation starts as a numbered *change* to a table in the *ledger*, the state that Raft replicates. The change adds
*keys* (task IDs) to the table's `unwanted`. The ledger records these tasks as cancelled only after every node has
acknowledged the change. That way, a task that has just succeeded on this node is never recorded as cancelled.

A task is *in flight* from when it is handed to this node until the ledger has its outcome. When such a task becomes
unwanted, the node asks its *executor*, which runs the workers, to dequeue the task or to interrupt it.

The node acknowledges a change once each of its tasks is no longer in flight, or has had `STOP_WAIT_S` to stop. The
acknowledgment also lists the tasks that had already started. A task that did not stop in time counts as started.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.engine.tables.cancels import KEYS_MAX, CancelRequest, CancelsState

STOP_WAIT_S = 0.5  # the longest wait for a task to stop; a handler that does not catch the interrupt needs milliseconds

# Returns the given keys that are in flight on this node, each with True if the executor has it (running or queued).
InFlightLookup = Callable[[Iterable[int]], Mapping[int, bool]]


class Interrupts(NamedTuple):
    """Keys that the executor must interrupt immediately. Those in `kill` are killed if they ignore the interrupt."""

    interrupt: list[int]
    kill: list[int]


class CancelReport(NamedTuple):
    """Acknowledges all changes up to `number`. `started` are the keys that had started when they were cancelled."""

    number: int
    started: tuple[int, ...]


@dataclass(slots=True, kw_only=True)
class _CancelledTask:
    """A cancelled task in flight. It counts as started if it is still in flight at the time `stop_deadline`.

    `is_decided` means that `has_started` is final, so the task no longer holds back the acknowledgment.
    """

    request: CancelRequest
    stop_deadline: float
    has_started: bool = False
    is_decided: bool = False


class CancelledTasks:
    """The cancelled tasks of one node, bounded by its tasks in flight. Not thread-safe."""

    def __init__(self) -> None:
        self._number = 0  # the newest change that `update` has seen
        self._tasks: dict[int, _CancelledTask] = {}
        self._started_to_report: dict[int, None] = {}  # an ordered set of keys

    def __contains__(self, key: int) -> bool:
        """Return whether the task was in flight when it was cancelled, and still is."""
        return key in self._tasks

    @property
    def is_open(self) -> bool:
        """Whether cancelled tasks are in flight. If so, call `ended` and `update` without waiting for the next change."""
        return bool(self._tasks)

    def ended(self, key: int) -> None:
        """Record the end of a run, which shows that the task had started."""
        if (task := self._tasks.get(key)) is not None:
            task.has_started = True

    def update(self, state: CancelsState, in_flight: InFlightLookup, now: float) -> Interrupts:
        """Apply the current state of the cancels table, and return the runs to interrupt."""
        interrupts = Interrupts([], [])
        if state.number != self._number:
            self._number = state.number
            for key, is_in_executor in in_flight(state.unwanted).items():
                self._track(key, is_in_executor, state.unwanted[key], interrupts, now)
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
        """Report the started tasks again, because the node has registered in the ledger under a new ID."""
        self._started_to_report.update((key, None) for key, task in self._tasks.items() if task.is_decided)

    def _track(
        self, key: int, is_in_executor: bool, request: CancelRequest, interrupts: Interrupts, now: float
    ) -> None:
        """Start tracking a cancelled task, and add it to `interrupts` if the executor has it."""
        before = self._tasks.get(key)
        # A repeated request matters only if it newly asks to kill the task.
        if before is not None and (before.request.is_forced or not request.is_forced):
            return
        has_started = before is not None and before.has_started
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
                continue
            if not task.is_decided:
                task.is_decided = True
                if task.has_started:
                    self._started_to_report[key] = None
