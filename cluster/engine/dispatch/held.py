"""Holds Kafka records whose tasks cannot be dispatched for now, until they can be or need not be.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome.

A record is held while another session has claimed its key, while the key is *in doubt* (an operator must decide whether
it took effect), or while the key is already in flight. Held records wait outside their queues. The local replica of the
ledger is polled for them, which costs no network traffic.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import islice

from quorate.cluster.engine.dispatch.instructions import Ledger
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Claim, ClaimState

POLL_S = 0.05
POLL_KEYS_MAX = 500
HELD_RECORD_BYTES = 400  # the estimated memory per held key

Entry = tuple[RecordOrigin, int]  # a record's queue and partition, and its offset


def blocked_keys(claims: Collection[Claim], ledger: Ledger, *, own_is_free: bool) -> set[int]:
    """Return the keys that are in doubt or held by an open session.

    With `own_is_free`, claims of this node's session do not count, because the code that runs claimed tasks
    (`TaskLife`) resolves those itself.
    """
    active = [claim for claim in claims if claim.standing()]  # held or in doubt
    if not active:
        return set()
    holders = {session.number for session in ledger.sessions() if session.open}
    if own_is_free:
        holders.discard(ledger.session or 0)
    return {claim.key for claim in active if claim.state is ClaimState.IN_DOUBT or claim.session in holders}


class HeldRecords:
    """Held records by key. Those in doubt are only polled after some doubt has been resolved.

    Attributes:
        counts: The number of held records in each queue and partition.
    """

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._polled: dict[int, list[Entry]] = {}
        self._in_doubt: dict[int, list[Entry]] = {}
        self._doubts_ended = 0
        self._poll_s = 0.0
        self.counts: Counter[RecordOrigin] = Counter()

    def __len__(self) -> int:
        return len(self._polled) + len(self._in_doubt)

    @property
    def next_poll_s(self) -> float | None:
        """When `poll` is next due, or None if nothing is being polled."""
        return self._poll_s if self._polled else None

    def in_doubt(self) -> Counter[RecordOrigin]:
        """Count the records whose keys are in doubt."""
        return Counter(origin for entries in self._in_doubt.values() for origin, _ in entries)

    def add(self, origin: RecordOrigin, key: int, offset: int) -> None:
        self._polled.setdefault(key, self._in_doubt.pop(key, [])).append((origin, offset))
        self.counts[origin] += 1

    def discard(self, keys: Iterable[int], is_gone: Callable[[Entry], bool]) -> None:
        """Forget those records of these keys for which `is_gone` returns true."""
        for key in keys:
            by_key = self._polled if key in self._polled else self._in_doubt
            entries = by_key.get(key, [])
            self._uncount([entry for entry in entries if is_gone(entry)])
            entries[:] = [entry for entry in entries if not is_gone(entry)]
            if not entries:
                by_key.pop(key, None)

    def close(self, assignment: int) -> None:
        """Forget the records of an assignment (one period of owning a partition) that has ended."""
        self.discard([*self._polled, *self._in_doubt], lambda entry: entry[0].assignment == assignment)

    def poll(self, is_busy: Callable[[int], bool], now: float) -> tuple[list[Entry], list[Entry]]:
        """Remove and return the records whose keys were executed, and those that may be dispatched again.

        `is_busy(key)` says whether the key is in flight on this node or lent by it.
        """
        if now < self._poll_s or not self:
            return [], []
        self._poll_s = now + POLL_S
        # The ledger's counter of resolved doubts has changed, so poll the keys in doubt again.
        if (ended := self._ledger.doubts_ended()) != self._doubts_ended:
            self._doubts_ended, self._polled, self._in_doubt = ended, self._polled | self._in_doubt, {}
        # Keys that stay blocked are inserted again at the end, so all keys get their turn.
        keys = list(islice(self._polled, POLL_KEYS_MAX))
        claims = self._ledger.claims_among(keys)  # first, because a claim disappears when its key is executed
        blocked = blocked_keys(claims, self._ledger, own_is_free=True)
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
            self.counts[origin] -= 1
            if not self.counts[origin]:
                del self.counts[origin]
