"""Decides when the tasks that are suspected of killing their node may run.

A task is identified by its integer *key*. Before a suspect runs, the node *claims* it in the ledger, the state that
Raft replicates. The claims that a dead node leaves behind show which tasks were in flight.

When a node dies, nothing records which of its tasks caused the death. A task that was in flight during two deaths is a
*suspect*. If one more death would dead-letter a suspect, it runs *in isolation*: the node claims no other suspect beside
it, so the ledger ties that death to it alone. Waiting suspects hold no claim and are not blamed. Suspects whose retry
policy allows further deaths cannot be dead-lettered by the next one, so they run concurrently.

Other tasks could kill the node during an isolated run. So the node stops dispatching when such suspects arrive,
and starts each of them when nothing else is running. After `EXCLUSIVE_S`, they run alongside tasks that are not
suspects, so that a long task starves neither group.
"""

from __future__ import annotations

from collections.abc import Callable

EXCLUSIVE_S = 30.0


class Isolation:
    """The suspects of one node. Their number is bounded by what is dispatched.

    Attributes:
        waiting: Whether each waiting suspect needs isolation, by key, in order of arrival.
        admitted: The same for the suspects that may be claimed and run.
        exclusive_until: When the node dispatches other tasks again, or None if it does so now.
    """

    def __init__(self) -> None:
        self.waiting: dict[int, bool] = {}
        self.admitted: dict[int, bool] = {}
        self.exclusive_until: float | None = None

    def add(self, key: int, now: float, *, needs_isolation: bool) -> None:
        """Let a suspect wait for its turn. The first one that needs isolation stops the dispatching of other tasks."""
        if needs_isolation and not self._is_needed():
            self.exclusive_until = now + EXCLUSIVE_S
        self.waiting[key] = needs_isolation

    def remove(self, key: int) -> None:
        """Forget a key, whether it is waiting, admitted or no suspect at all."""
        self.waiting.pop(key, None)
        self.admitted.pop(key, None)

    def admit(self, now: float, is_busy: Callable[[], bool]) -> int | None:
        """Return the next suspect that may be claimed now, if any. `is_busy()` says whether other tasks are running."""
        if self.exclusive_until is not None and (now >= self.exclusive_until or not self._is_needed()):
            self.exclusive_until = None
        # Nothing joins a suspect that runs in isolation.
        if not self.waiting or any(self.admitted.values()):
            return None
        key, needs_isolation = next(iter(self.waiting.items()))
        if needs_isolation and (self.admitted or (self.exclusive_until is not None and is_busy())):
            return None
        self.admitted[key] = self.waiting.pop(key)
        return key

    def _is_needed(self) -> bool:
        """Return whether any waiting or admitted suspect needs isolation."""
        return any(self.admitted.values()) or any(self.waiting.values())
