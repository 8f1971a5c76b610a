"""Sets aside Kafka records whose tasks cannot be dispatched yet, and detects when that changes.

A record is *parked*, outside its queue, for one of four reasons:

- The open session of another node has claimed its key.
- Its key is in doubt.
- Its task is already in flight on this node, or this node has lent it to another node with free workers.
- Its task is being cancelled, and some node has yet to acknowledge that. That node may be running the task without a
  claim, and marking the task as cancelled now would override its success.

The record is parked until the reason goes away, or until the ledger records the key as executed. Parked keys are polled in
the local replica of the ledger, which costs no network traffic.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from itertools import islice

from quorate.cluster.node.counters import add_count
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Claim, ClaimState

POLL_S = 0.05
POLL_KEYS_MAX = 500
PARKED_RECORD_BYTES = 400  # the estimated memory per parked key

Entry = tuple[RecordOrigin, int]  # a record's queue and partition, and its offset


def blocked_keys(claims: Collection[Claim], ledger: Ledger, *, own_is_free: bool) -> set[int]:
    """Return the keys that are in doubt or claimed by an open session.

    If `own_is_free` is true, a claim of this node's own session blocks its key only if it is in doubt. The code that
    runs claimed tasks (`TaskLife`) deals with the node's other claims itself.
    """
    active = [claim for claim in claims if claim.standing()]  # leaves out failed and released claims
    if not active:
        return set()
    open_sessions = {session.number for session in ledger.sessions() if session.open}
    if own_is_free:
        open_sessions.discard(ledger.session or 0)
    return {claim.key for claim in active if claim.state is ClaimState.IN_DOUBT or claim.session in open_sessions}


class ParkedRecords:
    """The parked records, by key.

    A key can stay in doubt for a long time, so such keys are kept apart. They are polled again only after the ledger
    reports that some key is no longer in doubt.

    Attributes:
        counts: The number of parked records in each queue and partition.
    """

    def __init__(self, ledger: Ledger, node: NodeState) -> None:
        self._ledger = ledger
        self._node = node
        self._polled: dict[int, list[Entry]] = {}
        self._in_doubt: dict[int, list[Entry]] = {}
        self._doubts_ended = 0  # the ledger's count of ended doubts at the last poll
        self._next_poll_s = 0.0
        self.counts: Counter[RecordOrigin] = Counter()

    def __len__(self) -> int:
        return len(self._polled) + len(self._in_doubt)

    @property
    def next_poll_s(self) -> float | None:
        """When `poll` is next due, or None if nothing is being polled."""
        return self._next_poll_s if self._polled else None

    def in_doubt(self) -> Counter[RecordOrigin]:
        """Count the records whose keys are in doubt."""
        return Counter(origin for entries in self._in_doubt.values() for origin, _ in entries)

    def add(self, origin: RecordOrigin, key: int, offset: int) -> None:
        self._polled.setdefault(key, self._in_doubt.pop(key, [])).append((origin, offset))
        self.counts[origin] += 1

    def remove(self, origin: RecordOrigin, keys: Iterable[int], offsets: Container[int]) -> None:
        """Forget the records of these keys that are at these offsets."""
        self._discard(keys, lambda entry: entry[0] == origin and entry[1] in offsets)

    def _discard(self, keys: Iterable[int], is_gone: Callable[[Entry], bool]) -> None:
        """Forget those records of these keys for which `is_gone` returns true."""
        for key in keys:
            by_key = self._polled if key in self._polled else self._in_doubt
            entries = by_key.get(key, [])
            self._uncount([entry for entry in entries if is_gone(entry)])
            entries[:] = [entry for entry in entries if not is_gone(entry)]
            if not entries:
                by_key.pop(key, None)

    def close(self, assignment: int) -> None:
        """Forget the records of an assignment that has ended."""
        self._discard([*self._polled, *self._in_doubt], lambda entry: entry[0].assignment == assignment)

    def poll(self, is_busy: Callable[[int], bool], now: float) -> tuple[list[Entry], list[Entry]]:
        """Remove the records that need no longer be parked, and return them as `(finished, free)`.

        The keys of the `finished` records have been executed, and the `free` records may be dispatched again.
        `is_busy(key)` says whether the task is in flight on this node or has been lent to another node.
        """
        if now < self._next_poll_s or not self:
            return [], []
        self._next_poll_s = now + POLL_S
        # The ledger's counter of resolved doubts has changed, so poll the keys in doubt again.
        if (ended := self._ledger.doubts_ended()) != self._doubts_ended:
            self._doubts_ended, self._polled, self._in_doubt = ended, self._polled | self._in_doubt, {}
        # Keys that stay blocked are inserted again at the end, so every key is polled eventually.
        keys = list(islice(self._polled, POLL_KEYS_MAX))
        # Read the claims before asking which keys are executed. Executing a key removes its claim, so in the opposite
        # order, a key that is executed between the two reads would look free.
        claims = self._ledger.claims_among(keys)
        blocked = blocked_keys(claims, self._ledger, own_is_free=True) | self._node.unacknowledged_cancels(keys)
        doubted = {claim.key for claim in claims if claim.state is ClaimState.IN_DOUBT}
        finished: list[Entry] = []
        free: list[Entry] = []
        for key, is_executed in zip(keys, self._ledger.executed(keys), strict=True):
            entries = self._polled.pop(key)
            if is_executed:
                finished += entries
            elif key in blocked or is_busy(key):
                (self._in_doubt if key in doubted else self._polled)[key] = entries
            else:
                free += entries
        self._uncount(finished + free)
        return finished, free

    def _uncount(self, entries: Sequence[Entry]) -> None:
        for origin, _ in entries:
            add_count(self.counts, origin, -1)
