"""Runs the tasks that are suspected of killing their node one at a time (pure).

When a node dies, nothing records which of its tasks caused the death. A task that was in flight during two deaths is a
*suspect*. A node claims only one suspect at a time, so the ledger ties a further death to that task alone, and the
suspects that are still waiting hold no claim and are not blamed.

Other tasks could kill the node while a suspect runs. So the node stops dispatching when suspects arrive, and starts each
suspect when nothing else is running. This lasts for `EXCLUSIVE_S` at most. After that the remaining suspects still run
one at a time, but alongside other tasks, so that a long task starves neither group.
"""

from __future__ import annotations

from collections.abc import Callable

EXCLUSIVE_S = 30.0


class Isolation:
    """The suspects of one node, by key, in order of arrival. Their number is bounded by what is dispatched."""

    def __init__(self) -> None:
        self.waiting: dict[int, None] = {}
        self.current: int | None = None
        self.exclusive_until: float | None = None  # None: other tasks are dispatched as usual

    def add(self, key: int, now: float) -> None:
        if not self.waiting and self.current is None:
            self.exclusive_until = now + EXCLUSIVE_S
        self.waiting[key] = None

    def remove(self, key: int) -> None:
        """Forget a key, whether it is waiting, current or no suspect at all."""
        self.waiting.pop(key, None)
        if self.current == key:
            self.current = None

    def admit(self, now: float, is_busy: Callable[[], bool]) -> int | None:
        """Return the suspect that may be claimed now, if any. `is_busy()` says whether other tasks are running."""
        is_empty = not self.waiting and self.current is None
        if self.exclusive_until is not None and (is_empty or now >= self.exclusive_until):
            self.exclusive_until = None
        if self.current is not None or not self.waiting or (self.exclusive_until is not None and is_busy()):
            return None
        self.current = next(iter(self.waiting))
        del self.waiting[self.current]
        return self.current
