"""The registry of this process's clients, which resets them after a fork.

A client reserves keys in blocks. After a fork, as with `multiprocessing` or `gunicorn --preload`, parent and child
would submit different tasks under the same keys, and these would count as one task. So in the child, each client
discards its keys and gets a new *transport*, the object that holds its connections.

The child never uses the inherited gRPC channels. It does not close them either, because that could abort the parent's
calls.
"""

from __future__ import annotations

import os
from typing import Protocol
from weakref import WeakSet

from quorate.cluster.client.transport import Transport


class Movable(Protocol):
    """A blocking or asyncio client."""

    def move(self, transport: Transport | None = None) -> Transport:
        """Switch to `transport` or a new one, discard the reserved keys, and return the previous transport."""


clients: WeakSet[Movable] = WeakSet()
inherited: list[Transport] = []  # transports of parent processes, kept alive until exit


def _reset_after_fork() -> None:
    inherited.extend(client.move() for client in list(clients))


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_reset_after_fork)
