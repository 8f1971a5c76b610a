"""Wakes the calls that wait for a task when the local replica of the ledger shows that it has finished."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from itertools import compress


class Waiters:
    """Thread-safe. `executed` returns for each key whether its task has finished."""

    def __init__(self, executed: Callable[[Sequence[int]], Sequence[bool]]) -> None:
        self._executed = executed
        self._keys: dict[threading.Event, int] = {}

    def wait(self, key: int, timeout_s: float) -> None:
        """Return when the task has finished, or after the timeout."""
        finished = threading.Event()
        self._keys[finished] = key  # before the lookup, so that no change is missed
        try:
            if not self._executed([key])[0]:
                finished.wait(timeout_s)
        finally:
            del self._keys[finished]

    def ledger_changed(self) -> None:
        if keys := self._keys.copy():  # the copy is atomic
            for finished in compress(keys, self._executed(list(keys.values()))):
                finished.set()
