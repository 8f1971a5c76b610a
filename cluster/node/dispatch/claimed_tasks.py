"""Keeps the claimed tasks that wait for a permit.

A retry of an exactly-once task first waits for `settle_s` and its check, and has no permit meanwhile. Once the check
allows a run, the task waits here. It keeps its claim, so that the check's answer stays valid.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Collection, Iterable, Iterator

from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin


class ClaimedTasks:
    """The records by queue, oldest first. Each is a `RawRecords` of one task. The tasks in flight bound them."""

    def __init__(self) -> None:
        self._records: dict[QueueId, OrderedDict[tuple[RecordOrigin, int], RawRecords]] = {}
        self._ready: dict[str, dict[QueueId, None]] = {}  # by handler, the queues for which to request permits

    def __bool__(self) -> bool:
        return bool(self._records)

    def __contains__(self, queue: object) -> bool:
        return queue in self._records

    def __iter__(self) -> Iterator[RawRecords]:
        return iter([record for records in self._records.values() for record in records.values()])

    def counts(self) -> Counter[QueueId]:
        return Counter({queue: len(records) for queue, records in self._records.items()})

    def ready(self) -> list[Collection[QueueId]]:
        """Return a live view of each handler's queues that are not set aside."""
        return [queues.keys() for queues in self._ready.values()]

    def first(self, queue: QueueId) -> RawRecords:
        return next(iter(self._records[queue].values()))

    def add(self, record: RawRecords, *, is_first: bool = False) -> None:
        records = self._records.setdefault(record.origin.queue, OrderedDict())
        records[record.origin, record.offsets[0]] = record
        records.move_to_end((record.origin, record.offsets[0]), last=not is_first)
        self.wake(record.origin.queue)

    def wake(self, queue: QueueId) -> None:
        if queue in self._records:
            self._ready.setdefault(queue.handler, {})[queue] = None

    def remove(self, origin: RecordOrigin, offsets: Iterable[int]) -> None:
        if (records := self._records.get(origin.queue)) is not None:
            for offset in offsets:
                records.pop((origin, offset), None)
            if not records:
                del self._records[origin.queue]
                self.set_aside(origin.queue)

    def set_aside(self, queue: QueueId) -> None:
        """Leave a queue out of `ready` until `wake` is called for it."""
        ready = self._ready.get(queue.handler, {})
        ready.pop(queue, None)
        if not ready:
            self._ready.pop(queue.handler, None)
