"""The sweep: a background pass over tasks that wait for a long time, such as those of a paused handler.

A node lists the unfinished tasks of its Kafka partitions in memory, in its *index*. The tasks of one queue in one
partition form a *subqueue*. A task is normally examined only when it is about to run, so a blocked queue would keep its
cancelled and expired tasks forever. The sweep reads such tasks from Kafka, a range of offsets at a time, and:

- removes those that are already *executed*, which means that the *ledger* (the state that Raft replicates) has an
  outcome for their *key* (task ID);
- discards those that have expired or that an operator has purged;
- rewrites those of a renamed handler.

It does not discard or rewrite a task that a live node has *claimed* in the ledger in order to run it.

One old task also holds back the committed offset, so Kafka must keep all finished records after it. When those outweigh
the unfinished ones, the sweep *copies forward*: it writes the unfinished records to the end of the same partition, and
removes each original from the index once all replicas have its copy. An original and its copy are two records with one
key, like a repeated submit, so it does not matter if the original is running, or if a crash leaves both.

This module does no I/O. `plan` chooses the offsets, `next_range` says which to read, and `visit` evaluates the records.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from pyroaring import BitMap64

from quorate.cluster.engine.dispatch.held import blocked_keys
from quorate.cluster.engine.dispatch.index import Index
from quorate.cluster.engine.dispatch.instructions import Copy, Discard, Instruction, Ledger, NodeState, Vanished
from quorate.cluster.engine.dispatch.ordering import Ordering
from quorate.cluster.engine.dispatch.partition import Partition
from quorate.cluster.engine.dispatch.renamed_task import renamed
from quorate.cluster.engine.dispatch.subqueue import Subqueue, among, select
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key, keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup, header_of
from quorate.cluster.values.log.legacy_topics import is_legacy
from quorate.cluster.values.log.log_events import Fetched
from quorate.cluster.values.log.records import RawRecords
from quorate.consensus import Claim, ClaimState, Outcome

STALE_MS = 1000  # a subqueue whose oldest task is younger than this is not swept, unless it is paused or renamed
SWEEP_INTERVAL_S_PER_TASK = 0.001  # a longer subqueue is searched less often for cancelled and expired tasks
RANGE_OFFSETS_MAX = 2000
# Copying forward starts at either threshold. Each is a pair: the bytes of finished records that follow the oldest
# unfinished one, and the seconds for which some task has stayed unfinished.
COPY_AFTER = ((16 << 20, 10.0), (1 << 20, 300.0))
COPIES_IN_FLIGHT_MAX = 5000

# What to do with a record. Any other action is an `Outcome`, with which the task is discarded.
_REMOVE, _RENAME, _KEEP = "executed", "renamed", ""


@dataclass(slots=True)
class _Pass:
    """The offsets of a partition that remain to be visited. Those below `copy_below` are copied forward."""

    partition: Partition
    offsets: BitMap64
    copy_below: int


class Sweep:
    """Plans and evaluates sweeps.

    `is_busy(key)` says whether the task is in progress on this node, or was passed to another node to run.

    Attributes:
        copies_in_flight: Records whose `Copy` is in progress. The caller subtracts those that Kafka has acknowledged.
        copied_busy: Keys that were copied forward while they were busy. The caller does not dispatch their copies yet,
            because those would pile up behind a long task and count toward its tenant's concurrency limit.
    """

    def __init__(
        self, index: Index, ordering: Ordering, ledger: Ledger, node: NodeState, is_busy: Callable[[int], bool]
    ) -> None:
        self._index, self._ordering, self._ledger, self._node, self._is_busy = index, ordering, ledger, node, is_busy
        # The passes in progress by *assignment*: the number of one period in which this node owns a partition.
        self._passes: dict[int, _Pass] = {}
        self._rules = OperatorRules()
        # The node's count of cancellations, and when it last changed.
        self._cancellations, self._cancelled_s = 0, float("-inf")
        # By assignment: how far the partition had been read at some earlier time, and that time. While an offset below
        # that position is unfinished, its task has been waiting at least since then.
        self._earlier_positions: dict[int, tuple[int, float]] = {}
        self.copies_in_flight = 0
        self.copied_busy: set[int] = set()
        self.counters: Counter[str] = Counter()

    def plan(self, now: float, wall_ms: int) -> None:
        """Start a pass over each partition that needs one."""
        rules, old_rules = self._node.rules, self._rules
        # When an operator has purged a handler or a lane (cost class), every task must be examined again.
        if (rules.purged_handlers, rules.purged_lanes) != (old_rules.purged_handlers, old_rules.purged_lanes):
            self._passes.clear()
            for subqueue in self._index.subqueues():
                subqueue.swept_below = 0
        if self._cancellations != (cancellations := self._node.cancellations()):
            self._cancellations, self._cancelled_s = cancellations, now
        self._rules, partitions = rules, self._index.partitions
        self.copied_busy = set(filter(self._is_busy, self.copied_busy))
        self._earlier_positions = {
            assignment: earlier for assignment, earlier in self._earlier_positions.items() if assignment in partitions
        }
        for assignment, partition in partitions.items():
            if (
                partition.open
                and assignment not in self._passes
                and not partition.is_leaving
                and not self.copies_in_flight
            ):
                # Visit the tasks to copy forward, and the unseen tasks of each subqueue that needs a sweep. `open` has
                # the unfinished offsets, and earlier sweeps have seen those below `swept_below`.
                offsets, copy_below = BitMap64(), self._copy_below(partition, now)
                if copy_below:
                    offsets = partition.open.copy()
                    offsets.remove_range(copy_below, partition.position)
                for subqueue in partition.subqueues.values():
                    if self._needs_sweep(subqueue, partition, now, wall_ms):
                        unseen = subqueue.open.copy()
                        unseen.remove_range(0, subqueue.swept_below)
                        offsets |= unseen
                        subqueue.swept_below, subqueue.swept_s = partition.position, now
                if offsets:
                    self._passes[assignment] = _Pass(partition, offsets, copy_below)
                    self.counters["parked_swept"] += 1

    def next_range(self) -> tuple[Partition, int, int] | None:
        """Return the partition and the range of offsets to read next, if any. Partitions take turns."""
        for assignment, current in list(self._passes.items()):
            del self._passes[assignment]
            current.offsets &= current.partition.open
            if current.offsets and assignment in self._index.partitions and not current.partition.is_leaving:
                self._passes[assignment] = current
                if self.copies_in_flight < COPIES_IN_FLIGHT_MAX:
                    first = current.offsets.min()
                    # The highest offset to visit that is at most `RANGE_OFFSETS_MAX` after the first.
                    last = current.offsets[current.offsets.rank(first + RANGE_OFFSETS_MAX) - 1]
                    return current.partition, first, last + 1
        return None

    def visit(self, assignment: int, fetched: Fetched, wall_ms: int) -> list[Instruction]:
        """Evaluate the records of a range that `next_range` asked for."""
        current = self._passes.get(assignment)
        if current is None or assignment not in self._index.partitions or current.partition.is_leaving:
            return []
        wanted, out = BitMap64(), list[Instruction]()
        wanted.add_range(fetched.request.first, fetched.stop)
        wanted &= current.offsets & current.partition.open
        current.offsets -= wanted
        for group in fetched.groups:
            subqueue = current.partition.subqueues.get(group.queue)
            if subqueue is not None and (chosen := among(group, wanted & subqueue.open)).offsets:
                wanted -= BitMap64(chosen.offsets)
                out += self._visit_subqueue(subqueue, chosen, current.copy_below, wall_ms)
        # Offsets that are still wanted were not in the answer, so Kafka no longer has their records.
        for subqueue in list(current.partition.subqueues.values()) if wanted else ():
            if missing := wanted & subqueue.open:
                self._index.remove(subqueue.origin, list(missing))
                self._ordering.remove(subqueue.origin, missing)
                out.append(Vanished(subqueue.origin, len(missing)))
        return out

    def _copy_below(self, partition: Partition, now: float) -> int:
        """Return the offset below which to copy tasks forward, or 0 if copying is not worthwhile yet.

        It covers all tasks that have been read, not only the old ones, so that they keep their order.
        """
        assignment = partition.id.assignment
        position, since_s = self._earlier_positions.get(assignment, (0, now))
        # All tasks that were known at the earlier position have finished, so start measuring again.
        if partition.oldest >= position:
            self._earlier_positions[assignment] = partition.position, now
            return 0
        _, shortest_wait_s = COPY_AFTER[0]
        if is_legacy(partition.id.topic) or now - since_s < shortest_wait_s:  # legacy: a topic of an older version
            return 0
        finished_bytes = partition.finished_bytes()
        if finished_bytes <= partition.live_bytes() or not any(
            finished_bytes > size and now - since_s >= wait_s for size, wait_s in COPY_AFTER
        ):
            return 0
        return partition.position

    def _needs_sweep(self, subqueue: Subqueue, partition: Partition, now: float, wall_ms: int) -> bool:
        """Return whether to sweep a subqueue now. This resets `swept_below` if all its tasks must be seen again."""
        queue = subqueue.origin.queue
        # Tasks that must run in order wait for their predecessors outside the subqueue, so count them separately.
        ordered, ordered_since_ms = self._ordering.waiting_in(subqueue.origin)
        if not (waiting := subqueue.waiting + ordered):
            return False
        if self._node.rename(queue) is not None:
            subqueue.swept_below = 0
            return now - subqueue.swept_s >= STALE_MS / 1000
        if wall_ms - (ordered_since_ms or subqueue.since_ms) < STALE_MS and not self._node.is_paused(queue):
            return False
        # The previous owner of the partition died, and may have finished some of these tasks.
        is_inherited = subqueue.suspects > 0 and subqueue.swept_below < partition.end
        # A cancellation reaches the ledger some time after its request, so a sweep soon after it may have missed it.
        may_be_cancelled = subqueue.swept_s < self._cancelled_s + 2 * STALE_MS / 1000
        may_have_ended = queue.expires or is_inherited or may_be_cancelled
        if may_have_ended and now - subqueue.swept_s >= STALE_MS / 1000 + SWEEP_INTERVAL_S_PER_TASK * waiting:
            subqueue.swept_below = 0
            return True
        may_be_purged = not self._rules.is_plain(queue.handler)
        return may_be_purged and subqueue.swept_below <= subqueue.open.max()

    def _visit_subqueue(
        self, subqueue: Subqueue, group: RecordGroup, copy_below: int, wall_ms: int
    ) -> list[Instruction]:
        """Sort the records of one subqueue by action, and carry out each action."""
        keys = keys_or_zeros(group.keys)
        valid_keys = [key for key in keys if key]  # 0 stands for a record without a valid key
        claims = {claim.key: claim for claim in self._ledger.claims_among(valid_keys)}
        executed = {
            key for key, is_executed in zip(valid_keys, self._ledger.executed(valid_keys), strict=True) if is_executed
        }
        blocked = blocked_keys(claims.values(), self._ledger, own_is_free=False)
        by_action: dict[str, list[int]] = {}
        for at, key in enumerate(keys):
            action = _REMOVE if key in executed else _KEEP
            if key and action == _KEEP and not (key in blocked or self._is_busy(key)):
                action = self._action_for(subqueue, group.values[at], claims.get(key), wall_ms)
            if action != _KEEP or group.offsets[at] < copy_below:
                by_action.setdefault(action, []).append(at)
        out: list[Instruction] = []
        for action, positions in by_action.items():
            chosen = select(group, positions)
            if action != _KEEP:  # first return to the subqueue any that wait for a predecessor
                self._index.give_back(subqueue.origin, list(self._ordering.remove(subqueue.origin, chosen.offsets)))
            if action == _REMOVE:
                self._index.remove(subqueue.origin, chosen.offsets)
            elif action == _RENAME:
                out += self._rename(subqueue, chosen, claims)
            elif action != _KEEP:  # discard the tasks, with `action` as their outcome
                _, offsets, raw_keys, values = among(chosen, self._index.take_waiting(subqueue, chosen.offsets))
                out += [Discard(RawRecords(subqueue.origin, raw_keys, values, offsets), action)] if offsets else []
                self.counters["parked_cancelled"] += len(offsets)
            else:  # copy the tasks forward
                values = [header_of(group.queue) + value for value in chosen.values]
                out.append(Copy(subqueue.origin, chosen.offsets, chosen.keys, values, subqueue.origin.partition))
                partition = self._index.partitions[subqueue.origin.assignment]
                partition.copied_ms |= dict.fromkeys(chosen.keys, subqueue.stored_ms(chosen.values[0]))
                self.copied_busy.update(filter(self._is_busy, (keys[at] for at in positions)))
                self.counters["copied_forward"] += len(values)
                self.copies_in_flight += len(values)
        if subqueue.open and (oldest := subqueue.open.min()) in group.offsets:  # older tasks may just have been removed
            subqueue.since_ms = subqueue.stored_ms(group.values[group.offsets.index(oldest)])
        return out

    def _action_for(self, subqueue: Subqueue, value: bytes, claim: Claim | None, wall_ms: int) -> str:
        """Return the outcome with which to discard a task, `_RENAME` or `_KEEP`."""
        queue = subqueue.origin.queue
        try:
            envelope = decode_envelope(value)
        except RecordError:
            return _KEEP
        if self._node.rules.is_purged(queue.handler, queue.lane, envelope.submitted_ms):
            return Outcome.CANCELLED
        # Only a task that never started is discarded as expired. After a claim or a failed attempt (`after`), expiry
        # is a failure, which is recorded under a claim when the task is dispatched.
        if 0 < envelope.expires_ms <= wall_ms and claim is None and not envelope.after:
            return Outcome.EXPIRED
        return _KEEP if self._node.rename(queue) is None else _RENAME

    def _rename(self, subqueue: Subqueue, group: RecordGroup, claims: dict[int, Claim]) -> list[Copy]:
        """Return the instruction that replaces these records with copies for the handler's new name."""
        found = self._node.rename(group.queue)
        if found is None:
            return []
        rename, lane = found
        header, values = header_of(group.queue._replace(handler=rename.new, lane=lane, call=None)), []
        for key, value in zip(group.keys, group.values, strict=True):
            may_have_run = _may_have_run(claims.get(decode_key(key)))
            values.append(
                header + renamed(decode_envelope(value), rename, self._node.rules, lane, may_have_run=may_have_run)
            )
        self.counters["parked_renamed"] += len(values)
        self.copies_in_flight += len(values)
        partition = None if is_legacy(subqueue.origin.topic) else subqueue.origin.partition
        return [Copy(subqueue.origin, group.offsets, group.keys, values, partition)]


def _may_have_run(claim: Claim | None) -> bool:
    """Return whether an attempt may have started, given the key's latest claim."""
    if claim is None:
        return False
    # A released claim did not run, but an earlier attempt may have. Either that attempt was lost and no operator has
    # ruled out that it ran, or it failed (`after` is the number of the failed attempt).
    has_lost_attempt = claim.disturbed and not claim.resolved
    return claim.state is not ClaimState.RELEASED or has_lost_attempt or claim.after > 0
