"""Finds the lost keys among those that a node's dependents wait for.

A key is lost in two cases:

- It has no outcome and no record in Kafka, and was issued before a ledger was lost or Kafka deleted tasks. Any other
  key without a record may still be submitted.
- It is dead, has no link, and is no longer in the dead-letter queue.

Only an absence shows either, so a suspect is confirmed against current data: first Kafka's, and then the ledger's.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import takewhile
from typing import NamedTuple, Protocol

from quorate.cluster.node.dependencies.links import Keys, Outcomes, linked_key
from quorate.consensus import KeySet

KEPT_S = 10.0  # long enough to read the dependents again; after that, a key that was submitted late counts again
SCAN_PAUSE_FACTOR = 4  # the scans of Kafka take at most a fifth of the time
DISCARDED = "was discarded"


class Watched(NamedTuple):
    """The keys that dependents wait for: `unfinished` tasks to finish, and `dead` ones to be retried."""

    unfinished: KeySet
    dead: Collection[int]


class Loss(NamedTuple):
    """An event in which the tasks with keys `below` this one may have been lost. `cause` describes it."""

    below: int
    cause: str


class Evidence(Protocol):
    """What the search reads. A method that waits raises an exception if it fails, which ends the search."""

    def now(self) -> float: ...

    def losses(self) -> Sequence[Loss]: ...

    def watched(self, without: KeySet) -> Watched:
        """Return the keys that this node's dependents wait for, except for the unfinished ones in `without`."""

    def live_keys(self) -> Iterable[int]:
        """Return the keys of all tasks that are running, or have an unfinished record in Kafka."""

    def dead_letters(self, *, is_current: bool) -> Keys:
        """Return the keys in the dead-letter queue. With `is_current`, first catch up with Kafka."""

    def barrier(self) -> None:
        """Wait until the local replica of the ledger is current."""


class LossSearch:
    """Searches whenever `search` is called. For one thread.

    Attributes:
        lost: The reason for each lost key, as the rest of a sentence that starts with "task KEY". It is copied on write.
    """

    def __init__(self, ledger: Outcomes, evidence: Evidence) -> None:
        self._ledger = ledger
        self._evidence = evidence
        self.lost: Mapping[int, str] = {}
        self._found_at: dict[int, float] = {}
        self._losses: Sequence[Loss] = ()
        self._survivors = KeySet()  # the keys that were live at the last scan since `_losses` changed
        self._next_scan_s = 0.0

    def search(self) -> None:
        evidence = self._evidence
        if expired := [key for key, at_s in self._found_at.items() if evidence.now() >= at_s + KEPT_S]:
            for key in expired:
                del self._found_at[key]
            self.lost = {key: self.lost[key] for key in self._found_at}
        if (losses := evidence.losses()) != self._losses:
            self._losses, self._survivors = losses, KeySet()
        watched = evidence.watched(self._survivors)
        self._add(self._discarded([key for key in watched.dead if key not in self.lost]))
        below = max((loss.below for loss in losses), default=0)
        suspects = [key for key in takewhile(below.__gt__, watched.unfinished) if key not in self.lost]
        if suspects and evidence.now() >= self._next_scan_s:
            self._add(self._vanished(suspects, below))

    def _add(self, found: Mapping[int, str]) -> None:
        if found:
            self._found_at |= dict.fromkeys(found, self._evidence.now())
            self.lost = {**self.lost, **found}

    def _discarded(self, keys: list[int]) -> dict[int, str]:
        for is_current in (False, True):
            if not keys:
                return {}
            dead_letters = self._evidence.dead_letters(is_current=is_current)
            keys = [key for key in keys if key not in dead_letters]
        self._evidence.barrier()  # a retry has its link before its task leaves the dead-letter queue
        return {key: DISCARDED for key in keys if not linked_key(key, self._ledger)}

    def _vanished(self, keys: list[int], below: int) -> dict[int, str]:
        started_s, survivors = self._evidence.now(), KeySet()
        try:
            for key in filter(below.__gt__, self._evidence.live_keys()):
                survivors.add(key)
        finally:
            ended_s = self._evidence.now()
            self._next_scan_s = ended_s + SCAN_PAUSE_FACTOR * (ended_s - started_s)
        self._evidence.barrier()  # a task has its outcome before its record is finished
        self._survivors = survivors
        return {key: self._reason(key) for key in keys if key not in survivors and self._ledger.outcome(key) is None}

    def _reason(self, key: int) -> str:
        causes = "; ".join(loss.cause for loss in self._losses if key < loss.below)
        return f"has neither an outcome nor a record in Kafka: {causes}"
