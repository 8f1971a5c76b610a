"""An exclusive file lock, which is released when its process exits."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

POLL_S = 0.1


@contextmanager
def exclusive_lock(path: Path, timeout_s: float, on_wait: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Create and lock the file. `on_wait` is called once if another process holds the lock.

    Raises `TimeoutError` after `timeout_s`, or another `OSError` if the file cannot be used.
    """
    import fcntl  # imported late: not available on Windows

    deadline, has_notified = time.monotonic() + timeout_s, False
    with path.open("w") as lock:
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    raise TimeoutError(f"{path} is locked by another process") from None
            if not has_notified:
                has_notified = True
                on_wait()
            time.sleep(POLL_S)
        yield
