"""Delivers the records that the dispatcher has taken, and reports the finished ones to their source.

One task can reach several nodes, or be stored in several records. Before a record is delivered or lent, `admit`
therefore looks up the task's key in the ledger:

- If the task has already finished, the record is completed without running.
- If the task is running elsewhere or awaits an operator's decision, the record is held outside its queue. The counters
  call such a record "parked".
- Otherwise the record is admitted.

A task with named limits gets its permit before that (`limiting.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from quorate.cluster.node.dispatch.borrower import Borrower
from quorate.cluster.node.dispatch.held import HeldRecords, blocked_keys
from quorate.cluster.node.dispatch.index import Index
from quorate.cluster.node.dispatch.instructions import Deliver, Instruction, Ledger, NodeState, TierResult
from quorate.cluster.node.dispatch.lender import Lender
from quorate.cluster.node.dispatch.limiting import Limiting
from quorate.cluster.node.dispatch.sweep import Sweep
from quorate.cluster.node.permits.account import Take
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.consensus import Claim


class Delivery:
    """The last step of dispatching, for records from the index, from loans and from the delay tiers.

    Attributes:
        in_flight: The number of tasks in flight, by handler.
        out: The instructions that the caller has not taken yet.
    """

    def __init__(
        self,
        index: Index,
        held: HeldRecords,
        borrower: Borrower,
        lender: Lender,
        limiting: Limiting,
        sweep: Sweep,
        ledger: Ledger,
        node: NodeState,
    ) -> None:
        self._index, self._held, self._borrower, self._lender = index, held, borrower, lender
        self._limiting, self._sweep, self._ledger, self._node = limiting, sweep, ledger, node
        self.in_flight: Counter[str] = Counter()
        self.out: list[Instruction] = []

    def start(self, records: RawRecords, now: float, wall_ms: int) -> int:
        """Deliver records or request their permits. Return for how many that was possible."""
        if not (records.offsets and self._limiting.applies_to(records.origin.queue)):
            return len(self._deliver(records, must_claim=False))
        count = self._limiting.request(records, now, wall_ms)
        self.put_back(records, count, now)
        return count

    def start_granted(self, take: Take, granted: int, now: float, *, may_run: bool) -> None:
        """Deliver the first `granted` tasks of a request with their permits, and refund those that cannot start."""
        records, origin, permits = take.records, take.records.origin, self._node.permits
        partition = self._index.partitions.get(origin.assignment)
        is_ours = origin.source is Source.LOAN or (partition is not None and not partition.is_leaving)
        count = granted if is_ours and may_run else 0
        self.put_back(records, count, now)
        keys = keys_or_zeros(records.keys[:count])
        busy = {at for at, key in enumerate(keys) if key in self._node.in_flight or key in permits}
        self._hold(origin, [(keys[at], records.offsets[at]) for at in sorted(busy)])
        free = records.only([at for at in range(count) if at not in busy])
        delivered = set(self._deliver(free, must_claim=any(not need.limit.per for need in take.needs)))
        for at, offset in enumerate(records.offsets[:granted]):
            if offset in delivered:
                permits.issue(origin, offset, keys[at], take.costs[at], take.needs)
            else:
                permits.refund(take.costs[at], take.needs)

    def put_back(self, records: RawRecords, first: int, now: float) -> None:
        """Let the records from position `first` on wait again, in the index or on the node that lent them."""
        origin, offsets = records.origin, records.offsets[first:]
        if origin.source is not Source.INDEX:
            self.settle(origin, offsets, is_finished=False)
        elif offsets:
            group = RecordGroup(origin.queue, offsets, records.keys[first:], records.values[first:])
            self._index.restore(origin, group, now)

    def _deliver(self, records: RawRecords, *, must_claim: bool) -> Sequence[int]:
        """Deliver the records that pass `admit`, and return their offsets.

        If a task that must run in order or under a concurrency limit kept running on a node that was cut off, another
        node could start the next one too early. So it is *claimed*, and a node stops its claimed tasks if it loses its
        lease.
        """
        records, _, claims = self.admit(records, is_lending=False)
        queue = records.origin.queue
        if records.offsets:
            if must_claim or queue.ordered:
                records = records._replace(must_claim=True)
            self.count_in_flight(queue, len(records.offsets))
            self.out.append(Deliver(records, claims))
        return records.offsets

    def admit(self, records: RawRecords, *, is_lending: bool) -> tuple[RawRecords, Sequence[int], dict[int, Claim]]:
        """Complete or hold the records that must not start. Return the others, their keys, and the ledger's claims.

        A claim gives one node the sole right to run a task. A key is *executed* once its task has finished.
        """
        origin, keys = records.origin, keys_or_zeros(records.keys)
        claims = {claim.key: claim for claim in self._ledger.claims_among(keys)}
        executed = self._ledger.executed(keys)  # read last, because a claim disappears when its key is executed
        # Hold the tasks that a claim blocks. This node's own claim blocks lending a task, but not starting it here.
        to_hold = blocked_keys(claims.values(), self._ledger, own_is_free=not is_lending)
        # Hold the tasks that are out on loan. When lending, also hold those that are in flight here.
        if is_lending or self._lender.keys:
            to_hold |= {key for key in keys if key in self._lender.keys or (is_lending and key in self._node.in_flight)}
        # Hold the sweep's copy of a record while the original is still in flight or on loan.
        if self._sweep.copied_busy:
            to_hold.update(filter(self._lender.is_busy, self._sweep.copied_busy.intersection(keys)))
        if to_hold or any(executed):
            rows = list(zip(keys, records.offsets, executed, strict=True))
            self.settle(origin, [offset for _, offset, is_executed in rows if is_executed], is_finished=True)
            self._hold(
                origin, [(key, offset) for key, offset, is_executed in rows if key in to_hold and not is_executed]
            )
            positions = [at for at, (key, _, is_executed) in enumerate(rows) if not is_executed and key not in to_hold]
            records, keys = records.only(positions), [keys[at] for at in positions]
        if (
            records.suspect_below
            and origin.source is Source.INDEX
            and (subqueue := self._index.subqueue(origin)) is not None
        ):
            # The partition's previous owner died, and may have been running the first tasks of each queue. These
            # *suspects* must be claimed. Count them down, so that the tasks after them can run without a claim.
            subqueue.suspects -= len(keys)
        return records, keys, claims

    def _hold(self, origin: RecordOrigin, rows: Sequence[tuple[int, int]]) -> None:
        """Hold `(key, offset)` pairs outside their queue. Borrowed and delayed records return to their source."""
        if origin.source is not Source.INDEX:
            self.settle(origin, [offset for _, offset in rows], is_finished=False)
            return
        self._sweep.counters["parked"] += len(rows)
        for key, offset in rows:
            self._held.add(origin, key, offset)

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

    def count_in_flight(self, queue: QueueId, change: int) -> None:
        """Adjust the number of tasks in flight for the queue's handler."""
        self.in_flight[queue.handler] += change
        if not self.in_flight[queue.handler]:
            del self.in_flight[queue.handler]

    def leave_flight(self, origin: RecordOrigin, offsets: Sequence[int]) -> None:
        """Stop counting delivered records that were completed or given back, and forget their permits."""
        self.count_in_flight(origin.queue, -len(offsets))
        if self._node.permits:
            self._node.permits.settled(origin, offsets)
