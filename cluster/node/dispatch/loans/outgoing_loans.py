"""The owner's side of the loan protocol: its offers, and the tasks that it has lent. See also `incoming_loans.py`.

Lending takes these messages, any of which may be lost:

1. This node sends `Offers`, which say which queues have waiting tasks.
2. A borrower sends an `Ask`, and this node answers with a `Loan`, a batch of tasks.
3. The borrower reports with `Holding` (still working) and `Settle` (finished, or returned unfinished).

If a borrower falls silent, this node takes the loan back. That is safe: before any node runs a task that was lent, it
must claim the task's key in the ledger, and only one node gets the claim. Afterward, that node marks the key as
executed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from quorate.cluster.node.dispatch.index.failed_calls import starts_with_failed_call
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState, Send
from quorate.cluster.node.dispatch.loans.loan_messages import (
    SILENCE_S,
    STATUS_EVERY_S,
    Ask,
    Holding,
    Loan,
    Offers,
    Settle,
    encode_message,
)
from quorate.cluster.node.dispatch.loans.offered_batches import OfferedBatches
from quorate.cluster.node.dispatch.shortlist import PAUSE_S_PER_QUEUE, Shortlist
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin

OFFER_INTERVAL_S = 0.005  # the least time between two decisions about what to offer
LOAN_TASKS_MAX = 500  # per loan; the caller of `lend` applies this limit and the next
LOAN_BYTES = 64 << 10  # the approximate size limit of one loan
INLINE_BYTES_MAX = 96 << 10  # a larger loan would delay Raft's messages, so the borrower reads it from Kafka


@dataclass(slots=True)
class _OpenLoan:
    """A loan in progress.

    Attributes:
        origin: The queue and partition of its records.
        keys: By offset, the keys of the tasks that the borrower still has.
        confirmed_s: When the borrower last reported on the loan.
        finished: By offset, the keys that the borrower has finished, until they are removed from the index.
    """

    origin: RecordOrigin
    keys: dict[int, int]
    confirmed_s: float
    finished: dict[int, int] = field(default_factory=dict)


class OutgoingLoans:
    """Offers this node's waiting tasks, and tracks each loan until its tasks are finished or taken back.

    Tasks finish in two steps. `receive` notes those that a `Settle` message reports as finished. The periodic `settle`
    method later removes them from the index.
    """

    def __init__(self, index: Index, ledger: Ledger, node: NodeState, shortlist: Shortlist) -> None:
        self._index = index
        self._ledger = ledger
        self._node = node
        self._shortlist = shortlist
        self._loans: dict[tuple[str, int], _OpenLoan] = {}  # by borrower and loan number
        self._keys: Counter[int] = Counter()  # by lent key, the number of its records in open loans
        self._previously_waiting: Collection[QueueId] = ()  # the queues that had tasks one interval ago
        self._offered: set[QueueId] = set()  # the queues that the other nodes believe to have tasks
        self._batches = OfferedBatches(index, node, self.lent_among)
        # The earliest times of the next offer, the next repeat of an unchanged offer, and the next `settle`.
        self._next_offer_s = self._next_repeat_s = self._next_settle_s = 0.0
        self._has_unoffered = False  # whether a queue has waiting tasks that were not offered yet

    @property
    def next_offer_s(self) -> float | None:
        """When `offer` must be called again even if nothing else happens."""
        return self._next_offer_s if self._has_unoffered else None

    @property
    def is_settling(self) -> bool:
        """Whether finished tasks are waiting for `settle` to remove them from the index."""
        return any(open_loan.finished for open_loan in self._loans.values())

    def is_busy(self, key: int) -> bool:
        """Return whether the task is in flight on this node or lent to another."""
        return key in self._node.in_flight or key in self._keys

    def lent_among(self, keys: Sequence[int]) -> set[int]:
        """Return those of the keys that are out on loan."""
        return self._keys.keys() & keys if self._keys else set()

    def has_lent(self, peer: str, number: int) -> bool:
        return (peer, number) in self._loans

    def offer(self, now: float, wall_ms: int, *, may_lend: bool) -> list[Send]:
        """Return the `Offers` to send to the other nodes now, if any.

        The queues are examined at most once per interval. This node and its workers get the first chance to run its
        tasks, so a queue is offered to other nodes only when two examinations in a row find tasks in it. A queue that
        cannot run here is offered the first time.

        A message is sent when the set of offered queues changes, or a batch becomes full. It is repeated every
        `STATUS_EVERY_S` in case it was lost.
        """
        # Even without waiting tasks, an earlier offer may have to be withdrawn.
        if not may_lend or not (self._index.waiting or self._offered):
            self._previously_waiting, self._has_unoffered = (), False
            return []
        if now < self._next_offer_s:
            # It is too early to examine the queues, so only note whether another call is needed. For that, the index's
            # totals by handler and kind are enough.
            offered_kinds = {(queue.handler, queue.kind) for queue in self._offered}
            self._has_unoffered |= bool(self._index.waiting.keys() - offered_kinds) or self._batches.are_filling
            return []
        self._shortlist.refresh(now, wall_ms)
        is_repeat_due, peers = now >= self._next_repeat_s, self._node.peers()
        listed = filter(self._index.waiting_in, self._shortlist.queues if peers else ())
        waiting = {queue: self._batches.count(queue) for queue in listed}
        offers = {
            queue: task_count
            for queue, task_count in waiting.items()
            if queue in self._previously_waiting
            or not (self._node.can_run(queue) or self._node.has_worker(queue.handler))
        }
        self._previously_waiting = waiting
        self._has_unoffered = self._shortlist.is_cut_short or len(offers) < len(waiting)
        self._next_offer_s = now + OFFER_INTERVAL_S + PAUSE_S_PER_QUEUE * len(waiting)
        if is_repeat_due:
            self._next_repeat_s = now + STATUS_EVERY_S
        must_send = self._batches.update(waiting) or is_repeat_due
        return self._send(offers, peers, must_send)

    def lend(
        self, peer: str, ask: Ask, records: RawRecords | None, keys: Sequence[int], now: float, *, may_lend: bool
    ) -> Send:
        """Answer `ask` with a loan of `records`, which the caller took from the index. `keys` are their task IDs."""
        if records is None or not keys:
            self._offered.discard(ask.queue)  # it is offered again as soon as it has tasks
            is_pending = may_lend and self._index.waiting_in(ask.queue) > 0
            return Send(peer, encode_message(Loan(ask.number, remaining=0, is_pending=is_pending)))
        origin = records.origin
        self._shortlist.served(ask.queue)
        self._loans[peer, ask.number] = _OpenLoan(origin, dict(zip(records.offsets, keys, strict=True)), now)
        self._keys.update(keys)
        if remaining := self._batches.count(ask.queue):
            self._batches.note_loan(ask.queue, remaining)
        else:
            self._offered.discard(ask.queue)
        is_inline = sum(map(len, records.values)) <= INLINE_BYTES_MAX
        values = records.values if is_inline else ()  # without values, the borrower reads the records from Kafka
        where = origin.topic, origin.partition, records.offsets
        waited_ms = max(0, round(1000 * (now - records.stored_s)))
        loan = Loan(ask.number, remaining, *where, records.keys, values, records.suspect_below, waited_ms)
        return Send(peer, encode_message(loan))

    def abandon(self, number: int, origin: RecordOrigin, keys: dict[int, int], confirmed_s: float) -> None:
        """Take back records (`keys`, by offset) from a worker that has left, as from a silent borrower.

        That leaves its next node time to claim the tasks that are still running. `number` must be unique.
        """
        self._loans["", number] = _OpenLoan(origin, keys, confirmed_s)
        self._keys.update(keys.values())

    def receive(self, peer: str, message: Settle | Holding, now: float) -> None:
        """Apply a borrower's report: note that it is alive, record finished tasks, and take back returned ones."""
        if isinstance(message, Holding):
            for number in message.numbers:
                if (peer, number) in self._loans:
                    self._loans[peer, number].confirmed_s = now
        elif (open_loan := self._loans.get((peer, message.number))) is not None:
            open_loan.confirmed_s = now
            open_loan.finished |= {
                offset: open_loan.keys.pop(offset) for offset in message.finished if offset in open_loan.keys
            }
            returned = {offset: open_loan.keys.pop(offset) for offset in message.returned if offset in open_loan.keys}
            self._take_back(open_loan, returned)

    def settle(self, now: float) -> None:
        """Remove finished tasks from the index, and take back the loans of silent borrowers.

        Kafka may have a second record of a lent task, and this node does not start that record while the key is in
        `self._keys`. A finished task therefore stays there until this node's replica of the ledger, which may lag,
        shows it as claimed or executed. Otherwise the second record could start here without a claim.
        """
        if now < self._next_settle_s:
            return
        self._next_settle_s = now + 2 * OFFER_INTERVAL_S
        for loan_id, open_loan in list(self._loans.items()):
            is_silent = now - open_loan.confirmed_s > SILENCE_S
            if open_loan.finished:
                unrecorded_keys = () if is_silent else unrecorded(self._ledger, list(open_loan.finished.values()))
                offsets = [offset for offset, key in open_loan.finished.items() if key not in unrecorded_keys]
                self._uncount([open_loan.finished.pop(offset) for offset in offsets])
                self._index.complete(open_loan.origin, offsets)
            if is_silent:
                self._take_back(open_loan, open_loan.keys)
            if is_silent or not (open_loan.keys or open_loan.finished):
                del self._loans[loan_id]

    def keys_from(self, assignment: int) -> list[int]:
        """Return the lent keys that came from one assignment."""
        loans = (open_loan for open_loan in self._loans.values() if open_loan.origin.assignment == assignment)
        return [key for open_loan in loans for key in (*open_loan.keys.values(), *open_loan.finished.values())]

    def _send(self, offers: dict[QueueId, int], peers: Collection[str], must_send: bool) -> list[Send]:
        """Return the messages that bring the other nodes up to date."""
        if offers.keys() == self._offered and not (must_send and offers):
            return []
        self._offered = set(offers)
        failed = (queue for queue in offers if starts_with_failed_call(self._index.subqueues_of(queue)))
        data = encode_message(Offers(list(offers.items()), sorted({(queue.handler, queue.kind) for queue in failed})))
        return [Send(peer, data) for peer in peers]

    def _take_back(self, open_loan: _OpenLoan, keys: dict[int, int]) -> None:
        """Put lent tasks (`keys`, by offset) back in their queue. They need a claim, as they may have been started."""
        self._index.give_back(open_loan.origin, list(keys), must_claim=True)
        if keys and (subqueue := self._index.subqueue(open_loan.origin)) is not None:
            self._index.to_prefetch.add(subqueue)  # or the next loan would overtake them
            self._shortlist.returned(open_loan.origin.queue)
        self._uncount(list(keys.values()))

    def _uncount(self, keys: Sequence[int]) -> None:
        """Subtract records that are no longer lent from the counts in `self._keys`."""
        for key in keys:
            self._keys[key] -= 1
            if not self._keys[key]:
                del self._keys[key]


def unrecorded(ledger: Ledger, keys: Sequence[int]) -> set[int]:
    """Return the keys that this node's replica of the ledger shows as neither claimed nor executed."""
    claimed = {claim.key for claim in ledger.claims_among(keys)}
    return {key for key, is_executed in zip(keys, ledger.executed(keys), strict=True) if not is_executed} - claimed
