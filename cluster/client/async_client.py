"""The client for asyncio: the same calls as `client.py`, where each is explained, over the same conversation.

async with AsyncClient("10.0.0.1:7101,10.0.0.2:7101") as client:
    handle = await client.submit("send_mail", to="a@b.example")
    print(handle.key, await handle.result(timeout_s=60))
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Unpack, overload

from quorate.cluster.client.api_access import api_access
from quorate.cluster.client.call_parts import CALLS_AT_ONCE, KEYS_BLOCK, submit_parts
from quorate.cluster.client.caller import caller, utc_offset_s
from quorate.cluster.client.client import DELAYED_SHOWN, Cursor, P, Page, R, Value
from quorate.cluster.client.conversation import Ask, Steps
from quorate.cluster.client.group_follower import GroupFollower
from quorate.cluster.client.handles import TIMEOUT_S, AsyncTaskGroup, AsyncTaskHandle
from quorate.cluster.client.living_clients import clients
from quorate.cluster.client.new_tasks import (
    Arguments,
    HandlerOrName,
    SharedOptions,
    TaskOptions,
    call_task,
    new_tasks,
    submitted_call,
    with_last_signature,
)
from quorate.cluster.client.operator_conversation import OperatorConversation
from quorate.cluster.client.schedule_calls import AsyncScheduleCalls
from quorate.cluster.client.submit_errors import accepted
from quorate.cluster.client.traced_submit import traced_submit
from quorate.cluster.client.transport import Transport, transports
from quorate.cluster.values.addresses import parse_addresses
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import UNIQUE_FOR_S, Cancellation, NewTask, OutputView, Submitted, TaskStatus
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    ExplainView,
    HandlersView,
    HistoryPage,
    LabelView,
    LanesView,
    LimitsView,
    MachineView,
    MemberView,
    NodeView,
    OvertakenPage,
    ResolvedView,
    RunsView,
    SettledPage,
    TaskFilter,
)
from quorate.executor import Context, decode_value


class AsyncClient:
    """The twin of `Client`, for any number of asyncio loops, one after another or in threads. Cancelling a call is safe; a cancelled submit
    may still be stored.
    """

    def __init__(
        self,
        addresses: str = "",
        *,
        timeout_s: float = TIMEOUT_S,
        keys_block: int = KEYS_BLOCK,
        token: str = "",
        ca: str | Path = "",
        certificate: str | Path = "",
    ) -> None:
        parsed = parse_addresses(addresses or os.environ.get("QUORATE_API", "") or transports().address)
        self._timeout_s, self._access = timeout_s, api_access(token, ca, certificate)
        self._talk = OperatorConversation(parsed, keys_block=keys_block, clock=time.monotonic)
        self._transport = self._new_transport()
        self._talk.clock = self._transport.clock
        clients.add(self)
        self.schedules = AsyncScheduleCalls(
            self._talk, self._run, handle=partial(AsyncTaskHandle, self), caller=caller, timeout_s=timeout_s
        )

    def _new_transport(self) -> Transport:
        return transports().awaited(self._send_batch, self._timeout_s, self._access)

    def move(self, transport: Transport | None = None) -> Transport:
        """As `Client.move`."""
        before, self._transport = self._transport, transport or self._new_transport()
        self._talk.clock = self._transport.clock
        self._talk.forget_keys()
        return before

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        await self._transport.close()

    @overload
    async def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self,
        handler: str,
        *args: Any,
        kind: str = "",
        unique: str = "",
        unique_for_s: float = UNIQUE_FOR_S,
        guarantee: str = "",
        delay_s: float = 0.0,
        at: datetime | None = None,
        when_due: str = "run",
        expires_s: float = 0.0,
        **kwargs: Any,
    ) -> AsyncTaskHandle: ...
    @with_last_signature  # type: ignore[misc]  # `handler` may also be given by keyword
    async def submit(self, handler: Any = None, /, *args: Any, **keywords: Any) -> AsyncTaskHandle:
        return await self.submit_call(submitted_call(handler, args, keywords))

    def options(self, **options: Unpack[TaskOptions]) -> AsyncSubmitter:
        return AsyncSubmitter(self, options)

    async def submit_call(self, task: NewTask) -> AsyncTaskHandle:
        """A task that was made by `new_task` or by `options`."""
        with traced_submit([task]) as traced:
            answers = [await self._transport.submit(*traced.tasks)]
            traced.answered(answers)
        (answer,) = accepted(answers)
        return AsyncTaskHandle(self, answer.key, is_new=not answer.was_bound)

    async def _send_batch(
        self, tasks: Sequence[NewTask], timeout_s: float, told: Callable[[Sequence[int]], None]
    ) -> list[Submitted]:
        return await self._run(self._talk.submit(tasks, timeout_s, told))

    async def submit_many(
        self, handler: HandlerOrName, arguments: Iterable[Arguments], **options: Unpack[SharedOptions]
    ) -> AsyncTaskGroup:
        tasks = new_tasks(handler, arguments, **options)
        return self.group([answer.key for answer in accepted(await self.submit_tasks(tasks))])

    def group(self, keys: Sequence[int]) -> AsyncTaskGroup:
        return AsyncTaskGroup(self, keys, GroupFollower(self._talk, keys), self._run)

    async def submit_tasks(self, tasks: Sequence[NewTask], timeout_s: float | None = None) -> list[Submitted]:
        with traced_submit(tasks) as traced:
            answers = await self._submit_all(traced.tasks, self._or_default(timeout_s))
            traced.answered(answers)
        return answers

    async def _submit_all(self, tasks: Sequence[NewTask], timeout_s: float) -> list[Submitted]:
        deadline = time.monotonic() + timeout_s
        at_once = asyncio.Semaphore(CALLS_AT_ONCE)

        async def submit(part: Sequence[NewTask]) -> list[Submitted]:
            async with at_once:
                answers: list[Submitted] = await self._run(
                    self._talk.submit(part, max(0.0, deadline - time.monotonic()))
                )
                return answers

        calls = [asyncio.create_task(submit(part)) for part in submit_parts(tasks)]
        try:
            return [answer for answers in await asyncio.gather(*calls) for answer in answers]
        finally:
            for call in calls:  # where one failed, the rest is not sent
                call.cancel()

    async def reserve(self, count: int, timeout_s: float | None = None) -> list[int]:
        return await self._run(self._talk.draw(count, self._or_default(timeout_s)))

    async def status(self, key: int) -> TaskStatus:
        return (await self.statuses([key]))[0]

    async def statuses(self, keys: Sequence[int]) -> list[TaskStatus]:
        return await self._run(self._talk.status(keys, False, self._timeout_s))

    async def wait(self, keys: Sequence[int], timeout_s: float = TIMEOUT_S) -> None:
        await self._run(self._talk.wait(keys, timeout_s))

    async def cancel(
        self, keys: Sequence[int], *, kill: bool = False, timeout_s: float | None = None
    ) -> list[Cancellation]:
        return await self._run(self._talk.cancel(keys, kill, self._or_default(timeout_s)))

    async def result(self, key: int, timeout_s: float = TIMEOUT_S) -> Any:
        return decode_value(await self._run(self._talk.result(key, timeout_s)))

    async def nodes(self) -> list[NodeView]:
        return await self._run(self._talk.ask_each("View"))

    async def machines(self) -> list[MachineView]:
        return await self._run(self._talk.machines())

    async def members(self) -> list[MemberView]:
        return await self._run(self._talk.ask("Members", self._timeout_s))

    async def add_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        return await self._run(self._talk.ask("AddMember", self._or_default(timeout_s), node=node))

    async def remove_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        return await self._run(self._talk.ask("RemoveMember", self._or_default(timeout_s), node=node))

    async def session_ended(self, node: str, session: int, timeout_s: float | None = None) -> None:
        await self._run(self._talk.ask("SessionEnded", self._or_default(timeout_s), node=node, session=session))

    async def lanes(self, *, with_reasons: bool = False) -> list[LanesView]:
        return await self._run(self._talk.ask_each("Lanes", with_reasons=with_reasons))

    async def runs(self, *, after_ms: int = 0) -> list[RunsView]:
        return await self._run(self._talk.ask_each("Runs", after_ms=after_ms))

    async def labels(self) -> list[LabelView]:
        return await self._run(self._talk.ask("Labels", self._timeout_s))

    async def handlers(self) -> list[HandlersView]:
        return await self._run(self._talk.ask_each("Handlers"))

    async def reload_handlers(self, name: str = "") -> list[HandlersView]:
        return await self._run(self._talk.ask_each("ReloadHandlers", name=name))

    async def rename_handler(self, old: str, new: str, *, who: str | None = None) -> HandlersView:
        return await self._run(self._talk.rename_handler(old, new, who or caller(), self._timeout_s))

    async def unrename_handler(self, old: str, *, who: str | None = None) -> HandlersView:
        return await self._run(self._talk.rename_handler(old, "", who or caller(), self._timeout_s))

    async def free_unique(self, value: str, *, who: str | None = None) -> int:
        return await self._run(self._talk.free_unique(value, who or caller(), self._timeout_s))

    async def limits(self) -> LimitsView:
        return await self._run(self._talk.ask("Limits", self._timeout_s))

    async def set_limit(self, subject: str, value: int, *, who: str | None = None) -> LimitsView:
        return await self._change_limit("set", subject, value, who)

    async def clear_limit(self, subject: str, *, who: str | None = None) -> LimitsView:
        return await self._change_limit("clear", subject, None, who)

    async def pause(self, subject: str, *, who: str | None = None) -> LimitsView:
        return await self._change_limit("pause", subject, None, who)

    async def resume(self, subject: str, *, who: str | None = None) -> LimitsView:
        return await self._change_limit("resume", subject, None, who)

    async def purge(self, subject: str, *, who: str | None = None) -> LimitsView:
        return await self._change_limit("purge", subject, None, who)

    async def output(self, key: int) -> OutputView | None:
        return await self._run(self._talk.output(key))

    def dead(self, chosen: DeadFilter, *, with_arguments: bool = False) -> AsyncIterator[DeadPage]:
        return self._pages(
            lambda cursor: self._talk.dead(chosen, cursor, with_arguments, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    def history(
        self, chosen: TaskFilter | None = None, *, cursor: str = "", limit: int = 200
    ) -> AsyncIterator[HistoryPage]:
        wanted = chosen or TaskFilter()
        return self._pages(
            lambda place: self._talk.history(wanted, place, limit, self._timeout_s), cursor, lambda page: page.cursor
        )

    async def explain(self, key: int, *, zone_s: int | None = None) -> ExplainView:
        return await self._run(self._talk.explain(key, utc_offset_s() if zone_s is None else zone_s, self._timeout_s))

    def settle_dead(self, verb: str, chosen: DeadFilter, *, who: str | None = None) -> AsyncIterator[SettledPage]:
        by = who or caller()
        return self._pages(
            lambda cursor: self._talk.settle_dead(verb, chosen, cursor, by, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    async def delayed(self, handler: str = "", *, limit: int = DELAYED_SHOWN) -> DelayedPage:
        return await self._run(self._talk.ask("Delayed", self._timeout_s, handler=handler, limit=limit))

    def doubts(self, keys: Sequence[int] = (), *, with_tasks: bool = False) -> AsyncIterator[DoubtsPage]:
        return self._pages(
            lambda after: self._talk.ask("Doubts", self._timeout_s, keys=keys, after=after, with_tasks=with_tasks),
            0,
            lambda page: page.next,
        )

    async def overtaken(self) -> OvertakenPage:
        """Possible double effects: runs that were marked when others had their key. The newest 1,000, the newest first."""
        return await self._run(self._talk.ask("Overtaken", self._timeout_s))

    async def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str | None = None) -> list[ResolvedView]:
        return await self._run(self._talk.resolve_doubts(keys, decision, who or caller(), self._timeout_s))

    async def _change_limit(self, verb: str, subject: str, value: int | None, who: str | None) -> LimitsView:
        return await self._run(self._talk.change_limit(verb, subject, value, who or caller(), self._timeout_s))

    def _or_default(self, timeout_s: float | None) -> float:
        return self._timeout_s if timeout_s is None else timeout_s

    async def _pages(
        self, ask: Callable[[Cursor], Steps[Page]], first: Cursor, following: Callable[[Page], Cursor]
    ) -> AsyncIterator[Page]:
        """Until the `following` cursor is empty."""
        cursor = first
        while True:
            page = await self._run(ask(cursor))
            yield page
            cursor = following(page)
            if not cursor:
                return

    async def _run(self, steps: Steps[Value]) -> Value:
        try:
            step = next(steps)
            while True:
                try:
                    answer = None
                    if isinstance(step, Ask):
                        answer = await self._transport.call(step.address, step.method, step.request, step.timeout_s)
                    else:
                        await self._transport.pause(step.pause_s)
                except QuorateError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(answer)
        except StopIteration as end:
            value: Value = end.value
            return value


class AsyncSubmitter:
    """Made by `AsyncClient.options`."""

    def __init__(self, client: AsyncClient, options: TaskOptions) -> None:
        self._client, self._options = client, options

    @overload
    async def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(self, handler: str, /, *args: Any, **kwargs: Any) -> AsyncTaskHandle: ...
    async def submit(self, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> AsyncTaskHandle:
        return await self._client.submit_call(call_task(handler, args, kwargs, **self._options))

    async def submit_many(self, handler: HandlerOrName, arguments: Iterable[Arguments]) -> AsyncTaskGroup:
        return await self._client.submit_many(handler, arguments, **self._options)  # type: ignore[misc]
