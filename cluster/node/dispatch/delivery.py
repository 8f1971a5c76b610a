"""Delivers the records that the dispatcher has taken, and reports the finished ones to their source.

One task can reach several nodes, or be stored in several records. Before a record is delivered or lent, `admit`
therefore looks up the task's key in the ledger:

- If the task has already finished or has moved on to a later attempt, the record is completed without running.
- If the task is running elsewhere, or awaits an operator's decision or the acknowledgments of its cancellation, the
  record is parked outside its queue.
- Otherwise the record is admitted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from quorate.cluster.node.dispatch.holds.this_node import InFlight
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import AddInstruction, Deliver, Discard, Ledger, NodeState, TierResult
from quorate.cluster.node.dispatch.loans.incoming_loans import IncomingLoans
from quorate.cluster.node.dispatch.loans.outgoing_loans import OutgoingLoans
from quorate.cluster.node.dispatch.parked import ParkedRecords, blocked_keys
from quorate.cluster.node.dispatch.sweep.copy_forward import CopyForward
from quorate.cluster.values.formats.envelope import envelope_or_none, keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.consensus import Claim, ClaimKind, ClaimState
from quorate.consensus.ledger.claim import decide_claim


class Delivery:
    """The last step of dispatching, for records from the index, from loans and from the delay tiers."""

    def __init__(
        self,
        *,
        index: Index,
        parked: ParkedRecords,
        incoming: IncomingLoans,
        outgoing: OutgoingLoans,
        copy_forward: CopyForward,
        in_flight: InFlight,
        ledger: Ledger,
        node: NodeState,
        counters: Counter[str],
        instruct: AddInstruction,
    ) -> None:
        self._index = index
        self._parked = parked
        self._incoming = incoming
        self._outgoing = outgoing
        self._copy_forward = copy_forward
        self._in_flight = in_flight
        self._ledger = ledger
        self._node = node
        self._counters = counters
        self._instruct = instruct

    @property
    def has_room(self) -> bool:
        """Whether more tasks may be discarded, which needs no worker slot."""
        return self._in_flight.has_room

    def discard(self, records: RawRecords, outcome: str, reason: str = "") -> None:
        """Give taken tasks an outcome without running them."""
        self._in_flight.add(records.origin.queue, len(records.offsets))
        self._instruct(Discard(records, outcome, reason))

    def park_busy(self, records: RawRecords, keys: Sequence[int]) -> list[int]:
        """Park those of the first records whose `keys` are in flight here, and return the positions of the others."""
        busy = {at for at, key in enumerate(keys) if key in self._node.in_flight or key in self._node.permits}
        self._park(records.origin, [(keys[at], records.offsets[at]) for at in sorted(busy)])
        return [at for at in range(len(keys)) if at not in busy]

    def put_back(self, records: RawRecords, first: int, now: float) -> None:
        """Let the records from position `first` on wait again, in the index or on the node that lent them."""
        origin, offsets = records.origin, records.offsets[first:]
        if origin.source is not Source.INDEX:
            self.settle(origin, offsets, is_finished=False)
        elif offsets:
            group = RecordGroup(origin.queue, offsets, records.keys[first:], records.values[first:])
            self._index.restore(origin, group, now)

    def deliver(self, records: RawRecords) -> Sequence[int]:
        """Deliver the records that pass `admit`, and return their offsets."""
        records, _, claims = self.admit(records, is_lending=False)
        self.deliver_admitted(records, claims, must_claim=False)
        return records.offsets

    def deliver_admitted(self, records: RawRecords, claims: dict[int, Claim], *, must_claim: bool) -> None:
        """Deliver admitted records.

        If an ordered task kept running on a node that was cut off, another node could start its successor too early.
        So it is *claimed*, and a node stops its claimed tasks if it loses its lease.
        """
        queue = records.origin.queue
        if records.offsets:
            if must_claim or queue.ordered:
                records = records._replace(must_claim=True)
            self.count_suspects(records)
            self._in_flight.add(queue, len(records.offsets))
            self._instruct(Deliver(records, claims))

    def admit(self, records: RawRecords, *, is_lending: bool) -> tuple[RawRecords, Sequence[int], dict[int, Claim]]:
        """Complete or park the records that must not start. Return the others, their keys, and the ledger's claims.

        A claim gives one node the sole right to run a task. A key is *executed* once its task has finished.
        """
        origin, keys = records.origin, keys_or_zeros(records.keys)
        claims = {claim.key: claim for claim in self._ledger.claims_among(keys)}
        finished = self._ledger.executed(keys)  # read last, because a claim disappears when its key is executed
        if claims:
            finished = [
                is_executed or (key in claims and _is_stale(value, claims[key]))
                for key, value, is_executed in zip(keys, records.values, finished, strict=True)
            ]
        # Park the tasks that a claim blocks. This node's own claim blocks lending a task, but not starting it here.
        to_park = blocked_keys(claims.values(), self._ledger, own_is_free=not is_lending)
        if not origin.queue.ordered:  # an ordered task never runs without a claim, and its successors are waiting
            to_park |= self._node.unacknowledged_cancels(keys)
        # Park the tasks that are out on loan, and those that are in flight in another executor.
        to_park |= self._outgoing.lent_among(keys) | self._node.in_other_executors(keys)
        if is_lending:
            to_park.update(key for key in keys if key in self._node.in_flight)
        to_park.update(self._copy_forward.busy_copies(keys))
        if to_park or any(finished):
            rows = list(zip(keys, records.offsets, finished, strict=True))
            self.settle(origin, [offset for _, offset, is_finished in rows if is_finished], is_finished=True)
            self._park(
                origin, [(key, offset) for key, offset, is_finished in rows if key in to_park and not is_finished]
            )
            positions = [at for at, (key, _, is_finished) in enumerate(rows) if not is_finished and key not in to_park]
            records, keys = records.only(positions), [keys[at] for at in positions]
        return records, keys, claims

    def count_suspects(self, records: RawRecords) -> None:
        """Count down the *suspects* among records that are delivered or lent, so that later tasks need no claim.

        Suspects are the first tasks of each queue after a partition's owner has died, as it may have been running them.
        """
        is_own = records.suspect_below and records.origin.source is Source.INDEX
        if is_own and (subqueue := self._index.subqueue(records.origin)) is not None:
            subqueue.suspects -= len(records.offsets)

    def _park(self, origin: RecordOrigin, rows: Sequence[tuple[int, int]]) -> None:
        """Park `(key, offset)` pairs outside their queue. Borrowed and delayed records return to their source."""
        if origin.source is not Source.INDEX:
            self.settle(origin, [offset for _, offset in rows], is_finished=False)
            return
        self._counters["parked"] += len(rows)
        for key, offset in rows:
            self._parked.add(origin, key, offset)

    def unpark(self, now: float) -> None:
        """Complete the parked records whose tasks have finished, and requeue those that nothing blocks any more."""
        finished, free = self._parked.poll(self._outgoing.is_busy, now)
        for origin, offset in finished:
            self._index.complete(origin, [offset])
        for origin, offset in free:
            self._index.give_back(origin, [offset])
            if (subqueue := self._index.subqueue(origin)) is not None:
                self._index.to_prefetch.add(subqueue)  # only its body shows whether it waits for a batch to fill
            self._counters["parked_freed"] += 1

    def settle(self, origin: RecordOrigin, offsets: Sequence[int], *, is_finished: bool) -> None:
        """Report finished or returned records to their source: the index, the lending node or a delay topic."""
        if not offsets:
            return
        match origin.source:
            case Source.INDEX:
                (self._index.complete if is_finished else self._index.give_back)(origin, offsets)
            case Source.LOAN:
                self._incoming.settle(origin, offsets, is_finished=is_finished)
            case Source.TIER:
                self._instruct(TierResult(origin, offsets, is_finished, was_dispatched=True))


def may_have_run(claim: Claim | None) -> bool:
    """Return whether an attempt may have started, given the key's latest claim."""
    if claim is None:
        return False
    latest_may_have_started = claim.state is not ClaimState.RELEASED
    # An earlier attempt may have run, and no operator has confirmed that it had no effect.
    earlier_was_lost = claim.disturbed and not claim.resolved
    earlier_has_failed = claim.after > 0
    return latest_may_have_started or earlier_was_lost or earlier_has_failed


def _is_stale(value: bytes, claim: Claim) -> bool:
    """Return whether the ledger would refuse a record as stale. That is final, so a lagging replica can decide it."""
    envelope = envelope_or_none(value)
    return envelope is not None and decide_claim(claim, envelope.after, session_open=True) is ClaimKind.STALE
