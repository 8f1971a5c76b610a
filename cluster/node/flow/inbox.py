"""The flow thread's only input queue. Any thread may add to it, and adding never waits.

The flow thread is the one thread that owns a node's queues and its tasks in flight. The log scanner reads the task
topic and puts `Scanned` batches here, which the flow thread adds to its in-memory *index* of unfinished tasks. The
executor, which runs the tasks, reports their outcomes here.
"""

from __future__ import annotations

import enum
import queue
from collections.abc import Mapping
from typing import NamedTuple

from quorate.cluster.values.log.log_events import LogEvent, Scanned
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.executor import Outcome

ITEMS_MAX = 1000  # per call of `take`
SCANS_MAX = 24  # batches that the flow thread has not indexed yet


class Signal(enum.Enum):
    WAKE = "wake"  # something has changed that the flow thread checks on every pass
    STOP = "stop"  # the node is stopping, so nothing starts any more


class DoneKeys(NamedTuple):
    """Tasks that returned None. `run_s` has the run times of those that took a millisecond or more."""

    keys: list[int]
    run_s: Mapping[int, float]


class PeerMessage(NamedTuple):
    peer: str
    data: bytes


# `RawRecords` are due tasks from a delay tier, and a `RecordOrigin` revokes those of them that came from there.
Item = LogEvent | PeerMessage | RawRecords | RecordOrigin | list[Outcome] | DoneKeys | Signal


class FlowInbox:
    """An unbounded queue. Only the log scanner is throttled: it reads no more from Kafka while `has_room` is false.

    The flow thread sets `is_index_full`.
    """

    def __init__(self) -> None:
        self._items: queue.SimpleQueue[Item] = queue.SimpleQueue()
        self._run_s: Mapping[int, float] = {}  # run times for the next call of `done`
        self._scans_put = self._scans_taken = 0  # each is written by one thread
        self.is_index_full = False

    def put(self, event: Item) -> None:
        if type(event) is Scanned:
            self._scans_put += 1
        self._items.put(event)

    def has_room(self) -> bool:
        return self._scans_put - self._scans_taken < SCANS_MAX and not self.is_index_full

    def ran(self, run_times: list[tuple[int, float]]) -> None:
        """Keep run times by task key. The executor calls this just before `done`, on the same thread."""
        self._run_s = dict(run_times)

    def done(self, keys: list[int]) -> None:
        """Report the tasks that returned None, with the run times from `ran`."""
        run_s, self._run_s = self._run_s, {}
        self._items.put(DoneKeys(keys, run_s))

    def wake(self) -> None:
        self._items.put(Signal.WAKE)

    def take(self, wait_s: float) -> list[Item]:
        """Return what has arrived, after waiting up to `wait_s` for the first item."""
        items: list[Item] = []
        try:
            items.append(self._items.get(timeout=wait_s))
            while len(items) < ITEMS_MAX:
                items.append(self._items.get_nowait())
        except queue.Empty:
            pass
        self._scans_taken += sum(type(item) is Scanned for item in items)
        return items
