"""Keeps tasks that must run one at a time from being dispatched before their predecessors have finished.

Tasks that are submitted with the same `order_key` must run in sequence, but the node's in-memory queues (`Index`) know
nothing of that sequence. The sequence is stored in the ledger as a list of task IDs called an *order*. Only the
*head* of an order, its first unfinished task, may start. In the code, `key` is always a task ID, never an `order_key`.

Suppose that an order is [7, 8, 9]:

1. `Ordering.take` takes the three tasks' records from their queue. It returns 7 to be dispatched. 8 and 9 wait here,
   where they delay no other order.
2. When the ledger records 7 as finished (`Ledger.executed`), `poll` puts 8 back at the front of its queue. The tasks
   cannot overlap, even if the node that runs 7 was suspended, because 7 is marked only after every run has stopped.

If 7 has run on this node, `requeue_successors` puts 8 back as soon as the mark is about to be sent. The claim of 8 then shares
the mark's ledger entry, and 8 is passed to the executor only once 7 is executed. Until then it cannot be lent.

A submit adds its key to the order, writes the record to Kafka, and then *confirms* the key. Until then, the key is
stored negated, as in [7, 8, -9], and its task may not start. `order_confirmation.py` takes over if the submit fails.

A debounced task has several records, and joins its order only when the ledger has chosen one (`ordering/bursts.py`).
`take` starts to close its burst if the order is empty, but for no more tasks than the caller could start. The record
waits here for the ledger's decision, and is then the first that `take` returns. If the order is not empty, the record
waits here until it is, and then returns to its queue with its burst still open. Superseded records are dropped.

About once a second, `poll` also reviews all waiting records. It drops those that were superseded, and those whose tasks
were cancelled or have run elsewhere.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import cache
from itertools import compress
from typing import NamedTuple

from quorate.cluster.node.counters import add_count
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState, Propose
from quorate.cluster.node.dispatch.order_confirmation import OrderConfirmation
from quorate.cluster.node.ordering.burst_closing import BurstClosing
from quorate.cluster.node.ordering.key_list import KeyList
from quorate.cluster.node.ordering.task_order import Pair
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope, encode_key, keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin

LOOKAHEAD = 500  # records to take at a time while none of them may start
POLL_S = 0.05  # the poll interval, unless a change in the ledger calls for an earlier poll
NEWS_HEADS_MAX = 64  # with more heads, every change in the ledger counts as news
# Each order with waiting records lengthens the poll interval, and more so if every poll must look up its head again.
POLL_S_PER_ORDER = 2e-6
POLL_S_PER_REFRESHED_ORDER = 5e-5
REVIEW_S, REVIEW_S_PER_RECORD = 1.0, 2e-5  # the review interval, and what each waiting record adds to it
# The values of waiting records may use this fraction of the index's cache budget. Further values are dropped, and read
# from Kafka again when they are requeued.
CACHE_SHARE = 1 / 8


class _BlockedRecord(NamedTuple):
    """A record that may not start yet. `order` is the ID of its order. `value` is empty if it is not cached."""

    order: int
    key: int
    value: bytes
    submitted_ms: int
    revision: int  # 0 unless the task is debounced
    is_open: bool  # whether its burst was open when it was taken


class Ordering:
    """The records that wait to become the heads of their orders.

    To `index`, these records look like dispatched ones: unfinished, but not in a queue. Their number is bounded by the
    size limit of `table`, the part of the ledger that stores the orders. A record's `origin` is its queue and
    partition. Every `now` is a time on the monotonic clock.

    Attributes:
        cached_bytes: The total size of the waiting records' values.
    """

    def __init__(self, index: Index, closing: BurstClosing, ledger: Ledger, node: NodeState) -> None:
        self._index = index
        self._closing = closing
        self._ledger = ledger
        self._table = table = node.orders
        self._predecessors = node.predecessors
        self._passed: set[int] = set()  # the keys in `predecessors` that have not been taken yet
        # The waiting records, by origin and then by offset, roughly oldest first.
        self._records: dict[RecordOrigin, dict[int, _BlockedRecord]] = {}
        self._locations: dict[int, list[tuple[RecordOrigin, int]]] = {}  # by key, each record's origin and offset
        self._counts_by_order: Counter[int] = Counter()  # the number of waiting records of each order
        # An order with waiting records is watched in one of two ways. Usually, each poll only checks whether its head
        # has finished. This maps such an order to the key of its head.
        self._heads: dict[int, int] = {}
        # If the order has no confirmed head, or the head's own record waits here, each poll looks up the head again.
        self._orders_to_refresh: set[int] = set()
        self._disruptions = table.disruptions
        self._confirmation = OrderConfirmation(ledger, table)
        self.scanned = self._confirmation.scanned
        self._closed: dict[QueueId, Counter[RecordOrigin]] = {}  # how many records were put back once they were closed
        # By handler, an ordered set of the queues that could not close another burst.
        self._stalled: dict[str, dict[QueueId, None]] = {}
        self.is_superseded = table.bursts.is_superseded
        self._has_news = False  # whether an order may have advanced since the last poll
        self._earliest_poll_s = 0.0
        self._next_review_s = 0.0
        self.cached_bytes = 0

    def __len__(self) -> int:
        return len(self._locations)

    @property
    def next_poll_s(self) -> float | None:
        return self._earliest_poll_s + (0.0 if self._has_news else POLL_S) if self._locations else None

    def waiting_in(self, origin: RecordOrigin) -> tuple[int, int]:
        """Return how many records of one queue and partition wait here, and when the oldest was submitted."""
        records = self._records.get(origin)
        return (len(records), next(iter(records.values())).submitted_ms) if records else (0, 0)

    def is_closing(self, queue: QueueId) -> bool:
        """Return whether the ledger is closing a burst of this queue."""
        return queue in self._closing.by_queue

    def closed(self) -> list[tuple[QueueId, int]]:
        """Return the queues whose next tasks have had their bursts closed, with the number for each partition."""
        return [(queue, tasks) for queue, origins in self._closed.items() for tasks in origins.values()]

    def take(
        self,
        queue: QueueId,
        count: int,
        bytes_max: int,
        now: float,
        wall_ms: int,
        *,
        closable: int | None = None,
        is_lending: bool = False,
    ) -> RawRecords | None:
        """Take tasks like `Index.take`, but only the heads of their orders. The result may be empty.

        A burst that this starts to close counts toward `count`. `closable` limits their number, by default to `count`
        minus those of the queue that are being closed already. If that stops the call, the result is None, and the
        queue is woken when a closing has ended.
        """
        if not queue.ordered:
            return self._index.take(queue, count, bytes_max, now, wall_ms)
        closing_max = len(self._closing) + (count - self._closing.by_queue[queue] if closable is None else closable)
        if (records := self._take_closed(queue, count, bytes_max, now, wall_ms)) is not None:
            return self._keep_non_heads(records, count, closing_max, now, is_lending)
        closing = len(self._closing)
        for size in (count, LOOKAHEAD):  # if all of the first batch must wait, look further ahead
            if (batch := self._index.take(queue, size, bytes_max, now, wall_ms)) is None:
                break
            records = self._keep_non_heads(batch, count, closing_max, now, is_lending)
            if records is None or records.offsets or len(self._closing) > closing:
                break
        return records

    def _take_closed(self, queue: QueueId, count: int, bytes_max: int, now: float, wall_ms: int) -> RawRecords | None:
        """Take records whose bursts were closed. The index alone could prefer the open ones of another partition."""
        if (origins := self._closed.get(queue)) is None:
            return None
        origin, tasks = next(iter(origins.items()))
        records = self._index.take(queue, min(count, tasks), bytes_max, now, wall_ms, origin)
        add_count(origins, origin, -(tasks if records is None else len(records.offsets)))
        if not origins:
            del self._closed[queue]
        return records

    def remove(self, origin: RecordOrigin, offsets: Iterable[int]) -> dict[int, _BlockedRecord]:
        """Forget those of these records that wait here, and return them by offset. The index is not told."""
        records = self._records.get(origin, {})
        removed = {offset: records.pop(offset) for offset in offsets if offset in records}
        if not records:
            self._records.pop(origin, None)
        for offset, (order, key, value, _, _, is_open) in removed.items():
            if is_open:
                self._closing.remove(order, key)
                self._end_closing(key)
            self.cached_bytes -= len(value)
            self._locations[key].remove((origin, offset))
            if not self._locations[key]:
                del self._locations[key]
            self._counts_by_order[order] -= 1
            if not self._counts_by_order[order]:
                del self._counts_by_order[order]
                self._heads.pop(order, None)
                self._orders_to_refresh.discard(order)
        return removed

    def close(self, assignment: int) -> None:
        """Forget the records of an assignment that has ended."""
        for origin in [origin for origin in self._records if origin.assignment == assignment]:
            self.remove(origin, list(self._records[origin]))

    def has_news(self) -> bool:
        """Return whether a change in the ledger calls for a poll that was not due yet. Any thread may call this."""
        if self._has_news or not self._locations:
            return False
        is_unknown = self._orders_to_refresh or len(self._heads) > NEWS_HEADS_MAX
        if has_news := bool(is_unknown or any(self._ledger.executed(list(self._heads.values())))):
            self.poll_soon()
        return has_news

    def poll_soon(self) -> None:
        self._has_news = True

    def requeue_successors(self, finishing: Iterable[Pair], now: float) -> None:
        """Requeue the successors of these tasks, which are given with their orders. Their marks are about to be sent."""
        successors = []
        for order, key in finishing:
            if order in self._counts_by_order and self._head(listed := self._table.keys_of(order)) == key:
                listed.delete(0, (listed.find(key) or 0) + 1)
                if (successor := self._head(listed)) in self._locations:
                    self._predecessors[successor] = key
                    successors.append(successor)
        self._passed.update(successors)
        self._requeue(successors, now)

    def poll(self, now: float) -> list[Propose]:
        """Requeue the new heads, and review the rest, if due. Return commands for the ledger."""
        closes: list[Propose] = []
        if predecessors := self._predecessors:
            for key in list(compress(predecessors, self._ledger.executed(list(predecessors.values())))):
                del predecessors[key]
                self._passed.discard(key)
        if (due_s := self.next_poll_s) is not None and now >= due_s:
            self._requeue_heads(now)
            closes += map(Propose, self._closing.commands(now))
            if now >= self._next_review_s:
                self._drop_finished(now)
        for queue in [queue for queue in self._closed if not self._index.waiting_in(queue)]:
            del self._closed[queue]
        return closes + self._confirmation.poll(now)

    def _requeue_heads(self, now: float) -> None:
        self._has_news = False
        if self._disruptions != (disruptions := self._table.disruptions):
            self._disruptions = disruptions
            self._orders_to_refresh.update(self._heads)  # a head that was lost with its topic never finishes
        # Find the new heads of the orders whose head has finished, and put their records back in their queues.
        advanced = compress(self._heads, self._ledger.executed(list(self._heads.values())))
        heads = [self._refresh_head(order) for order in {*advanced, *self._orders_to_refresh}]
        for key in filter(self._closing.__contains__, heads):
            for origin, _ in self._locations[key]:
                self._closed.setdefault(origin.queue, Counter())[origin] += 1
        self._end_failed_closings()
        self._requeue([*heads, *self._closing.not_closing(self._orders_to_refresh)], now)
        refreshed_s = POLL_S_PER_REFRESHED_ORDER * len(self._orders_to_refresh)
        self._earliest_poll_s = now + POLL_S_PER_ORDER * len(self._heads) + refreshed_s

    def _requeue(self, keys: Iterable[int], now: float) -> None:
        for origin, records in self._remove_keys(keys).items():
            uncached_offsets = [offset for offset, record in records.items() if not record.value]
            self._index.give_back(origin, uncached_offsets)  # their values will be read from Kafka again
            cached_rows = sorted(
                (offset, encode_key(record.key), record.value) for offset, record in records.items() if record.value
            )
            if cached_rows:
                self._index.restore(origin, RecordGroup(origin.queue, *zip(*cached_rows, strict=True)), now)

    def _end_failed_closings(self) -> None:
        """Give up the closings that the ledger will ignore, because of a newer submit, a cancellation or another task."""
        rows = self._closing.revisions()
        for (order, key, revision), is_executed in zip(
            rows, self._ledger.executed([key for _, key, _ in rows]), strict=True
        ):
            if is_executed or self.is_superseded(key, revision) or self._heads.get(order, key) != key:
                self._end_closing(key)

    def _end_closing(self, key: int) -> None:
        if key in self._closing:
            self._index.wake(self._stalled.pop(self._closing.end(key).handler, ()))

    def _drop_finished(self, now: float) -> None:
        """Drop the records that are superseded, or whose tasks are already finished."""
        self._next_review_s = now + REVIEW_S + REVIEW_S_PER_RECORD * len(self._locations)
        keys = list(self._locations)
        for origin, records in self._remove_keys(compress(keys, self._ledger.executed(keys))).items():
            self._index.complete(origin, list(records))
        for origin, records in list(self._records.items()):
            if superseded := [at for at, one in records.items() if self.is_superseded(one.key, one.revision)]:
                self._index.complete(origin, list(self.remove(origin, superseded)))

    def _keep_non_heads(
        self, records: RawRecords, count: int, closing_max: int, now: float, is_lending: bool
    ) -> RawRecords | None:
        """Keep the records that must wait, and return the rest, including damaged ones for dead-lettering.

        The records beyond `count` are put back, and so are all from the first burst that exceeds `closing_max`.
        """
        origin, keys, closing = records.origin, keys_or_zeros(records.keys), self._closing
        ready_positions, finished_offsets = list[int](), []
        closing_before, unread = len(closing), range(0)
        head_and_keys = cache(self._head_and_keys)
        for at, (key, offset, value) in enumerate(zip(keys, records.offsets, records.values, strict=True)):
            try:
                envelope = decode_envelope(value)
                order = envelope.order if key else 0
            except RecordError:
                order = 0
            if not order:
                ready_positions.append(at)
                continue
            # Read the order first. A key is listed only after its revision was chosen.
            (head, keys_of_order), revision = head_and_keys(order), envelope.revision
            is_open = bool(revision) and not self._table.bursts.is_chosen(key, revision)
            if is_open and (self.is_superseded(key, revision) or self._ledger.executed([key])[0]):
                finished_offsets.append(offset)
                continue
            is_passed = key in self._passed and not is_lending and self._predecessors[key] == head
            self._passed.discard(key)  # if the mark is refused, the task must not be claimed again and again
            if (head == key or is_passed) and not is_open:
                ready_positions.append(at)
                continue
            if is_open and not head:
                is_full = len(closing) >= min(closing_max, closing_before + count - len(ready_positions))
                if is_full and key not in closing:
                    unread = range(at, len(keys))
                    break
                closing.begin(order, key, revision, origin.queue)
            self._add(origin, offset, _BlockedRecord(order, key, value, envelope.submitted_ms, revision, is_open))
            self._start_watching(order, head)
            if is_open:
                closing.add(order, key)
                self.poll_soon()
            elif key not in keys_of_order:  # the key is unconfirmed, or is not listed at all
                self._confirmation.notice((order, key), now)
                self.poll_soon()
        if finished_offsets:
            self._index.complete(origin, finished_offsets)
        count -= len(closing) - closing_before
        if positions := [*ready_positions[count:], *unread]:
            surplus = records.only(positions)
            self._index.restore(origin, RecordGroup(origin.queue, surplus.offsets, surplus.keys, surplus.values), now)
        if unread and not ready_positions and len(closing) == closing_before and count:
            self._stall(origin.queue)
            return None
        return records.only(ready_positions[:count])

    def _stall(self, queue: QueueId) -> None:
        """Let the dispatcher forget a queue until a closing ends. It may have asked for the queue's other variant."""
        self._index.cancel_wake(queue)
        self._stalled.setdefault(queue.handler, {}).update(dict.fromkeys((queue, queue.other_variant())))

    def _add(self, origin: RecordOrigin, offset: int, record: _BlockedRecord) -> None:
        is_over_budget = self.cached_bytes + len(record.value) > CACHE_SHARE * self._index.cache_bytes
        if is_over_budget and record.key not in self._closing:
            record = record._replace(value=b"")
        self._records.setdefault(origin, {})[offset] = record
        self._locations.setdefault(record.key, []).append((origin, offset))
        self._counts_by_order[record.order] += 1
        self.cached_bytes += len(record.value)

    def _remove_keys(self, keys: Iterable[int]) -> dict[RecordOrigin, dict[int, _BlockedRecord]]:
        offsets: dict[RecordOrigin, list[int]] = {}
        for key in keys:
            for origin, offset in self._locations.get(key, ()):
                offsets.setdefault(origin, []).append(offset)
        return {origin: self.remove(origin, chosen) for origin, chosen in offsets.items()}

    def _head_and_keys(self, order: int) -> tuple[int, KeyList]:
        listed = self._table.keys_of(order)
        return self._head(listed), listed

    def _head(self, listed: KeyList) -> int:
        """Return the first unfinished key, or 0 if there is none or it is unconfirmed."""
        first = listed.first_unfinished(self._ledger.executed)
        return max(0, listed[first]) if first < len(listed) else 0  # an unconfirmed key is negative

    def _refresh_head(self, order: int) -> int:
        """Read an order's head from the table again and return it. If there is none, the next poll tries again."""
        head = self._heads[order] = self._head(self._table.keys_of(order))
        if head:
            self._orders_to_refresh.discard(order)
        else:
            del self._heads[order]
            self._orders_to_refresh.add(order)
        return head

    def _start_watching(self, order: int, head: int) -> None:
        """Start to watch an order. One that is already watched is left alone, so that no change of its head is missed."""
        if order in self._heads or order in self._orders_to_refresh:
            return
        if head and head not in self._locations:
            self._heads[order] = head
        else:
            self._orders_to_refresh.add(order)
