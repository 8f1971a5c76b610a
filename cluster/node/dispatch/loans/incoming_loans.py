"""The borrower's side of the loan protocol: one executor's requests and loans.

The nodes exchange these messages, any of which may be lost:

    Offers   owner -> borrower   how many tasks of each queue are waiting
    Ask      borrower -> owner   a numbered request for some tasks of one queue
    Loan     owner -> borrower   the answer: the records that are lent, under the request's number
    Settle   borrower -> owner   which offsets of a loan are finished, and which are returned unfinished
    Holding  borrower -> owner   which loans are still in progress

This module does no I/O: it returns the messages to send as `Send`. A node asks only for tasks that it can start, and
never lends a borrowed task onward.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

from quorate.cluster.node.dispatch.instructions import Send
from quorate.cluster.node.dispatch.loans.loan_messages import STATUS_EVERY_S, Ask, Holding, Loan, Settle, encode_message
from quorate.cluster.node.dispatch.loans.peer_offers import PeerOffers
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source

ASK_TIMEOUT_S = 0.5  # worker slots are reserved for an unanswered request for this long
ASKS_PER_PEER_MAX = 4
NO_PEER = ""


@dataclass(slots=True)
class _OpenLoan:
    """A loan in progress.

    Attributes:
        peer: The node that lent the records.
        open: The number of records that are neither finished nor returned.
        finished, returned: The offsets that were settled in each way.
        reported: How many entries of `finished` and of `returned` have been sent to the peer.
    """

    peer: str
    open: int
    finished: list[int] = field(default_factory=list)
    returned: list[int] = field(default_factory=list)
    reported: tuple[int, int] = (0, 0)


class IncomingLoans:
    """The unanswered requests and the loans in progress. `numbers` yields numbers that are unique among processes."""

    def __init__(self, offers: PeerOffers, numbers: Iterator[int]) -> None:
        self.offers = offers
        self._asks: dict[int, tuple[str, Ask, float]] = {}  # the unanswered ones, with peer and deadline
        self._kept: dict[QueueId, str] = {}  # the owner of each queue that can be asked for without an offer
        self._loans: dict[int, _OpenLoan] = {}
        self._unreported: dict[int, None] = {}  # the numbers of the loans with offsets settled since the last report
        self._numbers = numbers
        self._next_status_s = 0.0

    def __contains__(self, number: object) -> bool:
        return number in self._asks or number in self._loans

    def open_asks(self) -> list[Ask]:
        """Return the requests that have no answer yet."""
        return [ask for _, ask, _ in self._asks.values()]

    def offered_in(self, queue: QueueId) -> int:
        return sum(self.offers.by_peer(queue).values()) or int(queue in self._kept)

    def offered_queues(self) -> list[QueueId]:
        return [*self.offers.queues(), *self._kept]

    def keep(self, queue: QueueId, origin: RecordOrigin | None) -> None:
        """Treat a queue as offered until `forget` is called, because one of its tasks has a place in a limit's line.

        `origin` is where that task came from, if it has been read.
        """
        if origin is None:
            if peer := next(iter(self.offers.by_peer(queue)), None):
                self._kept.setdefault(queue, peer)
        elif origin.source is Source.LOAN:
            self._kept[queue] = self._loans[origin.assignment].peer

    def forget(self, queue: QueueId) -> None:
        self._kept.pop(queue, None)

    def loans(self) -> Collection[int]:
        """Return the numbers of the loans in progress."""
        return self._loans.keys()

    def ask(self, queue: QueueId, tasks: int, now: float) -> tuple[int, Send] | None:
        """Request up to `tasks` tasks from the node that offers the most of this queue, or for which it is kept.

        Return the number requested and the message to send, or None if no node can be asked.
        """
        pending = Counter(peer for peer, _, _ in self._asks.values())
        counts = self.offers.by_peer(queue)
        choices = [(offered, peer) for peer, offered in counts.items()]
        if (owner := self._kept.get(queue)) is not None:
            choices = [(counts.get(owner, 1), owner)]
        offered, peer = max((each for each in choices if pending[each[1]] < ASKS_PER_PEER_MAX), default=(0, ""))
        if not offered:
            return None
        ask = Ask(next(self._numbers), queue, min(tasks, offered))
        self.offers.asked(peer, queue, ask.tasks)
        self._asks[ask.number] = peer, ask, now + ASK_TIMEOUT_S
        return ask.tasks, Send(peer, encode_message(ask))

    def accept(self, peer: str, loan: Loan) -> tuple[Ask | None, RecordOrigin]:
        """Record the answer to a request.

        Return the request, or None if the answer came too late, and the `RecordOrigin` that identifies the lent records.
        A late loan is recorded too, so that the caller can return its records.
        """
        asked_peer, ask, _ = self._asks.get(loan.number, (None, None, None))
        if asked_peer == peer:
            del self._asks[loan.number]
        else:
            ask = None
        if ask is not None:
            self.offers.answered(peer, ask.queue, loan.remaining)
        if loan.offsets:
            self._loans[loan.number] = _OpenLoan(peer, len(loan.offsets))
        queue = QueueId("") if ask is None else ask.queue
        return ask, RecordOrigin(queue, loan.topic, loan.partition, loan.number, Source.LOAN)

    def adopt(self, queue: QueueId) -> RecordOrigin:
        """Return the origin of one record, at offset 0, that a worker has brought from its previous node.

        Its owner has taken it back, and learns the task's end from the ledger. Reports therefore go to no node.
        """
        number = next(self._numbers)
        self._loans[number] = _OpenLoan(NO_PEER, 1)
        return RecordOrigin(queue, "", 0, number, Source.LOAN)

    def settle(self, origin: RecordOrigin, offsets: Sequence[int], *, is_finished: bool) -> None:
        """Record borrowed offsets as finished or returned. `origin.assignment` is the loan's number."""
        open_loan = self._loans[origin.assignment]
        (open_loan.finished if is_finished else open_loan.returned).extend(offsets)
        open_loan.open -= len(offsets)
        self._unreported[origin.assignment] = None

    def expire(self, now: float) -> list[Ask]:
        """Return the requests that were not answered in time, and forget the offers of their nodes."""
        late = [self._asks.pop(number) for number, (_, _, until_s) in list(self._asks.items()) if now >= until_s]
        for peer, ask, _ in late:
            self.offers.forget(peer)
            self.forget(ask.queue)
        return [ask for _, ask, _ in late]

    def report(self, now: float) -> list[Send]:
        """Report to the owners what was settled, and at regular intervals which loans are still in progress."""
        messages = []
        for number in self._unreported:
            open_loan = self._loans[number]
            finished_sent, returned_sent = open_loan.reported
            settle = Settle(number, open_loan.finished[finished_sent:], open_loan.returned[returned_sent:])
            messages.append(Send(open_loan.peer, encode_message(settle)))
            open_loan.reported = len(open_loan.finished), len(open_loan.returned)
            if not open_loan.open:
                del self._loans[number]
        self._unreported.clear()
        if self._loans and now >= self._next_status_s:
            self._next_status_s = now + STATUS_EVERY_S
            by_peer: dict[str, list[int]] = {}
            for number, open_loan in self._loans.items():
                by_peer.setdefault(open_loan.peer, []).append(number)
                # Repeat the returned offsets. If their first report was lost, those tasks would otherwise wait until
                # the loan's longest task has finished.
                if open_loan.returned:
                    settle = Settle(number, finished=(), returned=open_loan.returned)
                    messages.append(Send(open_loan.peer, encode_message(settle)))
            messages += [Send(peer, encode_message(Holding(numbers))) for peer, numbers in by_peer.items()]
        return [message for message in messages if message.peer != NO_PEER]
