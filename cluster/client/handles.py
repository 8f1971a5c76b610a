"""Task handles and task groups, which a submit returns. Each has an asyncio version.

A *handle* refers to one task by its key, like Celery's `AsyncResult`. A *group* is a sequence of handles. So that
blocking and asyncio groups can share their polling logic, it is kept in a `GroupFollower`, which does no I/O. Its
methods return generators of requests, and a group passes them to `run`, which sends the requests.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Never, Protocol, TypeVar, overload

from quorate.cluster.client.group_follower import EndedTask, GroupFollower, RemainingTasks
from quorate.cluster.client.result_types import Listed, Plain, Record, Returned
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import Cancellation, TaskCounts, TaskState, TaskStatus
from quorate.cluster.values.views import LogEntry
from quorate.executor import decode_value

TIMEOUT_S = 30.0


class BlockingClient(Protocol):
    """The client methods that handles use."""

    def status(self, key: int) -> TaskStatus: ...
    def wait(self, keys: Sequence[int], timeout_s: float = ...) -> None: ...
    def log(
        self, key: int, *, follow: bool = ..., after: str = ..., timeout_s: float | None = ...
    ) -> Iterator[LogEntry]: ...
    def result(self, key: int, timeout_s: float = ...) -> Any: ...
    def cancel(
        self, keys: Sequence[int], *, kill: bool = ..., dependents: bool = ..., timeout_s: float | None = ...
    ) -> list[Cancellation]: ...


class AwaitableClient(Protocol):
    """The methods of the asyncio client that handles use."""

    async def status(self, key: int) -> TaskStatus: ...
    async def wait(self, keys: Sequence[int], timeout_s: float = ...) -> None: ...
    def log(
        self, key: int, *, follow: bool = ..., after: str = ..., timeout_s: float | None = ...
    ) -> AsyncIterator[LogEntry]: ...
    async def result(self, key: int, timeout_s: float = ...) -> Any: ...
    async def cancel(
        self, keys: Sequence[int], *, kill: bool = ..., dependents: bool = ..., timeout_s: float | None = ...
    ) -> list[Cancellation]: ...


AnyClient = TypeVar("AnyClient")
AnyHandle = TypeVar("AnyHandle", covariant=True)
Value = TypeVar("Value", covariant=True)


class _HasResult(Protocol[Value]):
    """A handle, matched by its method so that a group's `values` gets its type from the overloads of `result`."""

    def result(self) -> Value: ...


class _Handle(Generic[AnyClient, Returned]):
    """Base class of the task handles."""

    __slots__ = ("_client", "is_new", "key")

    def __init__(self, client: AnyClient, key: int, *, is_new: bool = True) -> None:
        self._client = client
        self.key = key
        self.is_new = is_new

    def __repr__(self) -> str:
        return f"{type(self).__name__}(key={self.key})"


