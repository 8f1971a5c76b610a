"""Stops a node's tasks that are being cancelled, and decides when the node may acknowledge a cancellation.

Queued tasks are withdrawn, and running tasks are interrupted. The node acknowledges a change once each of its keys is
no longer in flight here or is known to keep running: a task that has not stopped within `STOP_WAIT_S` is reported as
started. A key stays in flight until its mark is committed, so no other node marks a task as cancelled that has just
succeeded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.engine.tables.cancels import KEYS_MAX, CancelRequest, CancelsState

STOP_WAIT_S = 0.5  # the longest wait for a task to stop; a handler that does not catch the interrupt needs milliseconds

# Returns the given keys that are in flight on this node, each with whether it is running or queued in the executor.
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
    """A cancelled task in flight. It counts as started if it is still in flight at `until`."""

    request: CancelRequest
    until: float
    has_started: bool = False
    is_reported: bool = False


class CancelledTasks:
    """The cancelled tasks of one node, bounded by its tasks in flight. Not thread-safe."""

    def __init__(self) -> None:
        self._number = 0
        self._keys: dict[int, _CancelledTask] = {}
        self._started: dict[int, None] = {}  # not reported yet

    def __contains__(self, key: int) -> bool:
        """Return whether the task was in flight when it was cancelled, and still is."""
        return key in self._keys

    @property
    def is_open(self) -> bool:
        """Whether cancelled tasks are in flight. If so, call `ended` and `update` without waiting for the next change."""
        return bool(self._keys)

    def ended(self, key: int) -> None:
        """Record the end of a run, which shows that the task had started."""
        if (task := self._keys.get(key)) is not None:
            task.has_started = True

    def update(self, state: CancelsState, in_flight: InFlightLookup, now: float) -> Interrupts:
        """Apply the current state of the cancels table, and return the runs to interrupt."""
        interrupts = Interrupts([], [])
        if state.number != self._number:
            self._number = state.number
            for key, is_in_executor in in_flight(state.unwanted).items():
                self._withdraw(key, is_in_executor, state.unwanted[key], interrupts, now)
        if self._keys:
            self._settle(in_flight(self._keys), now)
        return interrupts

    def report(self) -> CancelReport:
        """Return the report that may be proposed now. It stays the same until the state changes."""
        open_numbers = [task.request.number for task in self._keys.values() if not task.is_reported]
        number = min(open_numbers) - 1 if open_numbers else self._number
        if len(self._started) > KEYS_MAX:  # acknowledge nothing until all started keys are reported
            return CancelReport(0, tuple(self._started)[:KEYS_MAX])
        return CancelReport(number, tuple(self._started))

    def reported(self, report: CancelReport) -> None:
        """Record that the ledger has committed the report."""
        for key in report.started:
            self._started.pop(key, None)

    def renewed(self) -> None:
        """Report the started tasks again, because the node has a new session."""
        self._started.update((key, None) for key, task in self._keys.items() if task.is_reported)

    def _withdraw(
        self, key: int, is_in_executor: bool, request: CancelRequest, interrupts: Interrupts, now: float
    ) -> None:
        before = self._keys.get(key)
        if before is not None and (before.request.is_forced or not request.is_forced):
            return
        has_started = before is not None and before.has_started
        self._keys[key] = _CancelledTask(request=request, until=now + STOP_WAIT_S, has_started=has_started)
        if is_in_executor:
            (interrupts.kill if request.is_forced else interrupts.interrupt).append(key)

    def _settle(self, in_flight: Mapping[int, bool], now: float) -> None:
        for key, task in list(self._keys.items()):
            if key not in in_flight:
                del self._keys[key]
            elif now >= task.until:
                task.has_started = True
            else:
                continue
            if not task.is_reported:
                task.is_reported = True
                if task.has_started:
                    self._started[key] = None
