"""Stops a node's tasks that are being cancelled, and decides when the node may acknowledge a cancellation.

Cancellations are numbered *changes* to a table in the *ledger*, the state that Raft replicates. The table's `unwanted`
has the pending requests by *key* (task ID). Every node must acknowledge a change before its tasks are *marked* as
cancelled, that is, before the ledger records that outcome.

A task is *in flight* from when it is handed to this node until its mark is committed. So no other node can mark a task
as cancelled that has just succeeded here.

The *executor*, which runs this node's workers, withdraws queued tasks and interrupts running ones. The node
acknowledges a change once each of its keys is either no longer in flight, or has not stopped within `STOP_WAIT_S` and
is reported as started.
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
    """A cancelled task in flight. It counts as started if it is still in flight at the time `until`.

    `is_reported` means that its fate is known, so that it no longer holds back the acknowledgment.
    """

    request: CancelRequest
    until: float
    has_started: bool = False
    is_reported: bool = False


class CancelledTasks:
    """The cancelled tasks of one node, bounded by its tasks in flight. Not thread-safe."""

    def __init__(self) -> None:
        self._number = 0  # the newest change that `update` has seen
        self._keys: dict[int, _CancelledTask] = {}
        self._started: dict[int, None] = {}  # an ordered set of the started keys that the ledger does not have yet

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
        """Return the report to propose to the ledger. It stays the same until the state changes."""
        # Acknowledge only the changes before the oldest one that still has an undecided task.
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
        """Report the started tasks again after the node has registered in the ledger under a new session."""
        self._started.update((key, None) for key, task in self._keys.items() if task.is_reported)

    def _withdraw(
        self, key: int, is_in_executor: bool, request: CancelRequest, interrupts: Interrupts, now: float
    ) -> None:
        """Start tracking a cancelled task, and add it to `interrupts` if the executor has it."""
        before = self._keys.get(key)
        # A repeated request matters only if it newly asks to kill the task.
        if before is not None and (before.request.is_forced or not request.is_forced):
            return
        has_started = before is not None and before.has_started
        self._keys[key] = _CancelledTask(request=request, until=now + STOP_WAIT_S, has_started=has_started)
        if is_in_executor:
            (interrupts.kill if request.is_forced else interrupts.interrupt).append(key)

    def _settle(self, in_flight: Mapping[int, bool], now: float) -> None:
        """Decide the fate of each task that is no longer in flight, or whose time to stop has run out."""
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
