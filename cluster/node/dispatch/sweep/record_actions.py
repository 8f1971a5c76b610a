"""Decides what happens to each record that the sweep has read, and carries that out.

The task's key is looked up in the ledger, and the first of these rules applies:

1. If the ledger already has the task's outcome, the record is removed from the index.
2. If the task is in progress on any node, its record is kept. A purged one is parked (`parked.py`).
3. If the task has expired or was purged, it is discarded.
4. If its handler was renamed, the record is rewritten.
5. Otherwise the record is kept, either in place or by copying it forward.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from enum import Enum, auto

from pyroaring import BitMap64

from quorate.cluster.node.dispatch.delivery import Delivery, may_have_run
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.subqueue import Subqueue, among, select
from quorate.cluster.node.dispatch.instructions import AddInstruction, Ledger, NodeState, Vanished
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords, blocked_keys
from quorate.cluster.node.dispatch.sweep.copies import Copies
from quorate.cluster.node.dispatch.sweep.copy_forward import CopyForward
from quorate.cluster.node.dispatch.sweep.renamed_task import renamed
from quorate.cluster.values.formats.envelope import (
    decode_envelope,
    decode_key,
    envelope_or_none,
    keys_or_zeros,
    revision_of,
)
from quorate.cluster.values.formats.log_record import RecordGroup, header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords
from quorate.consensus import Claim, ClaimKind, Outcome
from quorate.consensus.ledger.claim import decide_claim


class _Action(Enum):
    """What to do with a record, unless its task is discarded with an `Outcome`."""

    REMOVE = auto()
    PARK = auto()  # to examine the record again when its task is no longer in progress
    RENAME = auto()
    KEEP = auto()


class RecordActions:
    """`is_busy` is `OutgoingLoans.is_busy`. The names in `counters` call long-waiting tasks "parked"."""

    def __init__(
        self,
        *,
        index: Index,
        parked: ParkedRecords,
        ordering: Ordering,
        delivery: Delivery,
        copies: Copies,
        copy_forward: CopyForward,
        ledger: Ledger,
        node: NodeState,
        is_busy: Callable[[int], bool],
        counters: Counter[str],
        instruct: AddInstruction,
    ) -> None:
        self._index = index
        self._parked = parked
        self._ordering = ordering
        self._delivery = delivery
        self._copies = copies
        self._copy_forward = copy_forward
        self._ledger = ledger
        self._node = node
        self._is_busy = is_busy
        self._counters = counters
        self._instruct = instruct

    def apply(self, subqueue: Subqueue, group: RecordGroup, copy_below: int, wall_ms: int) -> None:
        """Act on records of one subqueue. Those that are kept are copied forward if they are below `copy_below`."""
        keys = keys_or_zeros(group.keys)
        claims = {claim.key: claim for claim in self._ledger.claims_among([key for key in keys if key])}
        for action, positions in self._sort(group, keys, claims, copy_below, wall_ms).items():
            self._carry_out(action, subqueue, select(group, positions), claims)
        # The oldest tasks may just have been removed. If the oldest remaining one was read, take the subqueue's age
        # (`since_ms`) from it.
        if subqueue.open and (oldest := subqueue.open.min()) in group.offsets:
            subqueue.since_ms = subqueue.stored_ms(group.values[group.offsets.index(oldest)])

    def remove_vanished(self, subqueue: Subqueue, offsets: BitMap64) -> None:
        """Forget unfinished records that Kafka no longer has."""
        self._index.remove(subqueue.origin, list(offsets))
        self._ordering.remove(subqueue.origin, offsets)
        self._instruct(Vanished(subqueue.origin, len(offsets)))

    def _sort(
        self, group: RecordGroup, keys: Sequence[int], claims: dict[int, Claim], copy_below: int, wall_ms: int
    ) -> dict[_Action | Outcome, list[int]]:
        """Return the positions in `group` by action, without the records that stay as they are."""
        valid_keys = [key for key in keys if key]  # 0 stands for a record without a valid key
        executed = {
            key for key, is_executed in zip(valid_keys, self._ledger.executed(valid_keys), strict=True) if is_executed
        }
        # These keys are claimed by a live node, which may be this one, or are waiting for an operator's decision.
        blocked = blocked_keys(claims.values(), self._ledger, own_is_free=False)
        by_action: dict[_Action | Outcome, list[int]] = {}
        action: _Action | Outcome
        for position, key in enumerate(keys):
            # A superseded record of a debounced task must not cancel the task, even if a purge covers that record.
            if key in executed or self._ordering.is_superseded(key, revision_of(group.values[position])):
                action = _Action.REMOVE
            elif self._is_busy(key) and not (key and envelope_or_none(group.values[position])):
                continue  # it is being dead-lettered without a mark, so a copy would be dead-lettered again
            elif not key:
                action = _Action.KEEP
            elif key in blocked or self._is_busy(key):
                # A record is examined for a purge only once, unless it is copied or returns to its subqueue.
                is_last_visit = group.offsets[position] >= copy_below
                must_park = is_last_visit and self._is_purged(group.queue, group.values[position])
                action = _Action.PARK if must_park else _Action.KEEP
            else:
                action = self._action_for(group.queue, group.values[position], claims.get(key), wall_ms)
            stays_in_place = action is _Action.KEEP and group.offsets[position] >= copy_below
            if not stays_in_place:
                by_action.setdefault(action, []).append(position)
        return by_action

    def _action_for(self, queue: QueueId, value: bytes, claim: Claim | None, wall_ms: int) -> _Action | Outcome:
        """Return the action for a task that is neither finished nor in progress."""
        if (envelope := envelope_or_none(value)) is None:
            return _Action.KEEP
        if self._node.rules.is_purged(queue.handler, queue.lane, envelope.submitted_ms, queue.tenant):
            return Outcome.CANCELLED
        # For a task that may have started, expiry counts as a failure, which is recorded when the task is dispatched.
        if 0 < envelope.expires_ms <= wall_ms and not envelope.after and _never_started(claim):
            return Outcome.EXPIRED
        return _Action.KEEP if self._node.rename(queue) is None else _Action.RENAME

    def _is_purged(self, queue: QueueId, value: bytes) -> bool:
        if (envelope := envelope_or_none(value)) is None:
            return False
        return self._node.rules.is_purged(queue.handler, queue.lane, envelope.submitted_ms, queue.tenant)

    def _carry_out(
        self, action: _Action | Outcome, subqueue: Subqueue, group: RecordGroup, claims: dict[int, Claim]
    ) -> None:
        if action is _Action.KEEP:
            self._copy_forward.copy(subqueue, group)
            return
        # The other actions work on the subqueue, so first return to it the tasks that wait in `ordering`.
        ordered_offsets = self._ordering.remove(subqueue.origin, group.offsets)
        self._index.give_back(subqueue.origin, list(ordered_offsets))
        match action:
            case _Action.REMOVE:
                self._index.remove(subqueue.origin, group.offsets)
            case _Action.PARK:
                self._park(subqueue, group)
            case _Action.RENAME:
                self._rename(subqueue, group, claims)
            case outcome:
                self._discard(subqueue, group, outcome)

    def _park(self, subqueue: Subqueue, group: RecordGroup) -> None:
        """Park those of these records that are still waiting."""
        _, offsets, raw_keys, _ = among(group, self._index.take_waiting(subqueue, group.offsets))
        for key, offset in zip(keys_or_zeros(raw_keys), offsets, strict=True):
            self._parked.add(subqueue.origin, key, offset)

    def _rename(self, subqueue: Subqueue, group: RecordGroup, claims: dict[int, Claim]) -> None:
        """Replace these records with copies for the handler's new name."""
        rename_and_lane = self._node.rename(group.queue)
        if rename_and_lane is None:
            return
        rename, lane = rename_and_lane
        header = header_of(group.queue._replace(handler=rename.new, lane=lane, call=None, rejected_by=()))
        values: list[bytes] = []
        for key, value in zip(group.keys, group.values, strict=True):
            has_run = may_have_run(claims.get(decode_key(key)))
            values.append(
                header + renamed(decode_envelope(value), rename, self._node.rules, lane, may_have_run=has_run)
            )
        self._counters["parked_renamed"] += len(values)
        self._copies.start(subqueue.origin, group.offsets, group.keys, values)

    def _discard(self, subqueue: Subqueue, group: RecordGroup, outcome: Outcome) -> None:
        """Discard those of these tasks that are still waiting."""
        taken_offsets = self._index.take_waiting(subqueue, group.offsets)
        _, offsets, raw_keys, values = among(group, taken_offsets)  # only the records at these offsets
        self._counters["parked_cancelled"] += len(offsets)
        if offsets:
            self._delivery.discard(RawRecords(subqueue.origin, raw_keys, values, offsets), outcome)


def _never_started(claim: Claim | None) -> bool:
    """Return whether a task's first record has not been claimed, or was released without a run."""
    return claim is None or decide_claim(claim, 0, session_open=False) is ClaimKind.GO
