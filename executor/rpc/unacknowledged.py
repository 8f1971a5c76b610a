"""Tracks a remote worker's running tasks and the results that the node has not acknowledged.

Messages can be lost when a stream breaks, so each result message has a serial number and is kept until the node
acknowledges it. On reconnecting, the worker lists all tasks that are tracked here and resends the results.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from quorate.executor.rpc import workers_pb2 as pb


class UnacknowledgedResults:
    """The tasks of one session: a worker's registration with a node, which can outlast several streams.

    `session` is the node's token for it, and is empty until the node has accepted the worker. Tasks are identified by
    the numbers that the node gave them.
    """

    def __init__(self) -> None:
        self.session = ""
        self._running: set[int] = set()
        self._sent: deque[pb.TasksEnded] = deque()
        self._serial = 0

    def begin(self, session: str) -> None:
        """Start a new session and discard the state of the old one."""
        self.session = session
        self._running.clear()
        self._sent.clear()
        self._serial = 0

    def started(self, numbers: Iterable[int]) -> None:
        self._running.update(numbers)

    def ended(self, ends: Sequence[pb.TaskEnd]) -> pb.TasksEnded:
        """Return the next result message, and keep it until it is acknowledged."""
        self._serial += 1
        message = pb.TasksEnded(serial=self._serial, tasks=ends)
        self._sent.append(message)
        self._running.difference_update(end.number for end in ends)
        return message

    def acknowledge(self, serial: int) -> None:
        """Discard the messages up to and including `serial`, which the node has received."""
        while self._sent and self._sent[0].serial <= serial:
            self._sent.popleft()

    def messages(self) -> list[pb.TasksEnded]:
        """Return the messages to resend."""
        return list(self._sent)

    def numbers(self) -> list[int]:
        """Return the numbers of the tasks that are running or have an unacknowledged result."""
        return sorted(self._running | {end.number for message in self._sent for end in message.tasks})

    @property
    def is_empty(self) -> bool:
        """Whether all tasks have ended and their results are acknowledged."""
        return not self._running and not self._sent
