"""An exclusive file lock, which is released when its process exits."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from quorate.cluster.clocks import polling

POLL_S = 0.1


@contextmanager
def exclusive_lock(path: Path, timeout_s: float, on_wait: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Create and lock the file. `on_wait` is called once if another process holds the lock.

    Raises `TimeoutError` after `timeout_s`, or another `OSError` if the file cannot be used.
    """
    import fcntl  # imported late: not available on Windows

    with path.open("w") as lock:
        for attempt, _ in enumerate(polling(timeout_s, POLL_S)):
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if not attempt:
                on_wait()
        else:
            raise TimeoutError(f"{path} is locked by another process")
        yield
