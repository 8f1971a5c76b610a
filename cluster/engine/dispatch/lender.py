"""The owner's side of a loan: offering waiting tasks to other nodes, and keeping track of those that were lent.

A borrower claims every task before it starts it. So the owner may take a loan back whenever the borrower falls silent:
the tasks are claimed again, and the ledger decides who runs them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import islice

from quorate.cluster.engine.dispatch.index import Index
from quorate.cluster.engine.dispatch.instructions import Ledger, NodeState, Send
from quorate.cluster.engine.dispatch.loan_messages import (
    SILENCE_S,
    STATUS_EVERY_S,
    Ask,
    Holding,
    Loan,
    Offers,
    Settle,
    encode_message,
)
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import UNREADABLE, QueueId
from quorate.cluster.values.log.records import RawRecords, RecordPlace

LOOK_S = 0.005  # a task that this node can run is offered once it has waited from one look to the next
LOOK_S_PER_QUEUE = 0.0001
OFFERS_PER_HANDLER = 16  # and priority; further queues take turns
OFFERS_BYTES_MAX = 32 << 10
LOAN_TASKS_MAX = 500
LOAN_BYTES = 64 << 10  # what is taken for one loan
INLINE_BYTES_MAX = 96 << 10  # larger loans are read from Kafka, so that they do not delay Raft's messages


@dataclass(slots=True)
class _Lent:
    """`keys` has the open records by offset, and `finished` those that the borrower has reported as finished."""

    place: RecordPlace
    keys: dict[int, int]
    heard_s: float
    finished: dict[int, int] = field(default_factory=dict)


class Lender:
    """The loans that this node has made. `keys` counts the lent records by key."""

    def __init__(self, index: Index, ledger: Ledger, node: NodeState) -> None:
        self._index, self._ledger, self._node = index, ledger, node
        self._loans: dict[tuple[str, int], _Lent] = {}
        self.keys: Counter[int] = Counter()
        self._seen: Collection[QueueId] = ()
        self._offered: set[QueueId] = set()
        self._look_s = self._repeat_s = self._settle_s = 0.0
        self._is_changing = False

    @property
    def next_look_s(self) -> float | None:
        """When `offer` must be called again even if nothing else happens."""
        return self._look_s if self._is_changing else None

    @property
    def is_settling(self) -> bool:
        return any(lent.finished for lent in self._loans.values())

    def has_lent(self, peer: str, number: int) -> bool:
        return (peer, number) in self._loans

    def offer(self, now: float, *, may_lend: bool) -> list[Send]:
        """Tell the other nodes which queues have waiting tasks, when that has changed and at regular intervals."""
        if not (may_lend and (self._index.waiting or self._offered)):
            self._seen, self._is_changing = (), False
            return []
        if now < self._look_s:
            self._is_changing |= bool(self._index.waiting.keys() - {queue[:2] for queue in self._offered})
            return []
        peers, is_due = self._node.peers(), now >= self._repeat_s
        waiting = self._waiting(rotate=is_due) if peers else {}
        offers = {
            queue: tasks for queue, tasks in waiting.items() if queue in self._seen or not self._node.can_run(queue)
        }
        self._seen, self._is_changing = waiting, len(offers) < len(waiting)
        self._look_s = now + LOOK_S + LOOK_S_PER_QUEUE * len(waiting)
        if is_due:
            self._repeat_s = now + STATUS_EVERY_S
        if offers.keys() == self._offered and not (is_due and offers):
            return []
        self._offered = set(offers)
        data = encode_message(Offers(list(offers.items())))
        return [Send(peer, data) for peer in peers]

    def lend(self, peer: str, ask: Ask, records: RawRecords | None, keys: Sequence[int], now: float) -> Send:
        """Answer a request with these records, which have been taken from the index."""
        if records is None or not keys:
            self._offered.discard(ask.queue)  # so that it is offered again if it has tasks
            return Send(peer, encode_message(Loan(ask.number, 0)))
        place, group = records.place, self._index.queues[ask.queue.handler, ask.queue.priority]
        group[ask.queue] = group.pop(ask.queue)
        self._loans[peer, ask.number] = _Lent(place, dict(zip(records.offsets, keys, strict=True)), now)
        self.keys.update(keys)
        if not (remaining := self._index.waiting_in(ask.queue)):
            self._offered.discard(ask.queue)
        values = records.values if sum(map(len, records.values)) <= INLINE_BYTES_MAX else ()
        where = place.topic, place.partition, records.offsets
        waited_ms = max(0, round(1000 * (now - records.stored_s)))
        loan = Loan(ask.number, remaining, *where, records.keys, values, records.suspect_below, waited_ms)
        return Send(peer, encode_message(loan))

    def hear(self, peer: str, message: Settle | Holding, now: float) -> None:
        if isinstance(message, Holding):
            for number in message.numbers:
                if (peer, number) in self._loans:
                    self._loans[peer, number].heard_s = now
        elif (lent := self._loans.get((peer, message.number))) is not None:
            lent.heard_s = now
            lent.finished |= {offset: lent.keys.pop(offset) for offset in message.finished if offset in lent.keys}
            self._take_back(lent, {offset: lent.keys.pop(offset) for offset in message.returned if offset in lent.keys})

    def settle(self, now: float) -> None:
        """Complete finished tasks, and take back the loans of silent borrowers.

        A finished task stays lent until the local replica shows its claim or its mark. Until then, another record with
        the same key could start here without a claim.
        """
        if now < self._settle_s:
            return
        self._settle_s = now + 2 * LOOK_S
        for name, lent in list(self._loans.items()):
            is_silent = now - lent.heard_s > SILENCE_S
            if lent.finished:
                unknown = () if is_silent else unrecorded(self._ledger, list(lent.finished.values()))
                offsets = [offset for offset, key in lent.finished.items() if key not in unknown]
                self._uncount([lent.finished.pop(offset) for offset in offsets])
                self._index.complete(lent.place, offsets)
            if is_silent:
                self._take_back(lent, lent.keys)
            if is_silent or not (lent.keys or lent.finished):
                del self._loans[name]

    def keys_from(self, assignment: int) -> list[int]:
        loans = (lent for lent in self._loans.values() if lent.place.assignment == assignment)
        return [key for lent in loans for key in (*lent.keys.values(), *lent.finished.values())]

    def _take_back(self, lent: _Lent, keys: dict[int, int]) -> None:
        self._index.give_back(lent.place, list(keys), must_claim=True)
        self._uncount(list(keys.values()))

    def _uncount(self, keys: Sequence[int]) -> None:
        for key in keys:
            self.keys[key] -= 1
            if not self.keys[key]:
                del self.keys[key]

    def _waiting(self, *, rotate: bool) -> dict[QueueId, int]:
        """Return the queues to offer. If there are too many, `rotate` lets those at the back have their turn."""
        found: dict[QueueId, int] = {}
        groups, room = self._index.queues, OFFERS_BYTES_MAX
        for name, group in list(groups.items()):
            for queue in list(islice(group, OFFERS_PER_HANDLER)):
                tasks = 0 if queue == UNREADABLE or self._node.is_paused(queue) else self._index.waiting_in(queue)
                if tasks:
                    found[queue] = tasks
                    room -= len(header_of(queue)) + 5
                if rotate or not tasks:
                    group[queue] = group.pop(queue)
            if rotate:
                groups[name] = groups.pop(name)
            if room < 0:
                break
        return found


def unrecorded(ledger: Ledger, keys: Sequence[int]) -> set[int]:
    """Return the keys of which the local replica shows neither a claim nor a mark."""
    claimed = {claim.key for claim in ledger.claims_among(keys)}
    return {key for key, is_executed in zip(keys, ledger.executed(keys), strict=True) if not is_executed} - claimed
