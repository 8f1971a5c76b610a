"""Feeds one executor with tasks: the node's own, or that of a worker that is connected to the node.

All feeds of a node take their tasks from the same index, and ask other nodes for loans when it has none. Each has its
own holds and its own fair dispatcher, because executors differ in their handlers, limits and slots.

`feed.dispatch` is the path of a task: `rounds.py` takes it from the index, `permitting.py` gets its permit if it needs
one, and `delivery.py` checks it against the ledger and returns it in a `Deliver`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Protocol

from quorate.cluster.node.dispatch.claimed_tasks import ClaimedTasks
from quorate.cluster.node.dispatch.delivery import Delivery
from quorate.cluster.node.dispatch.dispatcher import Dispatcher
from quorate.cluster.node.dispatch.holds.all_holds import Holds
from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.closing_bursts import ClosingBursts
from quorate.cluster.node.dispatch.holds.filling import Filling
from quorate.cluster.node.dispatch.holds.limiting import Limiting
from quorate.cluster.node.dispatch.holds.reason_counts import ReasonCounts
from quorate.cluster.node.dispatch.holds.this_node import InFlight
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Deliver, Instruction, Ledger, NodeState, Slots
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.dispatch.loans.incoming_loans import IncomingLoans
from quorate.cluster.node.dispatch.loans.outgoing_loans import OutgoingLoans
from quorate.cluster.node.dispatch.loans.peer_offers import PeerOffers
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords
from quorate.cluster.node.dispatch.permitting import Permitting
from quorate.cluster.node.dispatch.review.pacing import Pacing
from quorate.cluster.node.dispatch.rounds import Rounds
from quorate.cluster.node.dispatch.shortlist import Shortlist
from quorate.cluster.node.dispatch.sweep.copy_forward import CopyForward
from quorate.cluster.node.ordering.burst_closing import BurstClosing
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Waiting
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source


class Shared(Protocol):
    """The parts that all feeds of a node use. `DispatchParts` builds and describes them."""

    counters: Counter[str]
    numbers: Iterator[int]
    index: Index
    offers: PeerOffers
    parked: ParkedRecords
    closing: BurstClosing
    ordering: Ordering
    shortlist: Shortlist
    outgoing: OutgoingLoans
    copy_forward: CopyForward

    def spread_woken(self) -> None: ...


class Feed:
    """The feed of the node's own executor, which chooses among all queues. Arguments are as in `TaskQueues`.

    `ledger` has the session under which the executor runs its tasks.
    """

    _takes_unreadable = True

    def __init__(self, parts: Shared, ledger: Ledger, node: NodeState) -> None:
        self._parts = parts
        self._ledger = ledger
        self._node = node
        self._session = ledger.session
        self._out: list[Instruction] = []
        self.incoming = IncomingLoans(parts.offers, parts.numbers)
        self.claimed = ClaimedTasks()
        self.available = available = AvailableTasks(parts.index, self.incoming)
        self.filling = Filling(available, node)
        self.limiting = Limiting(available, self.claimed, ledger, node)
        closing_bursts = ClosingBursts(parts.closing, self.limiting.free_units)
        self.in_flight = InFlight(node)
        self.holds = Holds(available, self.filling, self.limiting, closing_bursts, self.in_flight, node)
        self.reason_counts = ReasonCounts(parts.index, self.holds, node)
        self.dispatcher = Dispatcher(self._has_tasks)
        self.delivery = Delivery(
            index=parts.index,
            parked=parts.parked,
            incoming=self.incoming,
            outgoing=parts.outgoing,
            copy_forward=parts.copy_forward,
            in_flight=self.in_flight,
            ledger=ledger,
            node=node,
            counters=parts.counters,
            instruct=self.instruct,
        )
        self.permitting = Permitting(
            delivery=self.delivery,
            limiting=self.limiting,
            claimed=self.claimed,
            available=available,
            may_run=self.holds.may_run,
            ledger=ledger,
            node=node,
            instruct=self.instruct,
        )
        self.borrower = Borrower(
            incoming=self.incoming,
            permitting=self.permitting,
            delivery=self.delivery,
            filling=self.filling,
            limiting=self.limiting,
            in_flight=self.in_flight,
            may_run=self.holds.may_run,
            counters=parts.counters,
            instruct=self.instruct,
        )
        self.rounds = Rounds(
            dispatcher=self.dispatcher,
            index=parts.index,
            ordering=parts.ordering,
            claimed=self.claimed,
            holds=self.holds,
            limiting=self.limiting,
            closing_bursts=closing_bursts,
            in_flight=self.in_flight,
            available=available,
            shortlist=parts.shortlist,
            borrower=self.borrower,
            permitting=self.permitting,
            spread_woken=parts.spread_woken,
        )

    def instruct(self, instruction: Instruction) -> None:
        """Add an instruction to those that the current call returns."""
        self._out.append(instruction)

    def take_instructions(self) -> list[Instruction]:
        instructions, self._out = self._out, []
        return instructions

    def dispatch(self, slots: Slots, bytes_max: int, now: float, wall_ms: int) -> list[Instruction]:
        """Deliver or ask to borrow tasks to fill the free slots, with bodies of about `bytes_max` bytes at most."""
        self.permitting.follow_session(now, wall_ms)
        self.rounds.run(slots, bytes_max, now, wall_ms)
        if self._takes_unreadable:
            self.rounds.take_unreadable()
        return self.take_instructions()

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> list[Instruction]:
        """Record that delivered tasks are finished."""
        self._settle(origin, offsets, is_finished=True)
        if origin.queue.ordered:
            self._parts.ordering.poll_soon()  # the next task in the order may be able to start now
        return self.take_instructions()

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int]) -> list[Instruction]:
        """Record that delivered tasks are to be dispatched again."""
        self._settle(origin, offsets, is_finished=False)
        self._parts.counters["parked_again"] += len(offsets)
        return self.take_instructions()

    def await_permits(self, records: Iterable[RawRecords]) -> None:
        """Get permits for claimed tasks, each in a `RawRecords` of its own. `Permit` or `Withdraw` answers."""
        for record in records:
            self.rounds.add_claimed(record)

    def permits_answered(self, number: int, granted: Sequence[int] | None, now: float) -> list[Instruction]:
        """Handle the answer to a `RequestPermits`, or None if it has failed."""
        self.permitting.answered(number, granted, now)
        return self.take_instructions()

    def waiting(self) -> Counter[tuple[str, str]]:
        """Return how many tasks the executor could take from the index or borrow, by handler and kind."""
        waiting = self._waiting_in_index() + self._parts.offers.totals()
        for queue, tasks in self.claimed.counts().items():
            waiting[queue.handler, queue.kind] += tasks
        return self.limiting.startable(waiting, self.reason_counts.held_everywhere)

    def wait_s(self, now: float, longest_s: float, may_dispatch: bool) -> float:
        """Return how long the feed needs no turn, if no event arrives."""
        if may_dispatch and self.rounds.is_due:
            return 0.0
        return min([longest_s, *(max(0.0, due - now) for due in self.holds.poll_times() if due is not None)])

    def follow_session(self, now: float, wall_ms: int) -> None:
        """Give up the loans and permits of a session that has ended, before any later step can use them."""
        if self._session != (session := self._ledger.session):
            self._session = session
            self.borrower.revoke_loans()
        self.permitting.follow_session(now, wall_ms)

    def poll(self, now: float, wall_ms: int) -> None:
        """End the waits for limits, deadlines and other nodes that are over."""
        self.holds.poll(now, wall_ms)
        self.borrower.expire_asks(now)

    def review(self, wall_ms: int) -> Iterator[int]:
        """Forget outdated state. This is a part of a `Review`."""
        self.permitting.review_claimed(wall_ms)
        yield from self.holds.review(wall_ms)
        self.rounds.collect_woken()
        self.dispatcher.prune()

    def send(self, now: float, wall_ms: int) -> None:
        """Send the requests and reports that are due to the ledger and to other nodes."""
        self.permitting.send_requests(now, wall_ms)
        self._out += self.incoming.report(now)
        if not self.dispatcher:  # no round will come, so the last round's slots would become outdated
            self.holds.follow(None)

    def _has_tasks(self, queue: QueueId) -> bool:
        return self.available.has_tasks(queue)

    def _waiting_in_index(self) -> Counter[tuple[str, str]]:
        return self._parts.index.waiting

    def _settle(self, origin: RecordOrigin, offsets: Sequence[int], *, is_finished: bool) -> None:
        self.in_flight.add(origin.queue, -len(offsets))
        self.permitting.settled(origin, offsets)
        self.delivery.settle(origin, offsets, is_finished=is_finished)


class WorkerFeed(Feed):
    """The feed of a worker. It chooses among the queues on the `Shortlist`, and can end before the node does.

    Attributes:
        reasons: Why the worker's tasks wait, as of the last review. Any thread may read this.
    """

    _takes_unreadable = False

    def __init__(self, parts: Shared, ledger: Ledger, node: NodeState) -> None:
        super().__init__(parts, ledger, node)
        self.reasons: Sequence[Waiting] = ()
        self._delivered: dict[RecordOrigin, dict[int, bytes]] = {}  # the keys of the index's records, by offset
        self._pacing = Pacing(self._review_steps)
        self._rules = node.rules
        self._wall_ms = 0

    def instruct(self, instruction: Instruction) -> None:
        if type(instruction) is Deliver:
            self._track(instruction.records)
        self._out.append(instruction)

    def consider(self, queues: Iterable[QueueId]) -> bool:
        """Let queues with new tasks compete. Return False if the worker lacks their handlers or is waiting already."""
        handlers, limiting = self._node.handlers, self.limiting
        unknown = (queue for queue in queues if queue.handler in handlers and queue not in self.dispatcher)
        self.rounds.wake(new := [queue for queue in unknown if not limiting.has_waiter(queue)])
        return bool(new)

    def left_for_others(self, queues: Iterable[QueueId]) -> list[QueueId]:
        """Return the queues that still have tasks, unless this worker is waiting for them to fill a batch."""
        return [queue for queue in queues if self._has_tasks(queue) and not self.filling.reason(queue)]

    def adopt(
        self, queue: QueueId, key: bytes, value: bytes, now: float, wall_ms: int, *, has_permit: bool
    ) -> RawRecords:
        """Count a task as delivered, although the worker's previous node has done that. Return its record."""
        self.permitting.follow_session(now, wall_ms)
        record = RawRecords(self.incoming.adopt(queue), [key], [value], [0], must_claim=True)
        self.in_flight.add(queue, 1)
        self.limiting.adopt(record, has_permit=has_permit)
        return record

    def turn(self, now: float, wall_ms: int) -> list[Instruction]:
        """Do the periodic work that is due. `Upkeep` does that for the node's own feed."""
        self._wall_ms = wall_ms
        self.follow_session(now, wall_ms)
        self.poll(now, wall_ms)
        if (rules := self._node.rules) is not self._rules:
            self._rules = rules
            self._pacing.request()
        self._pacing.advance(now)
        self.send(now, wall_ms)
        return self.take_instructions()

    def wait_s(self, now: float, longest_s: float, may_dispatch: bool) -> float:
        return 0.0 if self._pacing.is_under_way else super().wait_s(now, longest_s, may_dispatch)

    def close(self, left_s: float) -> None:
        """Return the worker's records to the index. Those of loans return to their owners when the reports stop."""
        for take in self._node.permits.account.takes():
            self._track(take.records)
        for origin, keys in self._delivered.items():
            by_offset = dict(zip(keys, keys_or_zeros(list(keys.values())), strict=True))
            self._parts.outgoing.abandon(next(self._parts.numbers), origin, by_offset, left_s)
        self._delivered = {}

    def _track(self, records: RawRecords) -> None:
        if records.origin.source is Source.INDEX:
            self._delivered.setdefault(records.origin, {}).update(zip(records.offsets, records.keys, strict=True))

    def _settle(self, origin: RecordOrigin, offsets: Sequence[int], *, is_finished: bool) -> None:
        if (keys := self._delivered.get(origin)) is not None:
            for offset in offsets:
                keys.pop(offset, None)
            if not keys:
                del self._delivered[origin]
        super()._settle(origin, offsets, is_finished=is_finished)

    def _has_tasks(self, queue: QueueId) -> bool:
        is_listed = queue in self._parts.shortlist.queues
        return (is_listed and self.available.has_local_tasks(queue)) or self.incoming.offered_in(queue) > 0

    def _listed(self) -> Collection[QueueId]:
        return [queue for queue in self._parts.shortlist.queues if queue.handler in self._node.handlers]

    def _waiting_in_index(self) -> Counter[tuple[str, str]]:
        waiting: Counter[tuple[str, str]] = Counter()
        for queue in self._listed():
            waiting[queue.handler, queue.kind] += self._parts.index.waiting_in(queue)
        return waiting

    def _review_steps(self) -> Iterator[int]:
        yield from self.review(self._wall_ms)
        offered = (queue for queue in self.incoming.offered_queues() if queue.handler in self._node.handlers)
        queues = [*map(QueueId, self.in_flight.handlers()), *filter(self._has_tasks, self._listed()), *offered]
        self.reasons = self.reason_counts.of_worker(self.claimed.counts(), queues)
