"""Borrows tasks from the nodes that own them, when this node has free workers. `lender.py` is the other side.

It tracks the other nodes' offers, the open requests and the loans in progress. A node asks only for tasks that its
executor can start, and never lends a borrowed task onward.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import count

from quorate.cluster.engine.dispatch.instructions import Send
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
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordPlace, Source

ASK_TIMEOUT_S = 0.5  # worker slots are reserved for an unanswered request for this long
ASKS_PER_PEER_MAX = 4


@dataclass(slots=True)
class _OpenLoan:
    """A loan with `open` unsettled records. `reported` says how many of `finished` and `returned` were sent."""

    peer: str
    open: int
    finished: list[int] = field(default_factory=list)
    returned: list[int] = field(default_factory=list)
    reported: tuple[int, int] = (0, 0)


class Borrower:
    """What this node may borrow and has borrowed. `first_number` must differ between processes.

    Attributes:
        asks: Unanswered requests by number, with their peers and deadlines.
        woken: Queues that may be asked for now. The caller clears this.
    """

    def __init__(self, first_number: int) -> None:
        self.asks: dict[int, tuple[str, Ask, float]] = {}
        self.woken: dict[QueueId, None] = {}
        self._offers: dict[str, dict[QueueId, int]] = {}
        self._offered_at_s: dict[str, float] = {}
        self._loans: dict[int, _OpenLoan] = {}
        self._unreported: dict[int, None] = {}
        self._numbers = count(first_number)
        self._next_status_s = 0.0

    def is_offered(self, queue: QueueId) -> bool:
        return any(offers.get(queue) for offers in self._offers.values())

    def offered(self) -> Counter[tuple[str, str]]:
        """Return the number of tasks on offer by handler and kind."""
        found: Counter[tuple[str, str]] = Counter()
        for offers in self._offers.values():
            for queue, tasks in offers.items():
                found[queue.handler, queue.kind] += tasks
        return found

    def loans(self) -> Collection[int]:
        return self._loans.keys()

    def receive_offers(self, peer: str, offers: Offers, now: float) -> None:
        self._offers[peer], self._offered_at_s[peer] = dict(offers.queues), now
        self.woken |= dict.fromkeys(self._offers[peer])

    def ask(self, queue: QueueId, tasks: int, now: float) -> tuple[int, Send] | None:
        """Ask the node with the most tasks of this queue. Return how many were requested, or None if none is offered."""
        busy = Counter(peer for peer, _, _ in self.asks.values())
        offered, peer = max(
            ((offers.get(queue, 0), peer) for peer, offers in self._offers.items() if busy[peer] < ASKS_PER_PEER_MAX),
            default=(0, ""),
        )
        if not offered:
            return None
        ask = Ask(next(self._numbers), queue, min(tasks, offered))
        self._offers[peer][queue] -= ask.tasks
        self.asks[ask.number] = peer, ask, now + ASK_TIMEOUT_S
        return ask.tasks, Send(peer, encode_message(ask))

    def accept(self, peer: str, loan: Loan) -> tuple[Ask | None, RecordPlace]:
        """Record an answer. Return its request, or None if it came too late, and the place of its records."""
        pending = self.asks.get(loan.number)
        ask = self.asks.pop(loan.number)[1] if pending is not None and pending[0] == peer else None
        if ask is not None and peer in self._offers:
            self._offers[peer][ask.queue] = loan.remaining
            self.woken |= {queue: None for queue, tasks in self._offers[peer].items() if tasks}
        if loan.offsets:
            self._loans[loan.number] = _OpenLoan(peer, len(loan.offsets))
        queue = QueueId("") if ask is None else ask.queue
        return ask, RecordPlace(queue, loan.topic, loan.partition, loan.number, Source.LOAN)

    def settle(self, place: RecordPlace, offsets: Sequence[int], *, is_finished: bool) -> None:
        open_loan = self._loans[place.assignment]
        (open_loan.finished if is_finished else open_loan.returned).extend(offsets)
        open_loan.open -= len(offsets)
        self._unreported[place.assignment] = None

    def expire(self, now: float) -> list[Ask]:
        """Forget the offers of silent nodes, and return the requests that were not answered in time."""
        late = [self.asks.pop(number) for number, (_, _, until_s) in list(self.asks.items()) if now >= until_s]
        silent = [peer for peer, offered_at_s in self._offered_at_s.items() if now - offered_at_s > SILENCE_S]
        for peer in (*silent, *(peer for peer, _, _ in late)):
            self._offers.pop(peer, None)
            self._offered_at_s.pop(peer, None)
        return [ask for _, ask, _ in late]

    def report(self, now: float) -> list[Send]:
        """Report to the owners what was settled, and at regular intervals which loans are still in progress."""
        messages = []
        for number in self._unreported:
            open_loan = self._loans[number]
            unreported = open_loan.finished[open_loan.reported[0] :], open_loan.returned[open_loan.reported[1] :]
            messages.append(Send(open_loan.peer, encode_message(Settle(number, *unreported))))
            open_loan.reported = len(open_loan.finished), len(open_loan.returned)
            if not open_loan.open:
                del self._loans[number]
        self._unreported.clear()
        if self._loans and now >= self._next_status_s:
            self._next_status_s = now + STATUS_EVERY_S
            by_peer: dict[str, list[int]] = {}
            for number, open_loan in self._loans.items():
                by_peer.setdefault(open_loan.peer, []).append(number)
                if open_loan.returned:  # if that message was lost, they would wait for the loan's longest task
                    messages.append(Send(open_loan.peer, encode_message(Settle(number, (), open_loan.returned))))
            messages += [Send(peer, encode_message(Holding(numbers))) for peer, numbers in by_peer.items()]
        return messages
