"""Lets a handler free its worker slot for other work while it waits for other tasks.

Otherwise, waiting handlers could fill all slots and deadlock. `Client.wait` and `result` use this module. It has no
effect outside a worker.

The worker registers a listener, which tells the node when a wait starts and ends. The node may run one more task in the
meantime.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_thread_state = threading.local()


def set_wait_listener(listener: Callable[[bool], None]) -> None:
    """Register a callback for this handler thread. It receives `True` when a wait starts and `False` when it ends."""
    _thread_state.listener = listener


@contextmanager
def waiting_for_tasks() -> Iterator[None]:
    """Notify this thread's listener, if it has one, that the `with` block waits for other tasks."""
    listener: Callable[[bool], None] | None = getattr(_thread_state, "listener", None)
    if listener is None:
        yield
        return
    listener(True)
    try:
        yield
    finally:
        listener(False)
