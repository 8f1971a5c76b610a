"""The input queue of the flow thread.

All input for that thread arrives here. Any thread may add an item, and adding never waits. The main producers are:

- The *log scanner*, which reads the Kafka topic of tasks and puts `Scanned` batches here. The flow thread adds them to
  its index.
- The executor. It reports most results as `Outcome` objects. Tasks that simply returned None have no result to report,
  so it passes only their keys to `done`.
- The readers of the Kafka topics for delayed tasks, which offer the tasks that have become due.
"""

from __future__ import annotations

import enum
import queue
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from quorate.cluster.clocks import next_item
from quorate.cluster.values.log.log_events import LogEvent, Scanned
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.executor import Outcome, Status
from quorate.executor.internal_api import RunningTask

ITEMS_MAX = 1000  # per call of `take`
SCANS_MAX = 24  # the log scanner pauses while this many of its batches are in the inbox


class Signal(enum.Enum):
    WAKE = "wake"  # something has changed that the flow thread checks on every pass
    STOP = "stop"  # the node is stopping, so nothing starts any more


class DoneKeys(NamedTuple):
    """The keys of tasks that returned None. `run_s` has the run time by key, for runs of a millisecond or more."""

    keys: list[int]
    run_s: Mapping[int, float]


class CostCorrections(NamedTuple):
    """The real costs that running tasks have reported, with their keys."""

    costs: list[tuple[int, int]]


class Acknowledgments(NamedTuple):
    """The keys of runs that have started on a worker, and must never be repeated."""

    keys: list[int]


class PeerMessage(NamedTuple):
    peer: str
    data: bytes


class PermitsAnswer(NamedTuple):
    """The ledger's answer to the request for permits with this number, or None if the request has failed."""

    number: int
    granted: list[int] | None


class Running(NamedTuple):
    tasks: list[RunningTask]


Item = (
    LogEvent  # from the log scanner, such as `Scanned`
    | PeerMessage  # from another node
    | RawRecords  # delayed tasks that are now due
    | RecordOrigin  # withdraws the due tasks that were offered from this partition: start no more of them
    | list[Outcome]  # from the executor
    | DoneKeys  # from the executor
    | CostCorrections  # from the executor
    | Acknowledgments  # from a worker
    | Running  # from the executor, on request
    | PermitsAnswer
    | Signal
)


class FlowInbox:
    """An unbounded queue. Only the log scanner is throttled: it reads no more from Kafka while `has_room` is false.

    The flow thread sets `is_index_full` while its index uses too much memory, which also pauses the scanner. It
    sets `can_wait` to a function that says whether the successes of these keys can wait for its next turn, and
    `needs_room` to one that says whether a task may be waiting for a slot.
    """

    def __init__(self) -> None:
        self._items: queue.SimpleQueue[Item] = queue.SimpleQueue()
        self._run_s: Mapping[int, float] = {}  # run times for the next call of `done`
        self._scans_put = self._scans_taken = 0  # each is written by one thread
        self._unhurried: deque[Item] = deque()  # the successes that have not woken the flow thread
        self.can_wait: Callable[[Sequence[int]], bool] = lambda keys: False
        self.needs_room: Callable[[], bool] = lambda: True
        self.is_index_full = False

    @property
    def has_unhurried(self) -> bool:
        return bool(self._unhurried)

    def put(self, event: Item) -> None:
        if type(event) is Scanned:
            self._scans_put += 1
        self._items.put(event)

    def has_room(self) -> bool:
        return self._scans_put - self._scans_taken < SCANS_MAX and not self.is_index_full

    def ran(self, run_times: list[tuple[int, float]]) -> None:
        """Keep `(key, seconds)` pairs for the next `done`, which the executor calls next, on the same thread."""
        self._run_s = dict(run_times)

    def done(self, keys: list[int]) -> None:
        """Report the tasks that returned None, with the run times from `ran`."""
        run_s, self._run_s = self._run_s, {}
        (self._unhurried.append if self.can_wait(keys) else self.put)(DoneKeys(keys, run_s))

    def ended(self, outcomes: list[Outcome]) -> None:
        """Report all other outcomes."""
        (self._unhurried.append if self.can_wait(successes_of(outcomes)) else self.put)(outcomes)

    def corrected(self, costs: list[tuple[int, int]]) -> None:
        self.put(CostCorrections(costs))

    def wake(self) -> None:
        self._items.put(Signal.WAKE)

    def take(self, wait_s: float) -> list[Item]:
        """Return what has arrived, after waiting up to `wait_s` for the first item."""
        items: list[Item] = []
        try:
            items.append(next_item(self._items, wait_s))
            while len(items) < ITEMS_MAX:
                items.append(self._items.get_nowait())
        except queue.Empty:
            pass
        self._scans_taken += sum(type(item) is Scanned for item in items)
        if self._unhurried:  # they go last, because an earlier item may concern their runs
            items += [self._unhurried.popleft() for _ in range(len(self._unhurried))]
        return items


class WorkerInbox(FlowInbox):
    """The input for one worker's tasks. The flow thread waits only on the node's inbox, which `wake_thread` wakes."""

    def __init__(self, wake_thread: Callable[[], None]) -> None:
        super().__init__()
        self._wake_thread = wake_thread
        self.has_input = False

    def put(self, event: Item) -> None:
        super().put(event)
        self.wake()

    def wake(self) -> None:
        if not self.has_input:
            self.has_input = True
            self._wake_thread()

    def take(self, wait_s: float = 0.0) -> list[Item]:
        self.has_input = False  # first, so that no later item goes unnoticed
        items = [self._items.get_nowait() for _ in range(self._items.qsize())]
        return items + [self._unhurried.popleft() for _ in range(len(self._unhurried))]


def successes_of(outcomes: Sequence[Outcome]) -> list[int]:
    """Return the keys of the outcomes if all of them are successful runs, and otherwise none."""
    are_successes = all(each.status is Status.DONE and each.checked is None for each in outcomes)
    return [each.key for each in outcomes] if are_successes else []
