"""Raises an exception in another thread, which gets it at its next bytecode."""

from __future__ import annotations

import ctypes
import threading
from contextlib import suppress


class _Withdrawn(BaseException):
    """Replaces a pending interrupt."""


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
