"""The entry point of dispatching: decides which of a node's queued tasks start next.

Kafka returns records in offset order, but a node must choose tasks by handler, priority and tenant. It therefore keeps
an in-memory *index* of the unfinished tasks in its partitions, where tasks that share these properties form a
*queue*. When workers are free, the `Dispatcher` chooses a queue, and `TaskQueues` delivers its first tasks to the code
that runs them. That code later completes each record, so that its offset may be committed, or gives it back to wait
again.

    Kafka -> Index -> Dispatcher -> Deliver -> (the task runs) -> complete -> commit to Kafka

Tasks also arrive from two other sources. Delayed tasks come from a delay topic when they are due. And a node with free
workers can ask another node for some of its waiting tasks, which it receives as a *loan*.

Everything that can keep a queue from starting is a *hold* (`holds/`), which also records why.

Before a record is delivered or lent, `delivery.py` checks it against the ledger and obtains its permit.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import assert_never

from quorate.cluster.node.dispatch.delivery import Delivery
from quorate.cluster.node.dispatch.dependents import Dependents
from quorate.cluster.node.dispatch.dispatcher import DEFERRED, Dispatcher
from quorate.cluster.node.dispatch.holds.all_holds import Holds
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.partition import Partition
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.dispatch.instructions import (
    Copy,
    Discard,
    Hurry,
    Instruction,
    Ledger,
    NodeState,
    Revoke,
    Slots,
    TierResult,
)
from quorate.cluster.node.dispatch.loans import loan_messages as loans
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.dispatch.loans.lender import LOAN_BYTES, LOAN_TASKS_MAX, OFFER_INTERVAL_S, Lender
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords
from quorate.cluster.node.dispatch.rereads import OverflowHead, Rereads, UnreadDependents
from quorate.cluster.node.dispatch.review import Review
from quorate.cluster.node.dispatch.sweep import Sweep
from quorate.cluster.node.dispatch.upkeep import Upkeep
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.log.log_events import Closed, Fetched, Leaving, LogEvent, Opened, Scanned
from quorate.cluster.values.log.queues import OVERFLOW, UNREADABLE, IndexSummary, QueueId
from quorate.cluster.values.log.reasons import Reason
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source

BATCH_BYTES = 4 << 20
UNREADABLE_BATCH = 500


class TaskQueues:
    """Makes the dispatching decisions, without I/O.

    The caller passes in events as they arrive, calls `dispatch` when workers are free, and calls `turn` regularly for
    the periodic work. It carries out the instructions that one call returns before it makes the next call.

    In all methods, `now` is monotonic time in seconds, `wall_ms` is the wall clock, and `slots` is the free capacity of
    this node's workers.

    Args:
        cache_bytes: The size of the index's cache of record contents, or *bodies*. Bodies that do not fit are read from
            Kafka again when they are needed.
        first_loan: The number from which this node numbers its requests for loans. It must differ between processes.

    Attributes:
        summary: The numbers of unfinished tasks, updated periodically. Any thread may read it.
        counters: Event counts by name.
        requeue_successors: Lets the successors of ordered tasks be claimed, given those whose marks are about to be sent.
        open_offsets: Returns the unfinished offsets of a handler and tenant.
    """

    def __init__(self, ledger: Ledger, node: NodeState, *, cache_bytes: int, first_loan: int) -> None:
        self._ledger, self._node = ledger, node
        self._index = Index(cache_bytes)
        self._parked = ParkedRecords(ledger, node)  # the records that are held outside their queue
        self._borrower = Borrower(first_loan)  # the loans from other nodes
        # Takes tasks from the index, and keeps back those that must wait for an earlier task with the same order key.
        self._ordering = Ordering(self._index, ledger, node.orders, node.predecessors)
        self._holds = holds = Holds(self._index, self._borrower, self._ordering, ledger, node)
        self._limiting, self._in_flight, self._may_run = holds.limiting, holds.in_flight, holds.may_run
        self._dispatcher = Dispatcher(self._limiting.has_tasks)
        self._lender = Lender(self._index, ledger, node, holds.shared)  # the loans to other nodes
        # The sweep is a background pass over long-waiting tasks. It removes cancelled and expired ones, and may copy
        # others to the end of their partition so that the committed offset can advance.
        self._sweep = Sweep(self._index, self._parked, self._ordering, ledger, node, self._lender.is_busy)
        # Plans the reads from Kafka by offset: for the cache, the sweep, and loans that arrive without bodies.
        self._rereads = Rereads(self._index, self._sweep)
        # Reports the offsets to commit, hands partitions over, and builds `summary`.
        self._upkeep = Upkeep(self._index, self._parked, self._ordering, self._lender, ledger, node)
        self._delivery = Delivery(
            self._index, self._parked, self._borrower, self._lender, holds, self._sweep, ledger, node
        )
        self._dependents = Dependents(self._index, self._delivery, self._sweep, ledger, node)
        self.requeue_successors, self.watched = self._ordering.requeue_successors, self._dependents.watched
        self._out = self._delivery.out
        self._review = Review(self._review_queues)
        self.summary = IndexSummary()
        self.counters = self._sweep.counters
        self.open_offsets = self._index.open_offsets
        self._rules = node.rules  # the operators' pauses, purges, renames and limits
        self._session = ledger.session
        self._now, self._wall_ms, self._is_connected = 0.0, 0, False
        self._is_woken = False  # whether the dispatcher has queues that it has not tried yet

    def waiting(self) -> Counter[tuple[str, str]]:
        """Return how many tasks wait here or could be borrowed, by handler and kind."""
        waiting = self._index.waiting + self._borrower.offered()
        waiting.update(self._limiting.claimed.counts())
        return self._limiting.startable(waiting, self._holds.tally.held)

    @property
    def waits_for_limits(self) -> bool:
        """Whether a change in the permits table may let a task start. Any thread may read this."""
        return bool(self._limiting.waiters)

    @property
    def is_handing_over(self) -> bool:
        """Whether a partition is being passed on gracefully to another node."""
        return bool(self._upkeep.leaving)

    def reasons(self, queue: QueueId, wall_ms: int) -> list[Reason]:
        """Return why this node would not start a task of the queue now. The task may be in any node's partition."""
        return self._holds.explain(queue, wall_ms)

    def has_news(self) -> bool:
        """Return whether a change in the ledger may let a successor or a dependent start. Any thread may call this."""
        return self._ordering.has_news() or self._dependents.has_news()

    def has_candidates(self) -> bool:
        """Return whether `dispatch` may find anything to do."""
        # Each `woken` is an ordered set (a dict) of queues that may have become able to run. `_wake` empties them.
        woken = self._index.woken or self._borrower.woken or self._is_woken
        return bool(self._dispatcher or woken or self._limiting.waiters or self._limiting.claimed)

    def wait_s(self, now: float, longest_s: float, may_dispatch: bool) -> float:
        """Return how long the caller may sleep before it calls `turn` again, if no event arrives."""
        if self._review.is_under_way or (may_dispatch and (self._index.woken or self._is_woken)):
            return 0.0
        if self._upkeep.leaving or self._lender.is_settling:
            return OFFER_INTERVAL_S
        polls = self._parked.next_poll_s, self._dependents.next_poll_s, self._lender.next_offer_s
        due_times = *polls, *self._holds.poll_times()
        return min([longest_s, *(max(0.0, due - now) for due in due_times if due is not None)])

    def handle_log_event(
        self, event: LogEvent, now: float, wall_ms: int, *, is_connected: bool = True
    ) -> list[Instruction]:
        """Handle an event from Kafka. `is_connected` says whether the local replica of the ledger is current.

        When an assignment is about to end (`Leaving`) or has ended (`Closed`), `Revoke` tells the caller not to start
        the tasks that were delivered from that partition.
        """
        self._now, self._wall_ms = now, wall_ms
        match event:
            case Scanned():
                self._ordering.scanned(event.groups)
                self._index.add(event, now)
                self._dependents.read(event.partition.assignment, event.groups, now, wall_ms)
            case Fetched():
                self._handle_fetched(event, is_connected=is_connected)
            case Opened():
                self._index.open(event, now)
            case Leaving(partition=(_, _, assignment)):
                if (partition := self._index.partitions.get(assignment)) is not None:
                    partition.is_leaving = True
                    self._upkeep.leaving.add(assignment)
                    self._out.append(Revoke((Source.INDEX, assignment)))
            case Closed(partition=(_, _, assignment)):
                self._upkeep.leaving.discard(assignment)
                self._index.close(assignment)
                self._parked.close(assignment)
                self._ordering.close(assignment)
                self._out.append(Revoke((Source.INDEX, assignment)))
            case _:
                assert_never(event)
        return self._take_instructions()

    def receive(self, peer: str, data: bytes, now: float, wall_ms: int, *, may_lend: bool) -> list[Instruction]:
        """Handle another node's message about lending or borrowing tasks."""
        self._now, self._wall_ms = now, wall_ms
        match message := loans.decode_message(data):
            case loans.Offers():
                self._borrower.receive_offers(peer, message, now)
            case loans.Ask() if not self._lender.has_lent(peer, message.number):
                self._lend(peer, message, may_lend=may_lend and not self._node.is_paused(message.queue))
            case loans.Loan() if message.number not in self._borrower.loans():
                self._borrow(peer, message)
            case loans.Settle() | loans.Holding():
                self._lender.receive(peer, message, now)
            case loans.Awaited(keys=keys, handlers=handlers):
                return [*self._take_instructions(), Hurry(keys, handlers)]
        return self._take_instructions()

    def offer_due(self, records: RawRecords, slots: Slots | None) -> list[Instruction]:
        """Start as many due tasks from a delay tier as the free slots allow.

        The others are returned in a `TierResult`, and go to the task topic.
        """
        queue, count = records.origin.queue, 0
        must_wait = queue.ordered or queue.dependent
        must_wait = must_wait or self._limiting.applies_to(queue) or self._holds.filling.applies_to(queue)
        if slots is not None and self._may_run(queue) and not must_wait:
            count = slots.room(queue.handler, queue.kind)
        if records.offsets[count:]:
            self._out.append(TierResult(records.origin, records.offsets[count:], is_finished=False))
        if count:
            self._delivery.start(records.only(range(min(count, len(records.offsets)))), self._now, self._wall_ms)
        return self._take_instructions()

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> list[Instruction]:
        """Record that delivered tasks are finished."""
        self._delivery.leave_flight(origin, offsets)
        self._delivery.settle(origin, offsets, is_finished=True)
        if origin.queue.ordered:
            self._ordering.poll_soon()  # the next task in the order may be able to start now
        return self._take_instructions()

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int]) -> list[Instruction]:
        """Record that delivered tasks are to be dispatched again."""
        self._delivery.leave_flight(origin, offsets)
        self.counters["parked_again"] += len(offsets)
        self._delivery.settle(origin, offsets, is_finished=False)
        return self._take_instructions()

    def await_permits(self, records: Iterable[RawRecords]) -> None:
        """Get permits for claimed tasks, each in a `RawRecords` of its own. `Permit` or `Withdraw` answers."""
        for record in records:
            self._limiting.claimed.add(record)
            self._is_woken = True

    def permits_answered(self, number: int, granted: Sequence[int] | None, now: float) -> list[Instruction]:
        """Handle the answer to a `RequestPermits`, or None if it has failed."""
        self._now = now
        for take, count in self._limiting.account.answered(number, granted, now):
            self._delivery.start_granted(take, count, now, may_run=self._may_run(take.records.origin.queue))
        return self._take_instructions()

    def needs_copy(self, copy: Copy, position: int) -> bool:
        """Return whether to write this record of `copy`. It is given up once the original is finished or not owned."""
        assignment, offset = copy.origin.assignment, copy.offsets[position]
        partition = self._index.partitions.get(assignment)
        if not (is_needed := partition is not None and offset in partition.open):
            self._sweep.end_copies(assignment, [offset])
        return is_needed

    def copied(self, copy: Copy, positions: Sequence[int]) -> None:
        """Forget the originals of copied records. `positions` says which records of `copy` Kafka has replicated."""
        offsets = {copy.offsets[at] for at in positions}
        self._sweep.end_copies(copy.origin.assignment, offsets)
        self._index.remove(copy.origin, list(offsets))
        self._ordering.remove(copy.origin, offsets)
        keys = keys_or_zeros([copy.keys[at] for at in positions])

        def was_copied(parked: tuple[RecordOrigin, int]) -> bool:
            origin, offset = parked
            return origin == copy.origin and offset in offsets

        self._parked.discard(keys, was_copied)

    def ran(self, queue: QueueId, extra_s: float) -> None:
        """Charge a tenant, for fair scheduling, with the time that its task ran longer than the handler's mean."""
        self._dispatcher.correct(queue, extra_s)

    def dispatch(self, slots: Slots, bytes_max: int, now: float, wall_ms: int) -> list[Instruction]:
        """Deliver or ask to borrow tasks to fill the free slots, with bodies of about `bytes_max` bytes at most."""
        self._now, self._wall_ms, self._holds.workers.slots = now, wall_ms, slots
        self._in_flight.begin_round(bytes_max)
        self._refresh_rules()
        # Keep slots free for tasks that are on their way: requested loans, loans whose bodies are being read, and
        # requested permits.
        for _, ask, _ in self._borrower.asks.values():
            slots.reserve(ask.queue.handler, ask.queue.kind, ask.tasks)
        for records in (*self._rereads.loans(), *(take.records for take in self._limiting.account.takes())):
            slots.reserve(records.origin.queue.handler, records.origin.queue.kind, len(records.offsets))
        self._holds.turns.serve(slots, self._may_run, self._take_local, wall_ms)
        if self._limiting.waiters:
            self._limiting.serve(partial(self._take_in_turn, slots), now, wall_ms)
        self._wake()
        self._is_woken = False
        if self._limiting.claimed:
            self._limiting.serve_claimed(slots, self._may_run, now, wall_ms)
        self._dispatcher.run(slots, self._holds.may_dispatch, self._take)
        # Records that are not tasks need no slot. They are delivered under the handler name "", to be dead-lettered.
        has_unreadable = (UNREADABLE.handler, UNREADABLE.kind) in self._index.waiting
        if has_unreadable and self._in_flight.tasks[UNREADABLE.handler] < UNREADABLE_BATCH:
            self._take_local(UNREADABLE, UNREADABLE_BATCH)
        return self._take_instructions()

    def turn(self, now: float, wall_ms: int, *, is_connected: bool) -> list[Instruction]:
        """Do the periodic work that is due. `is_connected` says whether the local replica of the ledger is current."""
        self._now, self._wall_ms, out = now, wall_ms, self._out
        # Borrowed tasks must not start once the session in which they were borrowed has ended.
        if self._session != (session := self._ledger.session):
            self._session = session
            out += (Revoke((Source.LOAN, number)) for number in self._borrower.loans())
        self._refresh_rules()
        finished, unblocked = self._parked.poll(self._lender.is_busy, now)
        for origin, offset in finished:
            self._index.complete(origin, [offset])
        for origin, offset in unblocked:
            self._index.give_back(origin, [offset])
            self.counters["parked_freed"] += 1
        out += self._ordering.poll(now)
        self._dependents.poll(now, wall_ms)
        for peer, ask in self._holds.turns.due_asks(now):
            if not self._lender.has_lent(peer, ask.number):
                self._lend(peer, ask, may_lend=is_connected and not self._node.is_paused(ask.queue), may_wait=False)
        self._holds.poll(now, wall_ms)
        for ask in self._borrower.expire(now):
            self._in_flight.count(ask.queue, -ask.tasks)
        self._lender.settle(now)
        self._is_connected = is_connected
        self._review.advance(now)
        self._wake()
        # Offer first. Withholding a tenant's queue takes a place in a line, and makes room for the overflow's tenants.
        offers = self._lender.offer(now, wall_ms, may_lend=is_connected)
        if (request := self._limiting.next_command(now, wall_ms)) is not None:
            out.append(request)
        out += self._upkeep.progress(now)
        out += self._rereads.plan(now, may_sweep=is_connected and self._delivery.has_room)
        out += self._borrower.report(now) + offers
        if not self._dispatcher:
            self._holds.workers.slots = None
        return self._take_instructions()

    def _refresh_rules(self) -> None:
        if self._node.rules is not self._rules:
            self._rules = self._node.rules
            self._review.request()
        if (session := self._ledger.session or 0) != self._limiting.account.session:
            for take in self._limiting.open_session(session):
                self._delivery.start_granted(take, 0, self._now, may_run=False)
            self._out += self._limiting.review_claimed(lambda _: False, self._wall_ms)  # their claims have ended

    def _review_queues(self) -> Iterator[int]:
        """Remove empty queues from the dispatcher, plan the sweeps and update `summary`. See `Review`."""
        self._out += self._limiting.review_claimed(self._may_run, self._wall_ms)
        yield from self._holds.review(self._wall_ms)
        yield from self._dependents.review()
        self._wake()
        self._dispatcher.prune()
        self._lender.prune()
        if self._is_connected:
            yield from self._sweep.plan(self._now, self._wall_ms)
        summary = yield from self._upkeep.summary()
        cached_bytes = summary.cached_bytes + self._dependents.cached_bytes
        self.summary = replace(summary, cached_bytes=cached_bytes, reasons=(yield from self._holds.reasons(summary)))
        self.counters["parked_waiting"] = sum(count.parked for count in summary.counts)

    def _wake(self) -> None:
        """Tell the dispatcher and the lender about the queues that may have become able to run."""
        self._lender.wake(self._index.woken)
        for woken in (self._index.woken, self._borrower.woken):
            for queue in woken:
                if queue.tenant != OVERFLOW:
                    self._dispatcher.wake(queue)
                    self._limiting.claimed.wake(queue)
                    self._is_woken = True
            woken.clear()

    def _take(self, queue: QueueId, count: int) -> int:
        """Start or ask to borrow up to `count` tasks of a queue. Return how many, 0 or `DEFERRED`."""
        waiters = self._limiting.waiters
        was_waiting = (waiter := waiters.of(queue)) is not None and not waiter.is_proxy
        count = self._holds.allow(queue, count, self._now, self._wall_ms)
        taken = count and self._take_or_borrow(queue, count)
        self._holds.filling.took(queue, taken)
        return DEFERRED if not (taken or was_waiting) and waiters.of(queue) else taken

    def _take_in_turn(self, slots: Slots, queue: QueueId) -> bool | None:
        """Take the task for which a limit has become available. See `Limiting.serve`."""
        is_claimed = queue in self._limiting.claimed
        if slots.room(queue.handler, queue.kind) <= 0 or (self._in_flight.blocks(queue) and not is_claimed):
            return None
        if not self._may_run(queue):
            return False
        was_taken = (
            self._limiting.request_claimed(queue, self._now, self._wall_ms) if is_claimed else self._take(queue, 1) > 0
        )
        slots.reserve(queue.handler, queue.kind, int(was_taken))
        return was_taken

    def _take_or_borrow(self, queue: QueueId, count: int) -> int:
        taken = self._take_local(queue, count)
        if taken or self._index.waiting_in(queue):  # local tasks go first, even if their bodies are still being read
            return taken
        if (request := self._borrower.ask(queue, count, self._now)) is not None:
            taken, message = request
            self._in_flight.count(queue, taken)
            self._out.append(message)
        return taken

    def _take_local(self, queue: QueueId, count: int) -> int:
        """Start up to `count` tasks from this node's own partitions, and return how many."""
        # A queue has a twin if only some of its tasks have an expiry time. Take from the twin with the older tasks.
        older_queue = self._index.oldest_variant(queue)
        bytes_max = max(1, min(BATCH_BYTES, self._in_flight.bytes_allowed(queue.handler)))
        records, closing = self._holds.turns.take(older_queue, count, bytes_max, self._now, self._wall_ms)
        if records is None:
            return 0
        self._in_flight.took(queue.handler, sum(map(len, records.values)))
        started = closing + self._delivery.start(records, self._now, self._wall_ms)
        if not started and self._index.waiting_in(queue):
            self._index.woken[queue] = None  # all were finished or held; go on after the other queues have had a turn
        return started

    def _lend(self, peer: str, ask: loans.Ask, *, may_lend: bool, may_wait: bool = True) -> None:
        count = min(ask.tasks, LOAN_TASKS_MAX)
        keys: Sequence[int] = ()
        take = partial(self._ordering.take, is_lending=True)
        records = take(ask.queue, count, LOAN_BYTES, self._now, self._wall_ms) if may_lend else None
        if records is not None:
            records, keys, _ = self._delivery.admit(records, is_lending=True)
            self._delivery.count_suspects(records)
            self.counters["passed_on"] += len(keys)
        if may_wait and not keys and self._holds.turns.postpones(peer, ask, self._now):
            return
        self._out.append(self._lender.lend(peer, ask, records, keys, self._now, may_lend=may_lend))

    def _borrow(self, peer: str, loan: loans.Loan) -> None:
        """Start the tasks of a loan, request their bodies if it has none, or return it if it is no longer wanted."""
        ask, origin = self._borrower.accept(peer, loan)
        stored_s = self._now - loan.waited_ms / 1000
        records = RawRecords(
            origin,
            loan.keys,
            loan.values,
            loan.offsets,
            must_claim=True,
            suspect_below=loan.suspect_below,
            stored_s=stored_s,
        )
        if ask is not None:
            self._in_flight.count(ask.queue, -ask.tasks)
            self._holds.filling.still_owed(ask.queue, min(ask.tasks - len(loan.offsets), loan.remaining))
        if ask is None or not self._may_run(ask.queue):
            self._delivery.settle(origin, loan.offsets, is_finished=False)
        elif loan.values:
            self.counters["borrowed"] += self._delivery.start(records, self._now, self._wall_ms)
        elif loan.offsets:
            self._in_flight.count(ask.queue, len(loan.offsets))
            self._out.append(self._rereads.for_loan(records))
        else:
            self._limiting.found_empty(ask.queue, is_pending=loan.is_pending)

    def _handle_fetched(self, fetched: Fetched, *, is_connected: bool) -> None:
        """Pass records that were read again to whatever asked for them."""
        match purpose := self._rereads.answered(fetched, self._now):
            case Subqueue():  # read to fill the cache of one queue in one partition
                vanished = self._index.fill(purpose, fetched, self._now)
                if vanished is not None:
                    self._out.append(vanished)
            case OverflowHead(overflow, offsets):
                offsets = self._sweep.not_copying(overflow.origin.assignment, offsets)
                self._out += filter(None, [self._index.sort_overflow(overflow, offsets, fetched, self._now)])
            case UnreadDependents(subqueue):
                self._dependents.fetched(subqueue, fetched, self._now, self._wall_ms)
            case Partition() if not is_connected:  # read for a sweep, but the ledger's replica may be outdated
                pass  # the sweep could discard a task that a new owner has claimed; it reads the range again later
            case Partition():  # read for a sweep
                for instruction in self._sweep.visit(purpose.id.assignment, fetched, self._wall_ms):
                    if isinstance(instruction, Discard):
                        self._delivery.discard(*instruction)
                    else:
                        self._out.append(instruction)
            case _:  # read for a loan that arrived without bodies
                self._start_borrowed(purpose.records, fetched)

    def _start_borrowed(self, records: RawRecords, fetched: Fetched) -> None:
        """Start the tasks of a loan whose bodies were read from Kafka, and give back those that were not found."""
        # Match the key too, because an offset may hold another record after a broker failover.
        groups = (group for group in fetched.groups if group.queue == records.origin.queue)
        found = {
            (offset, key): value
            for group in groups
            for offset, key, value in zip(group.offsets, group.keys, group.values, strict=True)
        }
        values = [found.get(row, b"") for row in zip(records.offsets, records.keys, strict=True)]
        missing = [offset for offset, value in zip(records.offsets, values, strict=True) if not value]
        self._in_flight.count(records.origin.queue, -len(values))
        self._delivery.settle(records.origin, missing, is_finished=False)
        if positions := [at for at, value in enumerate(values) if value]:
            fetched_records = records._replace(values=values).only(positions)
            self.counters["borrowed"] += self._delivery.start(fetched_records, self._now, self._wall_ms)

    def _take_instructions(self) -> list[Instruction]:
        while reused := self._limiting.account.reused:
            take = reused.pop(0)
            self._delivery.start_granted(take, len(take.costs), self._now, may_run=True)
        out = self._out.copy()
        self._out.clear()
        return out
