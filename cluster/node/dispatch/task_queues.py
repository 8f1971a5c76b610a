"""The entry point of dispatching: passes each event to the part that handles it, and returns the instructions.

The events come from Kafka, from other nodes, from the delay tiers, and from the code that runs the tasks. The package's
docstring follows a task through the parts, and `instructions.py` lists what the caller must carry out.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import groupby
from operator import itemgetter
from typing import assert_never

from quorate.cluster.node.dispatch.dispatch_parts import DispatchParts
from quorate.cluster.node.dispatch.feed import Feed, WorkerFeed
from quorate.cluster.node.dispatch.index.partition import Partition
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.dispatch.instructions import (
    Hurry,
    Instruction,
    Ledger,
    NodeState,
    Revoke,
    Slots,
    TierResult,
    ToWorker,
)
from quorate.cluster.node.dispatch.loans import loan_messages as loans
from quorate.cluster.node.dispatch.rereads import OverflowHead, UnreadDependents
from quorate.cluster.node.dispatch.review.review import Review
from quorate.cluster.node.dispatch.upkeep import Upkeep
from quorate.cluster.values.log.log_events import (
    Closed,
    Fetched,
    Leaving,
    LogEvent,
    Opened,
    Reopen,
    Scanned,
    ScanNow,
    Written,
)
from quorate.cluster.values.log.queues import IndexSummary, QueueId
from quorate.cluster.values.log.records import RawRecords, Source


class TaskQueues:
    """Makes the dispatching decisions, without I/O.

    The caller passes in events as they arrive, calls `Feed.dispatch` when an executor has free slots, and calls `turn`
    regularly for the periodic work. It carries out the instructions that one call returns before it makes the next call.

    In all methods, `now` is monotonic time in seconds, `wall_ms` is the wall clock, and `slots` is the free capacity of
    the executor.

    Args:
        cache_bytes: The size of the index's cache of record contents, or *bodies*. Bodies that do not fit are read from
            Kafka again when they are needed.
        first_loan: The number from which this node numbers its requests for loans and rereads. It must differ between
            processes.

    Attributes:
        counters: Event counts by name.
        own: The feed of the node's own executor.
        collect_woken: See `DispatchParts.spread_woken`.
        wait_s: See `Upkeep.wait_s`.
        requeue_successors: See `Ordering.requeue_successors`.
        watched: See `Dependents.watched`.
        open_offsets: See `Index.open_offsets`.
        needs_copy: See `Copies.needs_copy`.
        copied: See `Copies.copied`.
    """

    def __init__(self, ledger: Ledger, node: NodeState, *, cache_bytes: int, first_loan: int) -> None:
        parts = DispatchParts(ledger, node, cache_bytes=cache_bytes, first_loan=first_loan)
        self._parts = parts
        self._review = Review(parts)
        self._upkeep = Upkeep(parts, self._review)
        self.counters = parts.counters
        self.own = parts.own
        self.collect_woken = parts.spread_woken
        self.wait_s = self._upkeep.wait_s
        self.requeue_successors = parts.ordering.requeue_successors
        self.watched = parts.dependents.watched
        self.open_offsets = parts.index.open_offsets
        self.needs_copy = parts.copies.needs_copy
        self.copied = parts.copies.copied

    @property
    def summary(self) -> IndexSummary:
        """The numbers of unfinished tasks, updated periodically. Any thread may read this."""
        return self._review.summary

    def new_feed(self, ledger: Ledger, worker: NodeState) -> WorkerFeed:
        """Return a feed for a worker, to pass to `add`. Any thread may call this."""
        return WorkerFeed(self._parts, ledger, worker)

    def add(self, feed: WorkerFeed) -> None:
        parts = self._parts
        parts.workers.append(feed)
        parts.shortlist.maintain(True)
        parts.shortlist.wake(parts.shortlist.queues)
        parts.newly_offered |= dict.fromkeys(parts.offers.queues())

    def remove(self, feed: WorkerFeed, left_s: float) -> None:
        """Take back the records of a worker that left at `left_s`."""
        self._parts.workers.remove(feed)
        feed.close(left_s)

    def news_for_workers(self, now: float, wall_ms: int) -> Collection[QueueId]:
        """Return the queues to pass to `WorkerFeed.consider`, because they may have tasks that were not there before."""
        parts = self._parts
        parts.spread_woken()
        parts.shortlist.refresh(now, wall_ms)
        offered, parts.newly_offered = parts.newly_offered, {}
        return [*parts.shortlist.take_news(), *offered]

    @property
    def is_handing_over(self) -> bool:
        """Whether a partition is being passed on gracefully to another node."""
        return self._parts.commits.is_handing_over

    def has_news(self) -> bool:
        """Return whether a change in the ledger may let a successor or a dependent start. Any thread may call this."""
        parts = self._parts
        return parts.ordering.has_news() or parts.dependents.has_news()

    def handle_log_event(
        self, event: LogEvent, now: float, wall_ms: int, *, is_connected: bool = True
    ) -> list[Instruction]:
        """Handle an event from Kafka. `is_connected` says whether the local replica of the ledger is current.

        When an assignment is about to end (`Leaving`) or has ended (`Closed`), `Revoke` tells the caller not to start
        the tasks that were delivered from that partition.
        """
        parts = self._parts
        match event:
            case Scanned():
                self._scanned(event, now, wall_ms)
            case Written():
                self._written(event, now, wall_ms)
            case Fetched(request=request) if request.number not in parts.rereads:  # the bodies of a loan
                if (feed := self._borrower_of(request.number)) is not None:
                    feed.borrower.fetched(event, now, wall_ms)
                    self._pass_on(feed)
            case Fetched():
                if (partition := self._partition(event.request.partition)) is not None:
                    event = partition.early.up_to_first_missing(event)
                self._handle_fetched(event, now, wall_ms, is_connected=is_connected)
            case Opened():
                parts.index.open(event, now)
            case Leaving(partition=(_, _, assignment)):
                if parts.commits.begin_handover(assignment, now):
                    parts.instruct(Revoke((Source.INDEX, assignment)))
                    if parts.index.partitions[assignment].early.awaits_scan:
                        parts.instruct(ScanNow())
            case Closed(partition=(_, _, assignment)):
                parts.commits.close(assignment)
                parts.instruct(Revoke((Source.INDEX, assignment)))
            case _:
                assert_never(event)
        return self.own.take_instructions()

    def receive(self, peer: str, data: bytes, now: float, wall_ms: int, *, may_lend: bool) -> list[Instruction]:
        """Handle another node's message about lending or borrowing tasks."""
        parts = self._parts
        match message := loans.decode_message(data):
            case loans.Offers():
                parts.offers.receive(peer, message, now)
            case loans.Ask():
                parts.lender.answer(peer, message, now, wall_ms, is_connected=may_lend)
            case loans.Loan():
                feed = self._borrower_of(message.number) or self.own  # which returns a loan that no feed wants
                feed.borrower.accept(peer, message, now, wall_ms)
                self._pass_on(feed)
            case loans.Settle() | loans.Holding():
                parts.outgoing.receive(peer, message, now)
            case loans.Awaited(keys=keys, handlers=handlers):
                parts.instruct(Hurry(keys, handlers))
            case loans.Writing():
                parts.instruct(ScanNow())
        return self.own.take_instructions()

    def offer_due(self, records: RawRecords, slots: Slots | None) -> list[Instruction]:
        """Start as many due tasks from a delay tier as the free slots allow.

        The others are returned in a `TierResult`, and go to the task topic.
        """
        parts = self._parts
        queue = records.origin.queue
        count = 0
        if slots is not None and not (queue.ordered or queue.dependent) and self.own.holds.may_skip_the_index(queue):
            count = slots.room(queue.handler, queue.kind)
        if records.offsets[count:]:
            parts.instruct(TierResult(records.origin, records.offsets[count:], is_finished=False))
        if count:
            self.own.delivery.deliver(records.only(range(min(count, len(records.offsets)))))
        return self.own.take_instructions()

    def turn(self, now: float, wall_ms: int, *, is_connected: bool) -> list[Instruction]:
        """Do the periodic work that is due. `is_connected` says whether the local replica of the ledger is current."""
        self._upkeep.turn(now, wall_ms, is_connected=is_connected)
        return self.own.take_instructions()

    def _scanned(self, scanned: Scanned, now: float, wall_ms: int) -> None:
        partition = self._parts.index.partitions.get(scanned.partition.assignment)
        if partition is None or (partition.is_leaving and not partition.early.awaits_scan):
            return
        if partition.is_leaving:  # its index takes no more records, so the scan only verifies
            scanned = scanned._replace(position=min(scanned.position, partition.position))
        if (new := partition.early.verify(scanned)) is None:
            partition.is_leaving = True
            self._parts.instruct(Reopen(partition.id))
        elif new.position > partition.position:
            self._add(new, now, wall_ms)

    def _written(self, written: Written, now: float, wall_ms: int) -> None:
        for number, group in groupby(written.rows, itemgetter(0)):
            rows, partition = list(group), self._partition(number)
            if partition is None or partition.is_leaving:
                continue
            if (new := partition.early.accept(rows, wall_ms)) is not None:
                self._parts.counters["indexed_early"] += new.position - partition.position
                self._add(new, now, wall_ms)
            if rows[-1][1] >= partition.position:
                self._parts.instruct(ScanNow())

    def _add(self, records: Scanned, now: float, wall_ms: int) -> None:
        parts = self._parts
        parts.ordering.scanned(records.groups)
        parts.index.add(records, now)
        parts.dependents.read(records.partition.assignment, records.groups, now, wall_ms)

    def _partition(self, number: int) -> Partition | None:
        return next((each for each in self._parts.index.partitions.values() if each.id.number == number), None)

    def _borrower_of(self, number: int) -> Feed | None:
        return next((feed for feed in (self.own, *self._parts.workers) if number in feed.incoming), None)

    def _pass_on(self, feed: Feed) -> None:
        if feed is not self.own:
            self.own.instruct(ToWorker(feed, feed.take_instructions()))

    def _handle_fetched(self, fetched: Fetched, now: float, wall_ms: int, *, is_connected: bool) -> None:
        """Pass records that were read again to whatever asked for them."""
        parts = self._parts
        match purpose := parts.rereads.answered(fetched, now):
            case Subqueue():  # read to fill the cache of one queue in one partition
                vanished = parts.index.fill(purpose, fetched, now)
                if vanished is not None:
                    parts.instruct(vanished)
            case OverflowHead(overflow, offsets):
                offsets = offsets - parts.copies.in_progress(overflow.origin.assignment)
                if (vanished := parts.index.sort_overflow(overflow, offsets, fetched, now)) is not None:
                    parts.instruct(vanished)
            case UnreadDependents(subqueue):
                parts.dependents.fetched(subqueue, fetched, now, wall_ms)
            case Partition() if not is_connected:  # read for a sweep, but the ledger's replica may be outdated
                pass  # the sweep could discard a task that a new owner has claimed; it reads the range again later
            case Partition():  # read for a sweep
                parts.sweep.visit(purpose.id.assignment, fetched, wall_ms)
