"""Clients for tests, which are connected to an in-memory cluster. They can list tasks, run them and move the clock.

```python
def test_an_order_is_confirmed_by_mail(quorate_client):  # or: with in_memory() as client
    shop.place_order(7)
    assert [str(task) for task in quorate_client.submitted] == ["send_mail('order 7')"]
    quorate_client.run_all()
```

The cluster's `runs` methods return generators of steps, so that both clients can share them. `drive` performs those
steps in the calling thread, and `drive_awaited` in an event loop.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Protocol

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.client.client_registry import clients
from quorate.cluster.client.transport import Transport, use_transports
from quorate.cluster.testing.memory_cluster import SubmittedTask
from quorate.cluster.testing.memory_transport import ADDRESS, MemoryTransports
from quorate.cluster.testing.task_runs import drive, drive_awaited
from quorate.cluster.values.task import TaskCounts


class Keyed(Protocol):
    """A task handle, or an item of `submitted`."""

    @property
    def key(self) -> int: ...


class _InMemory:
    """The features that both in-memory clients share. Clients with the same `cluster` see the same tasks."""

    cluster: MemoryTransports

    @property
    def submitted(self) -> list[SubmittedTask]:
        """All tasks that the cluster has accepted, oldest first, including those that have already run."""
        return self.cluster.submitted()

    @property
    def at_once(self) -> bool:
        """Whether eager mode is on. You can assign to this property.

        In eager mode, a task that is due runs before its submit returns. Otherwise tasks are only recorded until you
        call `run_all` or `run`.
        """
        return self.cluster.runs.at_once

    @at_once.setter
    def at_once(self, chosen: bool) -> None:
        self.cluster.runs.at_once = chosen


class MemoryClient(_InMemory, Client):
    """A `Client` that is connected to an in-memory cluster, for tests.

    The cluster runs the handlers that are declared in this process, so import their modules first. Waiting moves the
    cluster's clock instead of sleeping, and retries have no backoff. Calls that concern lanes, limits, pauses or
    members raise `Refused`, except for pausing and resuming a named limit. Other clients are not affected; use
    `in_memory` to redirect them too.

    Args:
        at_once: Eager mode: run each task before its submit returns. By default, tasks are only recorded until you call
            `run_all` or `run`.
        now: Initial time of the cluster's clock, which keeps running from there. Defaults to the current time.
        cluster: The `cluster` attribute of another in-memory client, to share its tasks. `at_once` and `now` are then
            ignored.

    Attributes:
        cluster: The in-memory cluster.
        submitted: All accepted tasks as `SubmittedTask` values, oldest first, including those that have already run.
        at_once: Whether eager mode is on. You can change it at any time.
    """

    def __init__(
        self, *, at_once: bool = False, now: datetime | None = None, cluster: MemoryTransports | None = None
    ) -> None:
        self.cluster = cluster or MemoryTransports(at_once=at_once, now=now)
        super().__init__(ADDRESS)

    def run_all(self) -> TaskCounts:
        """Run all tasks that are due, including the tasks that they submit.

        A handler's exception is not raised here. To detect failures, write `assert not client.run_all().dead`.

        Returns:
            The tasks that were run, counted by their current state.
        """
        return drive(self.cluster.runs.run_all())

    def run(self, task: Keyed | int) -> None:
        """Run one task, even if it is not due yet. Use the task's handle to get its outcome.

        Args:
            task: A task handle, an item of `submitted`, or a key.

        Raises:
            LookupError: The task was never submitted to this cluster.
        """
        drive(self.cluster.runs.run(_key(task)))

    def advance(self, seconds: float) -> None:
        """Move the cluster's clock forward.

        Schedules fire and delayed tasks become due. In eager mode, each of these tasks also runs at its due time.

        Args:
            seconds: How far to move the clock.
        """
        drive(self.cluster.runs.advance(seconds))

    def _new_transport(self) -> Transport:
        return self.cluster.blocking(self._send_batch, self._timeout_s, None)


class AsyncMemoryClient(_InMemory, AsyncClient):
    """An `AsyncClient` that is connected to an in-memory cluster, for tests. See `MemoryClient`.

    Coroutine handlers run in the test's event loop, and plain handlers run in a thread.

    Args:
        at_once: Eager mode: run each task before its submit returns.
        now: Initial time of the cluster's clock. Defaults to the current time.
        cluster: The `cluster` attribute of another in-memory client, to share its tasks. `at_once` and `now` are then
            ignored.

    Attributes:
        cluster: The in-memory cluster.
        submitted: All accepted tasks as `SubmittedTask` values, oldest first, including those that have already run.
        at_once: Whether eager mode is on. You can change it at any time.
    """

    def __init__(
        self, *, at_once: bool = False, now: datetime | None = None, cluster: MemoryTransports | None = None
    ) -> None:
        self.cluster = cluster or MemoryTransports(at_once=at_once, now=now)
        super().__init__(ADDRESS)

    async def run_all(self) -> TaskCounts:
        """Run all tasks that are due, including the tasks that they submit. Handlers' exceptions are not raised.

        Returns:
            The tasks that were run, counted by their current state.
        """
        return await drive_awaited(self.cluster.runs.run_all())

    async def run(self, task: Keyed | int) -> None:
        """Run one task, even if it is not due yet. Use the task's handle to get its outcome.

        Args:
            task: A task handle, an item of `submitted`, or a key.

        Raises:
            LookupError: The task was never submitted to this cluster.
        """
        await drive_awaited(self.cluster.runs.run(_key(task)))

    async def advance(self, seconds: float) -> None:
        """Move the cluster's clock forward.

        Schedules fire and delayed tasks become due. In eager mode, each of these tasks also runs at its due time.

        Args:
            seconds: How far to move the clock.
        """
        await drive_awaited(self.cluster.runs.advance(seconds))

    def _new_transport(self) -> Transport:
        return self.cluster.awaited(self._send_batch, self._timeout_s, None)


@contextmanager
def in_memory(*, at_once: bool = False, now: datetime | None = None) -> Iterator[MemoryClient]:
    """Redirect every `Client` and `AsyncClient` in this process to a new in-memory cluster.

    Use it in a `with` statement. It also affects clients that were created earlier. When the block ends, all clients
    return to their previous cluster.

    Args:
        at_once: Eager mode: run each task before its submit returns. By default, tasks are only recorded.
        now: Initial time of the cluster's clock. Defaults to the current time.

    Yields:
        A `MemoryClient` for the cluster.
    """
    client = MemoryClient(at_once=at_once, now=now)
    before = use_transports(client.cluster)
    # `move` connects a client to the current cluster and returns its previous transport, which is restored below.
    previous_transports = {other: other.move() for other in list(clients) if not isinstance(other, _InMemory)}
    try:
        yield client
    finally:
        use_transports(before)
        for other in list(clients):
            if not isinstance(other, _InMemory):
                other.move(previous_transports.get(other))


def _key(task: Keyed | int) -> Any:
    return task if isinstance(task, int) else task.key
