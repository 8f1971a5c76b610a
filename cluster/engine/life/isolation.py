"""Decides when the tasks that are suspected of killing their node may run.

A task can kill its node, for example by exhausting the memory, but nothing records which task it was. The cluster only
knows which tasks the dead node had *claimed*, that is, had obtained the right to run. It blames the death on all of
them, and dead-letters a task that has been blamed too often. This module protects the innocent ones.

A task that was blamed for two deaths is a *suspect*. It waits here, unclaimed and therefore safe from blame, until it
is admitted. Suspects are admitted in order of arrival, and normally run concurrently.

A suspect *needs isolation* if one more death would dead-letter it. Two rules then apply:

1. It never runs together with another suspect.
2. It does not run together with ordinary tasks, which could also kill the node. The node stops dispatching those, and
   admits the suspect when the running ones have finished. This rule is lifted after `EXCLUSIVE_S`, so that one long
   task cannot starve either the suspects or the ordinary tasks.
"""

from __future__ import annotations

from collections.abc import Callable

EXCLUSIVE_S = 30.0


class Isolation:
    """The suspects of one node, by task key (integer ID). Only dispatched tasks arrive here, which bounds their number.

    Attributes:
        waiting: Maps each waiting suspect to whether it needs isolation, in order of arrival.
        admitted: Maps each suspect that may be claimed and run to whether it needs isolation.
        exclusive_until: The time until which ordinary tasks are held back (rule 2), or None if they are not.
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
        # Admit no other suspect while one runs in isolation.
        if not self.waiting or any(self.admitted.values()):
            return None
        key, needs_isolation = next(iter(self.waiting.items()))
        if needs_isolation:
            if self.admitted:  # rule 1: wait for the other suspects to finish
                return None
            if self.exclusive_until is not None and is_busy():  # rule 2: wait for the ordinary tasks to finish
                return None
        self.admitted[key] = self.waiting.pop(key)
        return key

    def _is_needed(self) -> bool:
        """Return whether any waiting or admitted suspect needs isolation."""
        return any(self.admitted.values()) or any(self.waiting.values())
