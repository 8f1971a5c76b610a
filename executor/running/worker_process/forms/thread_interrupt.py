"""Raises an exception in another thread, which gets it at its next bytecode.

If that bytecode is in a Python function that acquires or releases a lock, the lock stays held forever, and every other
thread that needs it hangs. A thread that waits for a lock is in exactly that position. `is_at_lock` recognizes the
functions of the standard library that guard imports, logging, and the conditions on which queues and pools are built.
"""

from __future__ import annotations

import ctypes
import gc
import sys
import threading
from contextlib import suppress
from types import FrameType

_IMPORT_MACHINERY = "importlib._bootstrap"  # takes locks in many of its functions
_LOCK_FUNCTIONS = {
    "logging": {"Handler.acquire", "Handler.release", "_acquireLock", "_releaseLock"},
    "threading": {"Condition.__enter__", "Condition.__exit__"},
}


class _Withdrawn(BaseException):
    """Replaces a pending interrupt."""


def is_at_lock(thread: int) -> bool:
    """Return whether an exception that is raised now in the thread with this ident could leave a lock held."""
    frame = _current_frame(thread)
    if frame is None:
        return False
    module = str(frame.f_globals.get("__name__"))
    return module == _IMPORT_MACHINERY or frame.f_code.co_qualname in _LOCK_FUNCTIONS.get(module, ())


def _current_frame(thread: int) -> FrameType | None:
    # Python 3.11 can deadlock if it collects garbage during this call: https://github.com/python/cpython/issues/106883
    must_pause = sys.version_info < (3, 12) and gc.isenabled()
    if must_pause:
        gc.disable()
    try:
        return sys._current_frames().get(thread)
    finally:
        if must_pause:
            gc.enable()


def raise_in_thread(thread: int, why: type[BaseException]) -> None:
    """Raise `why` asynchronously in the thread with this ident."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(why))


def withdraw_interrupt() -> None:
    """Discard the calling thread's pending exception, if any, by replacing it with one that is caught here.

    The C API can also clear the exception. But Python 3.11 then keeps looking for one, and hangs as soon as a debugger,
    profiler or coverage tool traces a call.
    """
    with suppress(_Withdrawn):
        raise_in_thread(threading.get_ident(), _Withdrawn)
        while True:  # the exception arrives at this loop's jump at the latest
            pass
