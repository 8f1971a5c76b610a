"""Delivers the records that the dispatcher has taken, and reports the finished ones to their source.

One task can reach several nodes, or be stored in several records. Before a record is delivered or lent, `admit`
therefore looks up the task's key in the ledger:

- If the task has already finished or has moved on to a later attempt, the record is completed without running.
- If the task is running elsewhere, or awaits an operator's decision or the acknowledgments of its cancellation, the
  record is parked outside its queue.
- Otherwise the record is admitted.

An admitted task with named limits then needs a permit (`holds/limiting.py`). One that will first wait for its check, or
will not run at all, is delivered without the permit, and asks for it if it comes to a run.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.dispatch.holds.all_holds import Holds
from quorate.cluster.node.dispatch.holds.limiting import envelope_or_none
from quorate.cluster.node.dispatch.holds.this_node import HANDLER_IN_FLIGHT_MAX
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import (
    Deliver,
    Discard,
    Instruction,
    Ledger,
    NodeState,
    Permit,
    TierResult,
)
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.dispatch.loans.lender import Lender
from quorate.cluster.node.dispatch.parked import ParkedRecords, blocked_keys
from quorate.cluster.node.dispatch.sweep import Sweep, may_have_run
from quorate.cluster.node.permits.account import Take
from quorate.cluster.node.retries.retry_record import suspicion_of
from quorate.cluster.values.formats.envelope import keys_or_zeros, retried_keys_of
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.consensus import Claim, ClaimKind
from quorate.consensus.ledger.claim import decide_claim


class Delivery:
    """The last step of dispatching, for records from the index, from loans and from the delay tiers.

    Attributes:
        out: The instructions that the caller has not taken yet.
    """

    def __init__(
        self,
        index: Index,
        parked: ParkedRecords,
        borrower: Borrower,
        lender: Lender,
        holds: Holds,
        sweep: Sweep,
        ledger: Ledger,
        node: NodeState,
    ) -> None:
        self._index, self._parked, self._borrower, self._lender = index, parked, borrower, lender
        self._limiting, self._sweep, self._ledger, self._node = holds.limiting, sweep, ledger, node
        self._in_flight = holds.in_flight
        self.out: list[Instruction] = []

    @property
    def has_room(self) -> bool:
        """Whether more tasks may be discarded, which needs no worker slot."""
        return self._in_flight.tasks.total() < HANDLER_IN_FLIGHT_MAX

    def discard(self, records: RawRecords, outcome: str, reason: str = "") -> None:
        """Give taken tasks an outcome without running them."""
        self._in_flight.count(records.origin.queue, len(records.offsets))
        self.out.append(Discard(records, outcome, reason))

    def start(self, records: RawRecords, now: float, wall_ms: int) -> int:
        """Deliver records or request their permits. Return for how many that was possible."""
        if not (records.offsets and self._limiting.applies_to(records.origin.queue)):
            return len(self._deliver(records))
        records, keys, claims = self.admit(records, is_lending=False)
        queue, deferred, limited, seen = records.origin.queue, list[int](), list[int](), set[int]()
        free = self._park_busy(records, keys)
        for at in free:
            if keys[at] not in seen:  # a key has one permit at a time, so its other records wait again
                is_deferred = self._cannot_run_yet(queue, records.values[at], claims.get(keys[at]), wall_ms)
                (deferred if is_deferred else limited).append(at)
            seen.add(keys[at])
        requested = limited[: self._limiting.request(records.only(limited), now, wall_ms)] if limited else []
        if not limited:
            self._limiting.needed_no_permit(queue)
        self.put_back(records.only(sorted(set(free).difference(deferred, requested))), 0, now)
        for at in deferred:
            self._node.permits.defer(records.origin, records.offsets[at], keys[at])
        self._send(records.only(deferred), claims, must_claim=True)
        return len(deferred) + len(requested)

    def start_granted(self, take: Take, granted: int, now: float, *, may_run: bool) -> None:
        """Deliver the first `granted` tasks of a request with their permits, and refund those that cannot start."""
        records, origin, permits = take.records, take.records.origin, self._node.permits
        keys = keys_or_zeros(records.keys)
        if take.is_claimed:
            is_awaited = permits.is_awaited(origin, records.offsets[0])
            permitted = set(records.offsets[: granted if is_awaited and may_run else 0])
            if permitted:
                self._limiting.claimed.remove(origin, permitted)
                self.out.append(Permit(keys))
            elif is_awaited:
                self._limiting.claimed.add(records, is_first=True)
        else:
            partition = self._index.partitions.get(origin.assignment)
            is_ours = origin.source is Source.LOAN or (partition is not None and not partition.is_leaving)
            count = granted if is_ours and may_run else 0
            self.put_back(records, count, now)
            free = records.only(self._park_busy(records, keys[:count]))
            permitted = set(self._deliver(free))
        for at, offset in enumerate(records.offsets[:granted]):
            if offset in permitted:
                permits.issue(origin, offset, keys[at], take.costs[at], take.needs)
            else:
                permits.refund(take.costs[at], take.needs)

    def _park_busy(self, records: RawRecords, keys: Sequence[int]) -> list[int]:
        """Park those of the first records whose `keys` are in flight here, and return the positions of the others."""
        busy = {at for at, key in enumerate(keys) if key in self._node.in_flight or key in self._node.permits}
        self._park(records.origin, [(keys[at], records.offsets[at]) for at in sorted(busy)])
        return [at for at in range(len(keys)) if at not in busy]

    def _cannot_run_yet(self, queue: QueueId, value: bytes, claim: Claim | None, wall_ms: int) -> bool:
        """Return whether a task will first wait for its check, or will end without a run.

        A suspect gets its permit first all the same. Otherwise it would hold up the node's other suspects while it
        waits for a limit.
        """
        if (envelope := envelope_or_none(value)) is None:
            return False
        if self._limiting.is_over(queue, envelope, wall_ms):
            return True
        is_repeated = bool(envelope.after or may_have_run(claim) or retried_keys_of(envelope.options))
        return is_repeated and self._node.settle_s(envelope) > 0 and not suspicion_of(envelope.options).group

    def put_back(self, records: RawRecords, first: int, now: float) -> None:
        """Let the records from position `first` on wait again, in the index or on the node that lent them."""
        origin, offsets = records.origin, records.offsets[first:]
        if origin.source is not Source.INDEX:
            self.settle(origin, offsets, is_finished=False)
        elif offsets:
            group = RecordGroup(origin.queue, offsets, records.keys[first:], records.values[first:])
            self._index.restore(origin, group, now)

    def _deliver(self, records: RawRecords) -> Sequence[int]:
        """Deliver the records that pass `admit`, and return their offsets."""
        records, _, claims = self.admit(records, is_lending=False)
        self._send(records, claims, must_claim=False)
        return records.offsets

    def _send(self, records: RawRecords, claims: dict[int, Claim], *, must_claim: bool) -> None:
        """Deliver admitted records.

        If an ordered task kept running on a node that was cut off, another node could start its successor too early.
        So it is *claimed*, and a node stops its claimed tasks if it loses its lease.
        """
        queue = records.origin.queue
        if records.offsets:
            if must_claim or queue.ordered:
                records = records._replace(must_claim=True)
            self.count_suspects(records)
            self._in_flight.count(queue, len(records.offsets))
            self.out.append(Deliver(records, claims))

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
        # Park the tasks that are out on loan. When lending, also park those that are in flight here.
        if is_lending or self._lender.keys:
            to_park |= {key for key in keys if key in self._lender.keys or (is_lending and key in self._node.in_flight)}
        # Park the sweep's copy of a record while the original is still in flight or on loan.
        if self._sweep.copied_busy:
            to_park.update(filter(self._lender.is_busy, self._sweep.copied_busy.intersection(keys)))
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
        self._sweep.counters["parked"] += len(rows)
        for key, offset in rows:
            self._parked.add(origin, key, offset)

    def settle(self, origin: RecordOrigin, offsets: Sequence[int], *, is_finished: bool) -> None:
        """Report finished or returned records to their source: the index, the lending node or a delay topic."""
        if not offsets:
            return
        match origin.source:
            case Source.INDEX:
                (self._index.complete if is_finished else self._index.give_back)(origin, offsets)
            case Source.LOAN:
                self._borrower.settle(origin, offsets, is_finished=is_finished)
            case Source.TIER:
                self.out.append(TierResult(origin, offsets, is_finished, was_dispatched=True))

    def leave_flight(self, origin: RecordOrigin, offsets: Sequence[int]) -> None:
        """Stop counting delivered records that were completed or given back, and forget their permits."""
        self._in_flight.count(origin.queue, -len(offsets))
        if self._node.permits:
            self._limiting.claimed.remove(origin, offsets)
            self._node.permits.settled(origin, offsets)


def _is_stale(value: bytes, claim: Claim) -> bool:
    """Return whether the ledger would refuse a record as stale. That is final, so a lagging replica can decide it."""
    envelope = envelope_or_none(value)
    return envelope is not None and decide_claim(claim, envelope.after, session_open=True) is ClaimKind.STALE
