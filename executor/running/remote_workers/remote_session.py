"""The node's state machine for one remote worker: its open tasks, its results and its connection.

The node numbers each task that it sends. A task is *open* until its result arrives, and only results of open tasks
count. The worker starts tasks in order of their numbers, up to `slots` at a time. The running tasks are therefore the
oldest open ones, and the worker does not need to report starts.

If the connection breaks, the worker has `return_s` seconds to reconnect and resume the session without losing anything.
After that the worker is considered gone, and each open task counts as a failed attempt.

A worker that is gone may in fact still be running. Tasks that must not run twice are safe nevertheless: the worker runs
them only under a lease, and a session does not end before they have stopped or the lease has expired.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from enum import StrEnum
from itertools import islice

from quorate.executor.running.ipc.result_row import ResultRow

# A worker that is silent this long counts as disconnected. It is the time of five heartbeats, and shorter than a lease.
SILENCE_S = 5.0
# The time allowed for reconnecting. It is enough for a switch or proxy to restart; more would delay the tasks of a dead
# machine.
RETURN_S = 10.0
# How long after a task's timeout the node stops waiting for it. The worker should enforce the timeout itself.
GIVE_UP_S = 10.0


class SessionState(StrEnum):
    CONNECTED = "connected"
    DISCONNECTED = "disconnected"  # but may still resume
    GONE = "gone"


class RemoteSession:
    """The session of one remote worker.

    Attributes:
        return_s: How long the worker may stay disconnected.
        received: The serial number of the last result message, by which repeated messages are recognized.
        given_up: Tasks that the node no longer waits for, and whose end the worker has not reported.
        lease_ends_s: The latest time until which the worker was allowed to run leased tasks.
        is_ending: The node has given up on the worker, and only waits for its leased tasks to stop.
    """

    def __init__(self, slots: int, now: float, return_s: float = RETURN_S) -> None:
        self.slots = slots
        self.return_s = return_s
        self.state = SessionState.CONNECTED
        self.received = 0
        self.given_up: set[int] = set()
        self.lease_ends_s = now
        self.is_ending = False
        self._leased: set[int] = set()  # the open and given-up tasks that need the lease
        self._open: dict[int, float | None] = {}  # task number -> timeout, in the order sent
        self._since_s: dict[int, float] = {}  # task number -> when it was first seen running
        self._last_s = now  # when the last message arrived or, while disconnected, when the connection broke

    # Open tasks.

    def sent(self, first: int, timeouts_s: Sequence[float | None], leased: Iterable[int] = ()) -> None:
        """Record that tasks were sent, one for each timeout. Their numbers are `first`, `first + 1` and so on.

        `leased` has the numbers of those that need the lease.
        """
        self._open.update(enumerate(timeouts_s, first))
        self._leased.update(leased)

    def grant_lease(self, heartbeat_s: float, until_s: float) -> float:
        """Return how long after its heartbeat, which arrived at `heartbeat_s`, the worker may run leased tasks.

        The time is capped at `return_s`, so it is over before a silent worker is considered gone. An ending session
        gets no extension.
        """
        until_s = min(until_s, self.lease_ends_s if self.is_ending else heartbeat_s + self.return_s)
        self.lease_ends_s = max(self.lease_ends_s, until_s)
        return max(0.0, until_s - heartbeat_s)

    def running(self, now: float) -> list[tuple[int, float]]:
        """Return the number and estimated start time of each running task.

        The start time is that of the first call that finds the task running. The list is empty while the worker is
        disconnected, because the node cannot know then which tasks are running.
        """
        if self.state is not SessionState.CONNECTED:
            return []
        oldest = list(islice(self._open, self.slots))
        self._since_s = {number: self._since_s.get(number, now) for number in oldest}
        return list(self._since_s.items())

    def overdue(self, now: float) -> list[int]:
        """Return the tasks that are still running `GIVE_UP_S` after their timeout."""
        return [
            number
            for number, since_s in self._since_s.items()
            if (timeout_s := self._open.get(number)) is not None and now - since_s > timeout_s + GIVE_UP_S
        ]

    def give_up(self, number: int) -> bool:
        """Stop waiting for a task, and return whether it was open."""
        is_open = self._close(number)
        if is_open:
            self.given_up.add(number)
        return is_open

    @property
    def is_stuck(self) -> bool:
        """Whether all slots are occupied by tasks that the node has given up on."""
        return len(self.given_up) >= self.slots

    def _close(self, number: int) -> bool:
        if number not in self._open:
            return False
        del self._open[number]
        self._since_s.pop(number, None)
        return True

    @property
    def open_numbers(self) -> Set[int]:
        return self._open.keys()

    # Messages from the worker.

    def message_arrived(self, now: float) -> None:
        """Record that a message arrived."""
        self._last_s = now

    def ended(self, serial: int, rows: Iterable[ResultRow]) -> tuple[list[ResultRow], list[int]]:
        """Handle a message that reports ended tasks, one per row. Ignore it if its `serial` was already received.

        Return the rows of the tasks that were open, and the numbers of the given-up tasks that have now stopped.
        """
        results: list[ResultRow] = []
        stopped: list[int] = []
        if serial <= self.received:
            return results, stopped
        self.received = serial
        for row in rows:
            number = row.number
            self._leased.discard(number)
            if self._close(number):
                results.append(row)
            elif number in self.given_up:
                self.given_up.discard(number)
                stopped.append(number)
        return results, stopped

    # The connection.

    def disconnected(self, now: float) -> None:
        """Record that the connection has ended."""
        if self.state is SessionState.CONNECTED:
            self.state, self._last_s = SessionState.DISCONNECTED, now

    def resume(self, numbers: Iterable[int], now: float) -> list[int]:
        """Resume the session with a worker that still has the tasks in `numbers`.

        The other open tasks never reached the worker. Close them and return their numbers.
        """
        assert self.state is not SessionState.GONE, "a worker that was given up came back"
        self.state, self._last_s = SessionState.CONNECTED, now
        known = set(numbers)
        missing = [number for number in self._open if number not in known]
        for number in missing:
            self._close(number)
        self.given_up &= known
        self._leased &= known
        return missing

    def update_state(self, now: float) -> SessionState:
        """Apply the timeouts and return the state. Silence leads to `DISCONNECTED`, and `return_s` later to `GONE`."""
        if self.state is SessionState.CONNECTED and now - self._last_s > SILENCE_S:
            self.state, self._last_s = SessionState.DISCONNECTED, now
        elif self.state is SessionState.DISCONNECTED and now - self._last_s > self.return_s:
            self.state = SessionState.GONE
        if self.is_ending and (not self._leased or now >= self.lease_ends_s):
            self.state = SessionState.GONE
        return self.state

    def end(self, now: float) -> list[int]:
        """End the session as soon as no leased task can be running. Give up on the open tasks, and return them."""
        self.is_ending = True
        numbers = [number for number in tuple(self._open) if self.give_up(number)]
        self.update_state(now)
        return numbers
