"""Records why workers had to be replaced, so that `quorate explain` and `quorate doctor` can report repeated cases."""

from __future__ import annotations

from collections.abc import Iterable

REPEATED = 3  # this many replacements within `WINDOW_S` are reported
WINDOW_S = 3600.0


class Replacements:
    """The recent replacements of each handler's workers. Any thread may look up a handler in `notes`."""

    def __init__(self) -> None:
        self.notes: dict[str, str] = {}
        self._times_s: dict[str, list[float]] = {}  # the last `REPEATED`, oldest first

    def record(self, handlers: Iterable[str], why: str, now: float) -> None:
        """Record that a worker which has run these handlers is replaced."""
        for handler in handlers:
            times_s = self._times_s[handler] = [*self._times_s.get(handler, ()), now][-REPEATED:]
            if len(times_s) == REPEATED and now - times_s[0] < WINDOW_S:
                self.notes[handler] = f"the handler's workers are replaced repeatedly, the last one because {why}"

    def expire(self, now: float) -> None:
        for handler, times_s in list(self._times_s.items()):
            if now - times_s[0] >= WINDOW_S:
                self.notes.pop(handler, None)
            if now - times_s[-1] >= WINDOW_S:
                del self._times_s[handler]
