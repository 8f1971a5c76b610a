"""The schedule calls of a client, `client.schedules`, and their asyncio version.

A schedule creates one task at each of its fire times.

Both versions share their request logic. `OperatorConversation` describes each request as a generator of steps, and a
function that the client passes in, stored as `_run`, executes the steps. For the asyncio client that is a coroutine
function, so the shared private methods return either a value or an awaitable.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import fields
from datetime import datetime
from typing import Any, Generic, Literal, TypedDict, TypeVar, Unpack, overload

from quorate.cluster.client.handler_types import (
    A,
    B,
    C,
    ContextLater,
    D,
    Given,
    LeadingArguments,
    UnverifiedArguments,
    UnverifiedHandler,
)
from quorate.cluster.client.operator_conversation import OperatorConversation
from quorate.cluster.client.submitting.new_tasks import Arguments, HandlerOrName, handler_name
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.tags import why_invalid_tags
from quorate.cluster.values.task import GuaranteeName, Priority
from quorate.cluster.values.timing import wall_ms
from quorate.cluster.values.views import ScheduleView
from quorate.executor import Context, PayloadError
from quorate.executor.internal_api import encode_for, model_refusal

Handle = TypeVar("Handle")
FIRE_TIMES_SHOWN = 5  # per schedule


class ScheduleOptions(TypedDict, total=False):
    """The keyword options of `ScheduleCalls.add`, which documents them."""

    cron: str
    every_s: float
    at: datetime | None
    zone: str
    misfire: Literal["once", "skip", "all"]
    overlap: Literal["allow", "skip", "queue"]
    jitter_s: float
    time_argument: str
    expires_s: float
    kind: str
    priority: Priority
    guarantee: GuaranteeName
    tenant: str
    tags: list[str] | tuple[str, ...]


def new_schedule(
    name: str,
    handler: HandlerOrName,
    arguments: Sequence[Any] | Mapping[str, Any] = (),
    *,
    every_s: float = 0.0,
    at: datetime | None = None,
    jitter_s: float = 0.0,
    expires_s: float = 0.0,
    **options: Any,
) -> Schedule:
    """Build a schedule. The parameters are those of `ScheduleCalls.add`.

    Raises:
        Refused: The arguments cannot be serialized, or a time or duration is invalid.
    """
    handler = handler_name(handler)
    if unknown := options.keys() - {field.name for field in fields(Schedule)}:
        known = ", ".join(ScheduleOptions.__annotations__)
        raise Refused(f"schedule {name!r}: a schedule has no option {min(unknown)!r}; its options are {known}")
    if why := why_invalid_tags(options.get("tags", ())):
        raise Refused(f"schedule {name!r}: {why}")
    options["tags"] = tuple(options.get("tags", ()))
    args, kwargs = ((), dict(arguments)) if isinstance(arguments, Mapping) else (tuple(arguments), {})
    try:
        encoded = encode_for(handler, args, kwargs)
    except PayloadError as error:
        raise Refused(f"arguments of schedule {name!r}: {error}") from error
    if reason := model_refusal(encoded):  # a node would refuse only the firings
        raise Refused(f"arguments of schedule {name!r}: {reason}")
    return Schedule(
        name=name,
        handler=handler,
        arguments=encoded,
        every_ms=_whole_ms(every_s, "every_s"),
        at_ms=0 if at is None else wall_ms(at),
        jitter_ms=_whole_ms(jitter_s, "jitter_s"),
        expires_ms=_whole_ms(expires_s, "expires_s"),
        **options,
    )


class _ScheduleCallsBase(Generic[Handle]):
    """Base class of the schedule calls. `run` executes the conversation's steps; `handle` wraps a task key."""

    def __init__(
        self,
        conversation: OperatorConversation,
        run: Callable[[Any], Any],
        *,
        handle: Callable[[int], Handle],
        caller: Callable[[], str],
        timeout_s: float,
    ) -> None:
        self._conversation = conversation
        self._run = run
        self._handle = handle
        self._caller = caller
        self._timeout_s = timeout_s

    def _add(self, schedule: Schedule, is_replacing: bool, who: str | None) -> Any:
        return self._run(
            self._conversation.ask(
                "AddSchedule", self._timeout_s, schedule=schedule, is_replacing=is_replacing, who=who or self._caller()
            )
        )

    def _change(self, verb: str, name: str, who: str | None) -> Any:
        return self._run(self._conversation.change_schedule(verb, name, who or self._caller(), self._timeout_s))

    def _list(self, names: Sequence[str], coming: int) -> Any:
        return self._run(self._conversation.schedules(names, coming, self._timeout_s))


