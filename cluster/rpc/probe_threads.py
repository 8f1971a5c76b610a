"""The threads that probe nodes for blocking clients. Those that use grpcio are ended before a fork.

The probe of a silent node outlives the call that started it. If any thread is inside gRPC at a fork, gRPC skips its
fork handlers, and the child may crash.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable

END_WITHIN_S = 5.0
INTERRUPT_EVERY_S = 0.01  # a thread that has not yet sent its probe misses the first interrupt

_interrupts: dict[threading.Thread, Callable[[], None]] = {}


def start_probe_thread(probe: Callable[[], None], interrupt: Callable[[], None] | None) -> None:
    """Run `probe` in a new thread. `interrupt` should make it return, or is None if a fork need not wait."""

    def run() -> None:
        try:
            probe()
        finally:
            _interrupts.pop(thread, None)

    thread = threading.Thread(target=run, name="quorate-probe", daemon=True)
    if interrupt is not None:
        _interrupts[thread] = interrupt
    thread.start()


def _end_probes() -> None:
    deadline = time.monotonic() + END_WITHIN_S
    for thread, interrupt in _interrupts.copy().items():
        while thread.is_alive() and time.monotonic() < deadline:
            interrupt()
            thread.join(INTERRUPT_EVERY_S)


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(before=_end_probes, after_in_child=_interrupts.clear)
