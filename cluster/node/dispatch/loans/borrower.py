"""Asks other nodes for tasks, and starts those that they lend. A task counts as in flight from the request on."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from quorate.cluster.node.dispatch.delivery import Delivery
from quorate.cluster.node.dispatch.holds.filling import Filling
from quorate.cluster.node.dispatch.holds.limiting import Limiting
from quorate.cluster.node.dispatch.holds.this_node import InFlight
from quorate.cluster.node.dispatch.instructions import AddInstruction, Revoke, Slots
from quorate.cluster.node.dispatch.loans.incoming_loans import IncomingLoans
from quorate.cluster.node.dispatch.loans.loan_messages import Loan
from quorate.cluster.node.dispatch.permitting import Permitting
from quorate.cluster.values.log.log_events import Fetched, Reread
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, Source

READ_BYTES_MAX = 16 << 20


class Borrower:
    """Connects `IncomingLoans` to the delivery of tasks. `may_run` is `Holds.may_run`."""

    def __init__(
        self,
        *,
        incoming: IncomingLoans,
        permitting: Permitting,
        delivery: Delivery,
        filling: Filling,
        limiting: Limiting,
        in_flight: InFlight,
        may_run: Callable[[QueueId], bool],
        counters: Counter[str],
        instruct: AddInstruction,
    ) -> None:
        self._incoming = incoming
        self._reading: dict[int, RawRecords] = {}  # by number, the loans whose bodies are being read from Kafka
        self._permitting = permitting
        self._delivery = delivery
        self._filling = filling
        self._limiting = limiting
        self._in_flight = in_flight
        self._may_run = may_run
        self._counters = counters
        self._instruct = instruct

    def ask(self, queue: QueueId, count: int, now: float) -> int:
        """Ask for up to `count` tasks of a queue, and return for how many."""
        if (request := self._incoming.ask(queue, count, now)) is None:
            return 0
        asked, message = request
        self._in_flight.add(queue, asked)
        self._instruct(message)
        return asked

    def reserve(self, slots: Slots) -> None:
        """Reserve slots for the tasks that were asked for, or whose bodies are being read."""
        for ask in self._incoming.open_asks():
            slots.reserve(ask.queue.handler, ask.queue.kind, ask.tasks)
        for records in self._reading.values():
            slots.reserve(records.origin.queue.handler, records.origin.queue.kind, len(records.offsets))

    def expire_asks(self, now: float) -> None:
        for ask in self._incoming.expire(now):
            self._in_flight.add(ask.queue, -ask.tasks)

    def revoke_loans(self) -> None:
        """Start no more of the tasks that were borrowed so far."""
        for number in self._incoming.loans():
            self._instruct(Revoke((Source.LOAN, number)))

    def accept(self, peer: str, loan: Loan, now: float, wall_ms: int) -> None:
        """Start the tasks of a loan, request their bodies if it has none, or return it if it is no longer wanted."""
        if loan.number in self._incoming.loans():
            return
        ask, origin = self._incoming.accept(peer, loan)
        records = RawRecords(
            origin,
            loan.keys,
            loan.values,
            loan.offsets,
            must_claim=True,
            suspect_below=loan.suspect_below,
            stored_s=now - loan.waited_ms / 1000,
        )
        if ask is not None:
            self._in_flight.add(ask.queue, -ask.tasks)
            unlent = ask.tasks - len(loan.offsets)
            self._filling.still_owed(ask.queue, unlent if loan.is_pending else min(unlent, loan.remaining))
        if ask is None or not self._may_run(ask.queue):
            self._delivery.settle(origin, loan.offsets, is_finished=False)
        elif loan.values:
            self._start(records, now, wall_ms)
        elif loan.offsets:
            self._in_flight.add(ask.queue, len(loan.offsets))
            self._reading[loan.number] = records
            span = loan.offsets[0], loan.offsets[-1] + 1
            self._instruct(Reread(loan.number, loan.topic, loan.partition, *span, READ_BYTES_MAX))
        else:
            self._limiting.found_empty(ask.queue, is_pending=loan.is_pending)

    def fetched(self, fetched: Fetched, now: float, wall_ms: int) -> None:
        """Start the tasks of a loan whose bodies were read from Kafka, and give back those that were not found."""
        records = self._reading.pop(fetched.request.number)
        # Match the key too, because an offset may hold another record after a broker failover.
        groups = (group for group in fetched.groups if group.queue == records.origin.queue)
        found = {
            (offset, key): value
            for group in groups
            for offset, key, value in zip(group.offsets, group.keys, group.values, strict=True)
        }
        values = [found.get(row, b"") for row in zip(records.offsets, records.keys, strict=True)]
        missing = [offset for offset, value in zip(records.offsets, values, strict=True) if not value]
        self._in_flight.add(records.origin.queue, -len(values))
        self._delivery.settle(records.origin, missing, is_finished=False)
        if positions := [at for at, value in enumerate(values) if value]:
            self._start(records._replace(values=values).only(positions), now, wall_ms)

    def _start(self, records: RawRecords, now: float, wall_ms: int) -> None:
        self._counters["borrowed"] += self._permitting.start(records, now, wall_ms)
        self._permitting.start_reused(now)