class ScheduleCalls(_ScheduleCallsBase[Handle]):
    """The cron and interval schedules of a cluster, available as `client.schedules`.

    ```python
    client.schedules.add("nightly", "send_report", ["sales"], cron="0 2 * * *", zone="Europe/Berlin")
    client.schedules.run("nightly").result()
    ```

    The methods block and are thread-safe. Each raises `Unavailable` if no node or no quorum is available. All except
    `run`, which creates a task on every call, are safe to repeat.
    """

    @overload
    def add(
        self,
        name: str,
        handler: Callable[[*Given], Any],
        arguments: tuple[*Given],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    def add(
        self,
        name: str,
        handler: Callable[[Context, *Given], Any],
        arguments: tuple[*Given],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    def add(
        self,
        name: str,
        handler: ContextLater[Any, A, B, C, D],
        arguments: LeadingArguments[A, B, C, D],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    def add(
        self,
        name: str,
        handler: str | UnverifiedHandler[*Given, Any],
        arguments: Arguments = (),
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    def add(
        self,
        name: str,
        handler: Callable[..., Any],
        arguments: UnverifiedArguments = (),
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload  # the schedule adds an argument
    def add(
        self,
        name: str,
        handler: Callable[..., Any],
        arguments: Arguments,
        *,
        replace: bool = ...,
        who: str | None = ...,
        time_argument: str,
        **options: Any,
    ) -> bool: ...
    def add(  # type: ignore[misc]  # the last overload accepts any option
        self,
        name: str,
        handler: HandlerOrName,
        arguments: Sequence[Any] | Mapping[str, Any] = (),
        *,
        replace: bool = False,
        who: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> bool:
        """Create a schedule. Pass exactly one of `cron`, `every_s` and `at`.

        The options are:

        - `cron`: A cron expression with five fields, or an alias such as `@daily`.
        - `every_s`: An interval in seconds, counted from when the schedule is added.
        - `at`: A timezone-aware `datetime`, to fire once.
        - `zone`: The IANA time zone for `cron`. The default is `"UTC"`.
        - `misfire`: How to handle fire times that were missed by more than a minute: run the latest (`"once"`, the
          default), run none (`"skip"`), or run each, up to the latest 1,000 (`"all"`).
        - `overlap`: What to do if the previous task has not finished: run concurrently (`"allow"`, the default), skip
          the firing (`"skip"`), or run afterward (`"queue"`).
        - `jitter_s`: Delay each firing by a pseudorandom time of up to this many seconds.
        - `expires_s`: Do not start a task later than this many seconds after it was due.
        - `time_argument`: Pass the fire time to the handler as a keyword argument with this name.
        - `kind`, `priority`, `guarantee`, `tenant`, `tags`: As for `Client.options`.

        Args:
            name: The schedule's unique name.
            handler: A function decorated with `@handler`, or a handler's name.
            arguments: A sequence of positional arguments or a mapping of keyword arguments.
            replace: Replace an existing schedule that has this name and a different definition.
            who: The name to record for the change. The default is `user@host`.
            **options: The options above.

        Returns:
            `True` if the schedule was added or replaced, and `False` if an identical one already existed.

        Raises:
            Refused: The handler is unknown, the arguments or options are invalid, or a different schedule has this name
                and `replace` is not set.
        """
        schedule = new_schedule(name, handler, arguments, **options)
        added: bool = self._add(schedule, replace, who)
        return added

    def list(self, *names: str, coming: int = FIRE_TIMES_SHOWN) -> list[ScheduleView]:
        """Return schedules with their state and next fire times.

        On the command line, use `quorate schedule list`, `quorate schedule show` or `quorate schedule next`.

        Args:
            *names: The schedules to return; all by default. Unknown names are ignored.
            coming: How many upcoming fire times to include per schedule.

        Returns:
            One `ScheduleView` per schedule, sorted by name.
        """
        views: list[ScheduleView] = self._list(names, coming)
        return views

    def pause(self, name: str, *, who: str | None = None) -> None:
        """Pause a schedule. Fire times during the pause are dropped, but a one-time schedule fires when resumed.

        Args:
            name: The schedule's name.
            who: The name to record for the change. The default is `user@host`.

        Raises:
            Refused: There is no such schedule.
        """
        self._change("pause", name, who)

    def resume(self, name: str, *, who: str | None = None) -> None:
        """Resume a paused schedule.

        Args:
            name: The schedule's name.
            who: The name to record for the change. The default is `user@host`.

        Raises:
            Refused: There is no such schedule.
        """
        self._change("resume", name, who)

    def remove(self, name: str, *, who: str | None = None) -> None:
        """Delete a schedule. Tasks that it has already stored still run.

        Args:
            name: The schedule's name.
            who: Not recorded, because the schedule no longer exists.

        Raises:
            Refused: There is no such schedule.
        """
        self._change("remove", name, who)

    def run(self, name: str, *, who: str | None = None) -> Handle:
        """Fire a schedule now, in addition to its fire times, even if it is paused.

        With `overlap="queue"`, the new task waits until the previous one has finished.

        Args:
            name: The schedule's name.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            A handle for the new task.

        Raises:
            Refused: There is no such schedule, or it has `overlap="skip"` and its previous task has not finished.
        """
        return self._handle(self._change("run", name, who))


class AsyncScheduleCalls(_ScheduleCallsBase[Handle]):
    """The schedules of a cluster, available as `AsyncClient.schedules`. The asyncio version of `ScheduleCalls`."""

    @overload
    async def add(
        self,
        name: str,
        handler: Callable[[*Given], Any],
        arguments: tuple[*Given],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    async def add(
        self,
        name: str,
        handler: Callable[[Context, *Given], Any],
        arguments: tuple[*Given],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    async def add(
        self,
        name: str,
        handler: ContextLater[Any, A, B, C, D],
        arguments: LeadingArguments[A, B, C, D],
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    async def add(
        self,
        name: str,
        handler: str | UnverifiedHandler[*Given, Any],
        arguments: Arguments = (),
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload
    async def add(
        self,
        name: str,
        handler: Callable[..., Any],
        arguments: UnverifiedArguments = (),
        *,
        replace: bool = ...,
        who: str | None = ...,
        **options: Unpack[ScheduleOptions],
    ) -> bool: ...
    @overload  # the schedule adds an argument
    async def add(
        self,
        name: str,
        handler: Callable[..., Any],
        arguments: Arguments,
        *,
        replace: bool = ...,
        who: str | None = ...,
        time_argument: str,
        **options: Any,
    ) -> bool: ...
    async def add(  # type: ignore[misc]  # the last overload accepts any option
        self,
        name: str,
        handler: HandlerOrName,
        arguments: Sequence[Any] | Mapping[str, Any] = (),
        *,
        replace: bool = False,
        who: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> bool:
        """Create a schedule. See `ScheduleCalls.add`."""
        schedule = new_schedule(name, handler, arguments, **options)
        added: Awaitable[bool] = self._add(schedule, replace, who)
        return await added

    async def list(self, *names: str, coming: int = FIRE_TIMES_SHOWN) -> list[ScheduleView]:
        """Return schedules with their state and next fire times. See `ScheduleCalls.list`."""
        views: Awaitable[list[ScheduleView]] = self._list(names, coming)
        return await views

    async def pause(self, name: str, *, who: str | None = None) -> None:
        """Pause a schedule. See `ScheduleCalls.pause`."""
        await self._change("pause", name, who)

    async def resume(self, name: str, *, who: str | None = None) -> None:
        """Resume a paused schedule. See `ScheduleCalls.resume`."""
        await self._change("resume", name, who)

    async def remove(self, name: str, *, who: str | None = None) -> None:
        """Delete a schedule. See `ScheduleCalls.remove`."""
        await self._change("remove", name, who)

    async def run(self, name: str, *, who: str | None = None) -> Handle:
        """Fire a schedule now and return the task's handle. See `ScheduleCalls.run`."""
        return self._handle(await self._change("run", name, who))


def _whole_ms(value_s: float, option: str) -> int:
    """Convert seconds to milliseconds. Raises `Refused` for an invalid duration."""
    if not 0 <= value_s < 1e11:
        raise Refused(f"{option} is {value_s!r}: expected a non-negative number of seconds")
    return round(value_s * 1000)
