"""Defines `Signature`, a stored call such as `add.s(2, 3)`, and `group`, a set of independent calls.

Chains and chords can be built, so that a module that defines one still imports, but starting one raises `Refused`. A
task that submits the next task has the same effect as a chain.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NoReturn, Protocol, TypeVar

from quorate.cluster.celery.publishing.submit_options import CHAIN_ADVICE
from quorate.cluster.celery.publishing.submits import Application, NamedTask, submit_all
from quorate.cluster.celery.results import AsyncResult, wait_for_all
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import NewTask

Method = TypeVar("Method")
# The standard `apply_async` methods, which do nothing but submit the task. A group may skip them; see `batchable`.
_batchable: list[object] = [NamedTask.apply_async]


class CallableTask(Protocol):
    """A task, or a reference by name to the task of another program."""

    name: str
    app: Application

    @property
    def is_eager(self) -> bool: ...
    def new_task(self, args: Sequence[Any], kwargs: Mapping[str, Any], options: Mapping[str, Any]) -> NewTask: ...
    def apply_async(self, args: Sequence[Any] = (), kwargs: Any = None, **options: Any) -> AsyncResult: ...
    def apply(self, args: Sequence[Any] = (), kwargs: Any = None, **options: Any) -> AsyncResult: ...
    def __call__(self, *args: Any, **kwargs: Any) -> Any: ...


def batchable(apply_async: Method) -> Method:
    """Mark an `apply_async` method that only submits, so that a group may bypass it and use one request."""
    _batchable.append(apply_async)
    return apply_async


def is_batchable(task: CallableTask) -> bool:
    """Return False if a subclass or a test has replaced the task's `apply_async`."""
    return getattr(task.apply_async, "__func__", None) in _batchable


class Signature:
    """A stored call of `task`, with its arguments and `apply_async` options.

    Arguments that are added later come before the stored ones. An `immutable` signature ignores them.
    """

    def __init__(
        self,
        task: CallableTask,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        options: Mapping[str, Any] | None = None,
        *,
        immutable: bool = False,
    ) -> None:
        # As in Celery, `type` is the task object and `task` is its name.
        self.type, self.args, self.kwargs = task, tuple(args), dict(kwargs or {})
        self.options, self.immutable = dict(options or {}), immutable

    @property
    def task(self) -> str:
        """The name of the task."""
        return self.type.name

    name = task

    def set(self, **options: Any) -> Signature:
        """Add `apply_async` options and return this signature."""
        self.options.update(options)
        return self

    def clone(self, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Any) -> Signature:
        """Return a copy with additional arguments and options."""
        more_args = () if self.immutable else tuple(args)
        more_kwargs: dict[str, Any] = {} if self.immutable else dict(kwargs or {})
        return Signature(
            self.type,
            (*more_args, *self.args),
            {**self.kwargs, **more_kwargs},
            {**self.options, **options},
            immutable=self.immutable,
        )

    def new_task(self) -> NewTask:
        """Return the Quorate task for this call without submitting it."""
        return self.type.new_task(self.args, self.kwargs, self.options)

    def delay(self, *args: Any, **kwargs: Any) -> AsyncResult:
        """Submit the call with additional arguments. Short for `apply_async(args, kwargs)`."""
        return self.apply_async(args, kwargs)

    def apply_async(
        self, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> AsyncResult:
        """Submit the call with additional arguments and options, as `Task.apply_async` does."""
        call = self.clone(args, kwargs, **options)
        return self.type.apply_async(call.args, call.kwargs, **call.options)

    def apply(self, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Any) -> AsyncResult:
        """Run the call in this process, as `Task.apply` does."""
        call = self.clone(args, kwargs, **options)
        return self.type.apply(call.args, call.kwargs, **call.options)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        call = self.clone(args, kwargs)
        return self.type(*call.args, **call.kwargs)

    def __or__(self, other: object) -> Workflow:
        return chain(self, other)

    def link(self, other: object) -> NoReturn:
        """Raise `Refused`, because callbacks are not supported."""
        raise Refused(f"{self}.link() is not supported; {CHAIN_ADVICE}")

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Signature):
            return False
        return (self.task, self.args, self.kwargs) == (other.task, other.args, other.kwargs)

    def __hash__(self) -> int:
        return hash(self.task)

    def __repr__(self) -> str:
        arguments = [*map(repr, self.args), *(f"{name}={value!r}" for name, value in self.kwargs.items())]
        return f"{self.task}({', '.join(arguments)})"


