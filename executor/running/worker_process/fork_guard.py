"""Keeps a process that a handler forks from acting as the worker.

The child has no connection to the node, and exits when the handler returns in it. Until then it behaves like an
ordinary program: signals have their default effects, and its output is not captured with the task.
"""

from __future__ import annotations

import os
import signal
import socket
import threading
from collections.abc import Callable, Sequence
from typing import NoReturn

_HANDLED = (signal.SIGINT, signal.SIGTERM, signal.SIGALRM, signal.SIGUSR1)  # the signals that a worker handles


class ForkGuard:
    """Detects forks. In a child, `is_child` is set and the `on_fork` callbacks run immediately after the fork."""

    def __init__(self, sockets: Sequence[socket.socket], on_fork: Callable[[], None]) -> None:
        self.is_child = False
        self.on_fork = [on_fork]
        self._sockets = sockets
        self._forking = threading.local()
        os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._after_fork)

    def exit_child(self) -> NoReturn:
        """Exit the child process after the handler has returned in it."""
        os._exit(0)

    def _block(self) -> None:
        """Hold signals back until the child has its default handlers. The worker's handlers would swallow them."""
        self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED)

    def _unblock(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self._forking.mask)

    def _after_fork(self) -> None:
        try:
            if not self.is_child:  # a child's own children inherit whatever it has set up
                self._detach()
        finally:
            self._unblock()

    def _detach(self) -> None:
        """In the child, close the worker's sockets, restore the default signal handlers and call `on_fork`."""
        self.is_child = True
        for each in self._sockets:
            os.close(each.detach())
        for number in _HANDLED:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
        for call in self.on_fork:
            call()
