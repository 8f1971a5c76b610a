"""Keeps a process that a handler forks from acting as the worker.

The child has no connection to the node, and exits when the handler returns in it. Until then it behaves like an
ordinary program: signals have their default effects, and its output is not captured with the task.
"""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable, Sequence
from typing import NoReturn


class ForkGuard:
    """Detects forks. In a child, `is_child` is set and the `on_fork` callbacks run immediately after the fork."""

    def __init__(self, sockets: Sequence[socket.socket], on_fork: Callable[[], None]) -> None:
        self.is_child = False
        self.on_fork = [on_fork]
        self._sockets = sockets
        os.register_at_fork(after_in_child=self._after_fork)

    def exit_child(self) -> NoReturn:
        """Exit the child process after the handler has returned in it."""
        os._exit(0)

    def _after_fork(self) -> None:
        self.is_child = True
        for each in self._sockets:
            os.close(each.detach())
        for number in (signal.SIGTERM, signal.SIGALRM, signal.SIGUSR1):
            signal.signal(number, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        for call in self.on_fork:
            call()
