"""Lets a handler lend out its worker slot while it waits for other tasks.

Otherwise, waiting handlers could fill all slots and deadlock. `Client.wait` and `result` use this module. It has no
effect outside a worker.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_here = threading.local()


def tell_waiting_by(tell: Callable[[bool], None]) -> None:
    """Register a callback for this handler thread. It receives `True` when a wait starts and `False` when it ends."""
    _here.tell = tell


@contextmanager
def waiting_for_tasks() -> Iterator[None]:
    tell: Callable[[bool], None] | None = getattr(_here, "tell", None)
    if tell is None:
        yield
        return
    tell(True)
    try:
        yield
    finally:
        tell(False)
