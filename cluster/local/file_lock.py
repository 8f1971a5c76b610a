"""An exclusive file lock, which is released when its process exits (shell)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

LOOK_S = 0.1


@contextmanager
def held_alone(path: Path, within_s: float, waits: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Create and lock the file. `waits` is called once if another process holds the lock.

    Raises `TimeoutError` after `within_s`, or another `OSError` if the file cannot be used.
    """
    import fcntl  # imported late: not available on Windows

    deadline, is_told = time.monotonic() + within_s, False
    with path.open("w") as lock:
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    raise TimeoutError(f"{path} is locked by another process") from None
            if not is_told:
                is_told = True
                waits()
            time.sleep(LOOK_S)
        yield
