"""A file that one process at a time may hold. The lock ends with its process (shell)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

LOOK_S = 0.1


@contextmanager
def held_alone(path: Path, within_s: float, waits: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Makes the file. `waits()` is called once if another process holds it. Raises `OSError`: a `TimeoutError` after `within_s`."""
    import fcntl  # only where nodes can run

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