class GroupResult:
    """The results of a group's tasks, in the order of the group."""

    def __init__(self, results: Iterable[AsyncResult]) -> None:
        self.results = list(results)

    @property
    def children(self) -> list[AsyncResult]:
        return self.results

    def get(self, timeout: float | None = None, propagate: bool = True, **unused: object) -> list[Any]:
        """Wait for all tasks and return their values. Raises the same errors as `AsyncResult.get`."""
        return wait_for_all(self.results, timeout, propagate)

    join = get

    def ready(self) -> bool:
        return all(result.ready() for result in self.results)

    def successful(self) -> bool:
        return all(result.successful() for result in self.results)

    def failed(self) -> bool:
        return any(result.failed() for result in self.results)

    def waiting(self) -> bool:
        return not self.ready()

    def completed_count(self) -> int:
        return sum(result.successful() for result in self.results)

    def revoke(
        self, connection: object = None, terminate: bool = False, signal: object = None, **unused: object
    ) -> None:
        for result in self.results:
            result.revoke(connection, terminate)

    def __len__(self) -> int:
        return len(self.results)

    def __iter__(self) -> Iterator[AsyncResult]:
        return iter(self.results)

    def __getitem__(self, index: int) -> AsyncResult:
        return self.results[index]


class group:
    """Independent calls that are submitted together: `group(add.s(i, i) for i in range(10))()`.

    Raises `Refused` if an element is not a `Signature`.
    """

    def __init__(self, *calls: Signature | Iterable[Signature]) -> None:
        # Accept both `group(a, b)` and `group([a, b])`.
        signatures: Any = calls[0] if len(calls) == 1 and not isinstance(calls[0], Signature) else calls
        self.tasks: list[Signature] = list(signatures)
        if wrong := [call for call in self.tasks if not isinstance(call, Signature)]:
            raise Refused(f"group: {wrong[0]!r} is not a signature; create one with task.s(...)")

    def apply_async(
        self, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> GroupResult:
        """Submit all calls, with additional arguments and options for each, and return a `GroupResult`."""
        calls = [call.clone(args, kwargs, **options) for call in self.tasks]
        apps = {call.type.app for call in calls}
        # One request is possible only for tasks of one application that are not eager and have the standard
        # `apply_async`.
        if len(apps) != 1 or any(call.type.is_eager or not is_batchable(call.type) for call in calls):
            return GroupResult(call.apply_async() for call in calls)
        return GroupResult(submit_all(apps.pop(), [call.new_task() for call in calls]))

    def delay(self, *args: Any, **kwargs: Any) -> GroupResult:
        """Submit all calls with additional arguments. Short for `apply_async(args, kwargs)`."""
        return self.apply_async(args, kwargs)

    __call__ = delay

    def __len__(self) -> int:
        return len(self.tasks)

    def __or__(self, other: object) -> Workflow:
        return chord(self, other)


class Workflow:
    """A chain, a chord or chunks. Starting it raises `Refused` with `message`."""

    def __init__(self, message: str) -> None:
        self._message = message

    def _extended(self, *args: object, **options: object) -> Workflow:
        return self

    def _refuse(self, *args: object, **options: object) -> NoReturn:
        raise Refused(self._message)

    # The methods that build a workflow do nothing, and those that start it raise.
    __or__ = clone = link = link_error = on_error = set = _extended
    __call__ = apply = apply_async = delay = freeze = _refuse


def chain(*calls: object, **options: object) -> Workflow:
    """Return a chain that raises `Refused` when started. Instead, submit the next task at the end of the previous one."""
    return Workflow(f"chains are not supported; {CHAIN_ADVICE}")


def chord(*calls: object, **options: object) -> Workflow:
    """Return a chord that raises `Refused` when started. Instead, wait for a group and then submit the final task."""
    return Workflow("chords are not supported; submit a group, wait for it with .get(), then submit the final task")


def chunks(*calls: object, **options: object) -> Workflow:
    """Return chunks that raise `Refused` when started. Instead, split the list and submit one task per part."""
    return Workflow("chunks are not supported; split the list yourself and submit one task per part")