class TaskHandle(_Handle[BlockingClient, Returned]):
    """A submitted task, returned by `Client.submit`.

    If the handler was submitted as a function, type checkers know the type of `result`: a dict for a dataclass or
    model, the declared type for plain values, and otherwise `Any`.

    Attributes:
        key: The task's unique ID. Store it to look up the task later, for example with `Client.result`.
        is_new: `False` if the submit was a duplicate: its `unique` value already had a task, and this handle refers to
            that task. Also `False` if a debounced submit joined an existing task.
    """

    __slots__ = ()

    def status(self) -> TaskStatus:
        """Return the task's current `TaskStatus`, without its result.

        Raises:
            Unavailable: No node responded.
        """
        return self._client.status(self.key)

    def log(self, *, follow: bool = False, after: str = "", timeout_s: float | None = None) -> Iterator[LogEntry]:
        """Iterate over the task's output, progress and emitted values. See `Client.log`."""
        return self._client.log(self.key, follow=follow, after=after, timeout_s=timeout_s)

    def wait(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the task has finished, whether it succeeded, failed permanently, expired or was cancelled.

        Args:
            timeout_s: How long to wait, in seconds.

        Raises:
            WaitTimeout: The task did not finish in time. It is not cancelled.
            Unavailable: No node responded.
        """
        self._client.wait([self.key], timeout_s)

    @overload  # for a result of unknown type, which would otherwise match the next overload
    def result(self: TaskHandle[Coroutine[Any, Any, Never]], timeout_s: float = TIMEOUT_S) -> Any: ...
    @overload
    def result(self: TaskHandle[Coroutine[Any, Any, Record]], timeout_s: float = TIMEOUT_S) -> dict[str, Any]: ...
    @overload
    def result(self: TaskHandle[Record], timeout_s: float = TIMEOUT_S) -> dict[str, Any]: ...
    @overload
    def result(self: TaskHandle[Coroutine[Any, Any, Listed]], timeout_s: float = TIMEOUT_S) -> list[Any]: ...
    @overload
    def result(self: TaskHandle[Listed], timeout_s: float = TIMEOUT_S) -> list[Any]: ...
    @overload
    def result(self: TaskHandle[Coroutine[Any, Any, Plain]], timeout_s: float = TIMEOUT_S) -> Plain: ...
    @overload
    def result(self: TaskHandle[Plain], timeout_s: float = TIMEOUT_S) -> Plain: ...
    @overload
    def result(self, timeout_s: float = TIMEOUT_S) -> Any: ...
    def result(self, timeout_s: float = TIMEOUT_S) -> Any:
        """Wait until the task has finished and return its result.

        Args:
            timeout_s: How long to wait, in seconds.

        Returns:
            The handler's return value.

        Raises:
            TaskDead: The task failed permanently or expired.
            WasCancelled: The task was cancelled.
            ResultGone: The task succeeded, but its result has expired or could not be serialized.
            WaitTimeout: The task did not finish in time. It is not cancelled.
            Unavailable: No node responded.
        """
        return self._client.result(self.key, timeout_s)

    def cancel(self, *, kill: bool = False, dependents: bool = False) -> Cancellation:
        """Cancel the task, so that no further attempt starts, and interrupt it if it is running.

        If a running task does not stop immediately, the state is `CancelState.RUNNING`; call `wait` to find out when it
        has ended. For an exactly-once task that had started, its check decides the final state.

        Args:
            kill: Kill the worker if the task has not stopped after one second.
            dependents: Also cancel the tasks that wait for it, directly or indirectly, instead of dead-lettering them.

        Returns:
            A `Cancellation`, which is truthy if the task is cancelled.

        Raises:
            Unavailable: No node or no quorum was available. It is safe to call again.
        """
        return self._client.cancel([self.key], kill=kill, dependents=dependents)[0]


class AsyncTaskHandle(_Handle[AwaitableClient, Returned]):
    """A submitted task, returned by `AsyncClient.submit`. This is the asyncio version of `TaskHandle`.

    Attributes:
        key: The task's unique ID.
        is_new: `False` if the submit was a duplicate, and this handle refers to the earlier task.
    """

    __slots__ = ()

    async def status(self) -> TaskStatus:
        """Return the task's current status. See `TaskHandle.status`."""
        return await self._client.status(self.key)

    def log(self, *, follow: bool = False, after: str = "", timeout_s: float | None = None) -> AsyncIterator[LogEntry]:
        """Iterate with `async for` over the task's log. See `Client.log`."""
        return self._client.log(self.key, follow=follow, after=after, timeout_s=timeout_s)

    async def wait(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the task has finished. See `TaskHandle.wait`."""
        await self._client.wait([self.key], timeout_s)

    @overload  # for a result of unknown type, which would otherwise match the next overload
    async def result(self: AsyncTaskHandle[Coroutine[Any, Any, Never]], timeout_s: float = TIMEOUT_S) -> Any: ...
    @overload
    async def result(
        self: AsyncTaskHandle[Coroutine[Any, Any, Record]], timeout_s: float = TIMEOUT_S
    ) -> dict[str, Any]: ...
    @overload
    async def result(self: AsyncTaskHandle[Record], timeout_s: float = TIMEOUT_S) -> dict[str, Any]: ...
    @overload
    async def result(self: AsyncTaskHandle[Coroutine[Any, Any, Listed]], timeout_s: float = TIMEOUT_S) -> list[Any]: ...
    @overload
    async def result(self: AsyncTaskHandle[Listed], timeout_s: float = TIMEOUT_S) -> list[Any]: ...
    @overload
    async def result(self: AsyncTaskHandle[Coroutine[Any, Any, Plain]], timeout_s: float = TIMEOUT_S) -> Plain: ...
    @overload
    async def result(self: AsyncTaskHandle[Plain], timeout_s: float = TIMEOUT_S) -> Plain: ...
    @overload
    async def result(self, timeout_s: float = TIMEOUT_S) -> Any: ...
    async def result(self, timeout_s: float = TIMEOUT_S) -> Any:
        """Wait until the task has finished and return its result. See `TaskHandle.result`."""
        return await self._client.result(self.key, timeout_s)

    async def cancel(self, *, kill: bool = False, dependents: bool = False) -> Cancellation:
        """Cancel the task. See `TaskHandle.cancel`."""
        return (await self._client.cancel([self.key], kill=kill, dependents=dependents))[0]


@dataclass(frozen=True, slots=True, kw_only=True)
class Finished:
    """One finished task of a group, from `TaskGroup.results`.

    Attributes:
        key: The task's key.
        state: Its final state: `DONE`, `DEAD`, `CANCELLED` or `EXPIRED`.
        value: The handler's return value, if `error` is `None`.
        error: The exception that `TaskHandle.result` would raise, or `None`.
    """

    key: int
    state: TaskState
    value: Any = None
    error: QuorateError | None = None


class _Group(Sequence[AnyHandle]):
    """A sequence of handles in submission order. Each handle is created on access."""

    def __init__(self, keys: Sequence[int], follower: GroupFollower, handle: Callable[[int], AnyHandle]) -> None:
        self.keys = tuple(keys)
        self._follower = follower
        self._handle = handle

    def __len__(self) -> int:
        return len(self.keys)

    @overload
    def __getitem__(self, index: int) -> AnyHandle: ...
    @overload
    def __getitem__(self, index: slice) -> list[AnyHandle]: ...
    def __getitem__(self, index: int | slice) -> AnyHandle | list[AnyHandle]:
        if isinstance(index, slice):
            return [self._handle(key) for key in self.keys[index]]
        return self._handle(self.keys[index])

    def __repr__(self) -> str:
        return f"{type(self).__name__}({len(self.keys)} tasks)"


class TaskGroup(_Group[TaskHandle[Returned]]):
    """A sequence of `TaskHandle` objects, in submission order, that can be monitored and cancelled together.

    `Client.submit_many` and `Client.group` create groups.

    ```python
    group = client.submit_many("thumbnail", [(path,) for path in paths])
    for one in group.results(timeout_s=3600):
        print(one.key, one.value)
    ```

    Attributes:
        keys: The keys of the tasks, in order.
    """

    def __init__(
        self, client: BlockingClient, keys: Sequence[int], following: GroupFollower, run: Callable[..., Any]
    ) -> None:
        super().__init__(keys, following, lambda key: TaskHandle(client, key))
        self._client = client
        self._run = run

    def progress(self, timeout_s: float = TIMEOUT_S) -> TaskCounts:
        """Count the tasks in each state. This needs one request per 200,000 tasks.

        Args:
            timeout_s: Deadline in seconds.

        Returns:
            The `TaskCounts`.

        Raises:
            Unavailable: No node responded.
        """
        counts: TaskCounts = self._run(self._follower.count(timeout_s))
        return counts

    def wait(self, timeout_s: float = TIMEOUT_S) -> TaskCounts:
        """Wait until all tasks have finished, successfully or not.

        Args:
            timeout_s: How long to wait, in seconds.

        Returns:
            The number of tasks in each final state.

        Raises:
            WaitTimeout: Some tasks did not finish in time. They are not cancelled.
            Unavailable: No node responded.
        """
        counts: TaskCounts = self._run(self._follower.wait(timeout_s))
        return counts

    def results(self, timeout_s: float = TIMEOUT_S) -> Iterator[Finished]:
        """Iterate over the tasks as they finish, including those that failed, expired or were cancelled.

        Args:
            timeout_s: How long to wait for the whole group, in seconds.

        Yields:
            One `Finished` per task.

        Raises:
            WaitTimeout: Some tasks did not finish in time. They are not cancelled.
            Unavailable: No node responded.
        """
        remaining = RemainingTasks(self.keys, self._follower.now())
        while remaining:
            yield from map(_finished, self._run(self._follower.next_ended(remaining, timeout_s)))

    def values(self: _Group[_HasResult[Value]], timeout_s: float = TIMEOUT_S) -> list[Value]:
        """Wait for all tasks and return their results in the order of the group, or raise the first error.

        Args:
            timeout_s: How long to wait for the whole group, in seconds.

        Raises:
            TaskDead: A task failed permanently, expired or was cancelled.
            ResultGone: A task succeeded, but its result has expired or could not be serialized.
            WaitTimeout: Some tasks did not finish in time. They are not cancelled.
            Unavailable: No node responded.
        """
        by_key = {one.key: _value(one) for one in self.results(timeout_s)}  # type: ignore[attr-defined]
        return [by_key[key] for key in self.keys]

    def cancel(
        self, *, kill: bool = False, dependents: bool = False, timeout_s: float | None = None
    ) -> list[Cancellation]:
        """Cancel all tasks of the group, as `TaskHandle.cancel` does.

        Args:
            kill: Kill the workers of tasks that have not stopped after one second.
            dependents: Also cancel the tasks that wait for them, as for `Client.cancel`.
            timeout_s: Deadline in seconds, as for `Client.cancel`.

        Returns:
            One `Cancellation` per task, in order, followed by one for each dependent.

        Raises:
            Unavailable: No node or no quorum was available. It is safe to call again.
        """
        return self._client.cancel(self.keys, kill=kill, dependents=dependents, timeout_s=timeout_s)


class AsyncTaskGroup(_Group[AsyncTaskHandle[Returned]]):
    """A sequence of `AsyncTaskHandle` objects. This is the asyncio version of `TaskGroup`.

    Attributes:
        keys: The keys of the tasks, in order.
    """

    def __init__(
        self, client: AwaitableClient, keys: Sequence[int], following: GroupFollower, run: Callable[..., Awaitable[Any]]
    ) -> None:
        super().__init__(keys, following, lambda key: AsyncTaskHandle(client, key))
        self._client = client
        self._run = run

    async def progress(self, timeout_s: float = TIMEOUT_S) -> TaskCounts:
        """Count the tasks in each state. See `TaskGroup.progress`."""
        counts: TaskCounts = await self._run(self._follower.count(timeout_s))
        return counts

    async def wait(self, timeout_s: float = TIMEOUT_S) -> TaskCounts:
        """Wait until all tasks have finished. See `TaskGroup.wait`."""
        counts: TaskCounts = await self._run(self._follower.wait(timeout_s))
        return counts

    async def results(self, timeout_s: float = TIMEOUT_S) -> AsyncIterator[Finished]:
        """Iterate with `async for` over the tasks as they finish. See `TaskGroup.results`."""
        remaining = RemainingTasks(self.keys, self._follower.now())
        while remaining:
            for one in await self._run(self._follower.next_ended(remaining, timeout_s)):
                yield _finished(one)

    async def values(self: _Group[_HasResult[Awaitable[Value]]], timeout_s: float = TIMEOUT_S) -> list[Value]:
        """Wait for all tasks and return their results in order, or raise the first error. See `TaskGroup.values`."""
        by_key = {one.key: _value(one) async for one in self.results(timeout_s)}  # type: ignore[attr-defined]
        return [by_key[key] for key in self.keys]

    async def cancel(
        self, *, kill: bool = False, dependents: bool = False, timeout_s: float | None = None
    ) -> list[Cancellation]:
        """Cancel all tasks of the group. See `TaskGroup.cancel`."""
        return await self._client.cancel(self.keys, kill=kill, dependents=dependents, timeout_s=timeout_s)


def _value(one: Finished) -> Any:
    if one.error is not None:
        one.error.add_note(f"This is the error of task {one.key}.")
        raise one.error
    return one.value


def _finished(one: EndedTask) -> Finished:
    value = None if one.result is None else decode_value(one.result)
    return Finished(key=one.key, state=one.state, value=value, error=one.error)
