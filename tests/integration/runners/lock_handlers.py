"""Handlers that compete for locks of the standard library that are taken through a Python function."""

from __future__ import annotations

import _imp
import importlib.util
import logging
import queue
import sys
import threading
import time
from pathlib import Path

from quorate.executor import handler

log_handler, shared_queue, waiters = logging.StreamHandler(), queue.Queue(), []
# For each lock: how to acquire it, how to release it, and an ordinary call that needs it.
LOCKS = {
    "import": (_imp.acquire_lock, _imp.release_lock, lambda: importlib.util.find_spec("no_such_module")),
    "logging": (log_handler.acquire, log_handler.release, log_handler.flush),
    "queue": (shared_queue.mutex.acquire, shared_queue.mutex.release, lambda: shared_queue.put(1)),
}


def _await(condition):
    while not condition():
        time.sleep(0.01)


def _has_waiter():
    return waiters and sys._current_frames()[waiters[0]].f_code.co_name in ("__enter__", "acquire", "flush")


@handler
def hold(lock: str, folder: str) -> None:
    """Hold the lock until the file `release` exists, and use it again when `again` exists."""
    acquire, release, use = LOCKS[lock]
    acquire()
    Path(folder, "held").touch()
    _await(_has_waiter)
    Path(folder, "awaited").touch()
    _await(Path(folder, "release").exists)
    release()
    _await(Path(folder, "again").exists)
    use()


@handler
def use_and_spin(lock: str) -> None:
    waiters.append(threading.get_ident())
    LOCKS[lock][2]()
    while True:
        pass
