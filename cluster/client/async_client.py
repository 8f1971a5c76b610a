"""The client for asyncio. It has the same methods as `Client`, which documents them in full.

`_run` connects the conversation to the transport. The client reserves a task's key from the cluster before it sends the
task.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Concatenate, Unpack, overload

from quorate.cluster.client.administration.blocking_calls import Page, Value
from quorate.cluster.client.administration.settling import Settling
from quorate.cluster.client.administration.tasks import DELAYED_SHOWN
from quorate.cluster.client.call_parts import CONCURRENT_CALLS, job_filters
from quorate.cluster.client.caller import caller, local_query, utc_offset_s
from quorate.cluster.client.client import P, R
from quorate.cluster.client.conversation import Ask, Steps
from quorate.cluster.client.group_follower import GroupFollower
from quorate.cluster.client.handler_types import (
    A,
    Argument,
    B,
    C,
    ContextLast,
    ContextLater,
    D,
    Given,
    LeadingArguments,
    OnlyContext,
    UnverifiedArguments,
    UnverifiedHandler,
)
from quorate.cluster.client.handles import TIMEOUT_S, AsyncTaskGroup, AsyncTaskHandle
from quorate.cluster.client.operator_conversation import at_one_instant
from quorate.cluster.client.result_types import Returned
from quorate.cluster.client.schedule_calls import AsyncScheduleCalls
from quorate.cluster.client.submitting.bulk_submit import BulkSubmit
from quorate.cluster.client.submitting.new_tasks import (
    Arguments,
    HandlerOrName,
    SharedOptions,
    TaskOptions,
    call_task,
    new_tasks,
    reusable_options,
    submitted_call,
    with_last_signature,
)
from quorate.cluster.client.submitting.submit_errors import accepted, warning_category
from quorate.cluster.client.submitting.traced_submit import node_attributes, traced_submit
from quorate.cluster.client.task_logs import AsyncLogMethods
from quorate.cluster.client.transport import Transport, transports
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import (
    UNIQUE_FOR_S,
    Cancellation,
    GuaranteeName,
    NewTask,
    OutputView,
    Submitted,
    TaskStatus,
    WhenDue,
)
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
    QueuesView,
    ResolvedView,
    RunNowView,
    RunsView,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
    UnfinishedPage,
    WorkerView,
)
from quorate.executor import Context, decode_value


class AsyncClient(AsyncLogMethods):
    """The asyncio version of `Client`, with the same constructor arguments, methods and errors.

    ```python
    async with AsyncClient("10.0.0.1:7001,10.0.0.2:7001") as client:
        handle = await client.submit("send_mail", to="a@b.example")
        print(handle.key, await handle.result(timeout_s=60))
    ```

    One client can serve several event loops, in sequence or in different threads. Cancelling a call is safe, but a
    cancelled submit may still be stored.
    """

    @cached_property
    def schedules(self) -> AsyncScheduleCalls[AsyncTaskHandle]:
        """The cluster's cron and interval schedules."""
        handle = partial(AsyncTaskHandle, self)
        return AsyncScheduleCalls(
            self._conversation, self._run, handle=handle, caller=caller, timeout_s=self._timeout_s
        )

    def _new_transport(self) -> Transport:
        return transports().awaited(self._send_batch, self._timeout_s, self._access)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the client's connections. See `Client.close`."""
        await self._transport.close()

    @overload
    async def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(self, handler: Callable[[*Given], R], /, *args: *Given) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: ContextLast[*Given, Returned], /, *args: *Given, **kwargs: Any
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(self, handler: OnlyContext[R], /) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: UnverifiedHandler[*Given, Returned], /, *args: Any, **kwargs: Any
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(
        self,
        handler: str,
        *args: Any,
        kind: str = "",
        unique: str = "",
        unique_for_s: float = UNIQUE_FOR_S,
        guarantee: GuaranteeName = "",
        delay_s: float = 0.0,
        at: datetime | None = None,
        when_due: WhenDue = "run",
        expires_s: float = 0.0,
        **kwargs: Any,
    ) -> AsyncTaskHandle: ...
    @with_last_signature  # type: ignore[misc]  # `handler` may also be given by keyword
    async def submit(self, handler: Any = None, /, *args: Any, **keywords: Any) -> AsyncTaskHandle:
        """Submit a task and return its handle. See `Client.submit`."""
        return await self.submit_call(submitted_call(handler, args, keywords))

    def options(self, **options: Unpack[TaskOptions]) -> AsyncSubmitter:
        """Return a submitter that applies task options. See `Client.options`."""
        return AsyncSubmitter(self, reusable_options(options))

    async def submit_call(self, task: NewTask) -> AsyncTaskHandle:
        """Submit a task that was built by `new_task`. See `Client.submit_call`."""
        with traced_submit([task], lambda: node_attributes(self._conversation.last_asked)) as traced:
            answers = [await self._transport.submit(*traced.tasks)]
            traced.answered(answers)
        (answer,) = accepted(answers, warning_category(task))
        return AsyncTaskHandle(self, answer.key, is_new=not answer.was_bound)

    async def _send_batch(
        self, tasks: Sequence[NewTask], timeout_s: float, on_keys_assigned: Callable[[Sequence[int]], None]
    ) -> list[Submitted]:
        """Send the concurrent single submits that the transport has batched."""
        return await self._run(self._conversation.submit(tasks, timeout_s, on_keys_assigned))

    @overload
    async def submit_many(
        self,
        handler: Callable[[*Given], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self,
        handler: Callable[[Context, *Given], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self,
        handler: Callable[[*Given, Context], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        arguments: Iterable[LeadingArguments[A, B, C, D]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self,
        handler: str | UnverifiedHandler[*Given, Returned],
        arguments: Iterable[Arguments],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self,
        handler: Callable[..., Returned],
        arguments: Iterable[UnverifiedArguments],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup[Returned]: ...
    async def submit_many(
        self,
        handler: HandlerOrName,
        arguments: Iterable[Arguments],
        *,
        unique_for_s: float = UNIQUE_FOR_S,
        **options: Unpack[SharedOptions],
    ) -> AsyncTaskGroup:
        """Submit one task per element of `arguments`. See `Client.submit_many`."""
        tasks = new_tasks(handler, arguments, unique_for_s=unique_for_s, **options)
        return self.group([answer.key for answer in accepted(await self.submit_tasks(tasks))])

    def group(self, keys: Sequence[int]) -> AsyncTaskGroup:
        """Return an `AsyncTaskGroup` of existing tasks. See `Client.group`."""
        return AsyncTaskGroup(self, keys, GroupFollower(self._conversation, keys), self._run)

    async def submit_tasks(self, tasks: Sequence[NewTask], timeout_s: float | None = None) -> list[Submitted]:
        """Submit prepared tasks and report failures per task. See `Client.submit_tasks`."""
        with traced_submit(tasks, lambda: node_attributes(self._conversation.last_asked)) as traced:
            answers = await self._submit_all(BulkSubmit(self._conversation, traced.tasks, timeout_s, self._timeout_s))
            traced.answered(answers)
        return answers

    async def _submit_all(self, bulk: BulkSubmit) -> list[Submitted]:
        """Submit a few parts concurrently, and return the answers in order."""
        semaphore = asyncio.Semaphore(CONCURRENT_CALLS)

        async def submit(part: Sequence[NewTask]) -> list[Submitted]:
            async with semaphore:
                answers: list[Submitted] = await self._run(bulk.submit(part))
                return answers

        calls = [asyncio.create_task(submit(part)) for part in bulk.parts]
        try:
            return bulk.join(await asyncio.gather(*calls))
        finally:
            for call in calls:  # if one call has failed, the remaining ones are not sent
                call.cancel()

    async def reserve(self, count: int, timeout_s: float | None = None) -> list[int]:
        """Reserve task keys. See `Client.reserve`."""
        return await self._run(self._conversation.draw(count, self._or_default(timeout_s)))

    async def status(self, key: int, *, describe: bool = False) -> TaskStatus:
        """Return a task's current status, without its result. See `Client.status`."""
        return (await self.statuses([key], describe=describe))[0]

    async def statuses(self, keys: Sequence[int], *, describe: bool = False) -> list[TaskStatus]:
        """Return the current status of several tasks, without their results. See `Client.statuses`."""
        return await self._run(
            self._conversation.status(keys, with_result=False, timeout_s=self._timeout_s, describe=describe)
        )

    async def wait(self, keys: Sequence[int], timeout_s: float = TIMEOUT_S) -> None:
        """Wait until all the given tasks have finished, successfully or not. See `Client.wait`."""
        await self._run(self._conversation.wait(keys, timeout_s))

    async def cancel(
        self, keys: Sequence[int], *, kill: bool = False, dependents: bool = False, timeout_s: float | None = None
    ) -> list[Cancellation]:
        """Cancel tasks. See `Client.cancel`."""
        cancel = self._conversation.cancel_job if dependents else self._conversation.cancel
        steps = cancel(keys, kill, self._or_default(timeout_s), is_timeout_per_request=timeout_s is None)
        return await self._run(steps)

    async def result(self, key: int, timeout_s: float = TIMEOUT_S) -> Any:
        """Wait until a task has finished and return its result. See `Client.result`."""
        return decode_value(await self._run(self._conversation.result(key, timeout_s)))

    async def nodes(self) -> list[NodeView]:
        """Return each node's report on itself and its peers. See `Client.nodes`."""
        return await self._run(self._conversation.ask_each("View"))

    async def machines(self) -> list[MachineView]:
        """Return each node's report on its host. See `Client.machines`."""
        calls = map(self._conversation.machine, self._conversation.addresses)
        return at_one_instant(await asyncio.gather(*map(self._run, calls)))

    async def members(self) -> list[MemberView]:
        """Return the voting and non-voting nodes of the Raft group. See `Client.members`."""
        return await self._run(self._conversation.ask("Members", self._timeout_s))

    async def add_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Add a voting member to the Raft group. See `Client.add_member`."""
        return await self._run(self._conversation.ask("AddMember", self._or_default(timeout_s), node=node))

    async def remove_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Remove a voting member from the Raft group. See `Client.remove_member`."""
        return await self._run(self._conversation.ask("RemoveMember", self._or_default(timeout_s), node=node))

    async def session_ended(self, node: str, session: int, timeout_s: float | None = None) -> None:
        """Close a dead member's session. See `Client.session_ended`."""
        await self._run(self._conversation.ask("SessionEnded", self._or_default(timeout_s), node=node, session=session))

    async def workers(self) -> list[WorkerView]:
        """Return the workers of the whole cluster. See `Client.workers`."""
        return await self._run(self._conversation.ask("Workers", self._timeout_s))

    async def lanes(self, *, with_reasons: bool = False) -> list[LanesView]:
        """Return each node's lanes and runners, and the cluster's backlog. See `Client.lanes`."""
        return await self._run(self._conversation.ask_each("Lanes", with_reasons=with_reasons))

    async def runs(self, *, after_ms: int = 0) -> list[RunsView]:
        """Return each node's run statistics, per handler and for the last hour. See `Client.runs`."""
        return await self._run(self._conversation.ask_each("Runs", after_ms=after_ms))

    async def labels(self) -> list[LabelView]:
        """Return the measured cost of each handler and kind. See `Client.labels`."""
        return await self._run(self._conversation.ask("Labels", self._timeout_s))

    async def handlers(self) -> list[HandlersView]:
        """Return each node's handler sources and the missing handlers. See `Client.handlers`."""
        return await self._run(self._conversation.ask_each("Handlers"))

    async def reload_handlers(self, name: str = "") -> list[HandlersView]:
        """Reload handler code in new worker processes. See `Client.reload_handlers`."""
        return await self._run(self._conversation.ask_each("ReloadHandlers", name=name))

    async def rename_handler(self, old: str, new: str, *, who: str | None = None) -> HandlersView:
        """Run the queued and future tasks of a missing handler with another handler. See `Client.rename_handler`."""
        return await self._run(self._change("RenameHandler", who, old=old, new=new))

    async def unrename_handler(self, old: str, *, who: str | None = None) -> HandlersView:
        """Remove a rename. See `Client.unrename_handler`."""
        return await self._run(self._change("RenameHandler", who, old=old, new=""))

    async def free_unique(self, value: str, *, who: str | None = None) -> int:
        """End a deduplication window early. See `Client.free_unique`."""
        return await self._run(self._change("FreeUnique", who, value=value))

    async def limits(self, *, with_tenants: bool = False, tenant: str = "") -> LimitsView:
        """Return the limits, pauses and purges in effect. See `Client.limits`."""
        return await self._run(self._conversation.limits(with_tenants, tenant, self._timeout_s))

    async def set_limit(self, subject: str, value: int, *, who: str | None = None) -> LimitsView:
        """Set a rate limit, concurrency limit or capacity. See `Client.set_limit`."""
        return await self._run(self._change("ChangeLimit", who, verb="set", subject=subject, value=value))

    async def clear_limit(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Remove a limit. See `Client.clear_limit`."""
        return await self._run(self._change("ChangeLimit", who, verb="clear", subject=subject))

    async def pause(self, subject: str, *, for_s: float | None = None, who: str | None = None) -> LimitsView:
        """Stop starting the tasks of a handler, lane, tenant or named limit. See `Client.pause`."""
        return await self._run(self._conversation.pause(subject, for_s, who or caller(), self._timeout_s))

    async def resume(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Resume a paused handler, lane, tenant or named limit. See `Client.resume`."""
        return await self._run(self._change("ChangeLimit", who, verb="resume", subject=subject))

    async def purge(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Cancel the tasks of a handler or lane that have not started. See `Client.purge`."""
        return await self._run(self._change("ChangeLimit", who, verb="purge", subject=subject))

    async def output(self, key: int) -> OutputView | None:
        """Return the text that a task has printed and logged. See `Client.output`."""
        return await self._run(self._conversation.output(key))

    def dead(self, chosen: DeadFilter, *, with_arguments: bool = False, newest: int = 0) -> AsyncIterator[DeadPage]:
        """List the dead-letter queue, with `async for`. See `Client.dead`."""
        return self._pages(
            lambda cursor: self._conversation.dead(chosen, cursor, with_arguments, self._timeout_s, newest)
        )

    def search(self, query: str | TaskQuery = "", *, cursor: str = "", limit: int = 100) -> AsyncIterator[SearchPage]:
        """Find tasks in any state, with `async for`. See `Client.search`."""
        return self._pages(self._conversation.search(local_query(query), limit, self._timeout_s), cursor)

    def history(
        self, chosen: TaskFilter | None = None, *, cursor: str = "", limit: int = 200
    ) -> AsyncIterator[HistoryPage]:
        """List recently finished runs, with `async for`. See `Client.history`."""
        return self._pages(
            lambda at: self._conversation.history(chosen or TaskFilter(), at, limit, self._timeout_s), cursor
        )

    async def explain(self, key: int, *, zone_s: int | None = None, with_dependents: bool = False) -> ExplainView:
        """Explain a task's state. See `Client.explain`."""
        return await self._run(
            self._conversation.explain(
                key, utc_offset_s() if zone_s is None else zone_s, self._timeout_s, with_dependents
            )
        )

    def settle_dead(self, verb: str, chosen: DeadFilter, *, who: str | None = None) -> Settling:
        """Retry or discard dead tasks, with `await` or `async for`. See `Client.settle_dead`."""
        author = who or caller()
        return Settling(
            self._pages(lambda at: self._conversation.settle_dead(verb, chosen, at, author, self._timeout_s))
        )

    async def retry_dead(self, key: int, arguments: Arguments, *, who: str | None = None) -> int:
        """Retry a dead task with corrected arguments. See `Client.retry_dead`."""
        return await self._run(self._conversation.retry_dead(key, arguments, who or caller(), self._timeout_s))

    async def dead_dependencies(self, keys: Sequence[int]) -> list[int]:
        """Find the dead tasks that these dead tasks need. See `Client.dead_dependencies`."""
        return await self._run(self._conversation.dead_dependencies(keys, self._timeout_s))

    def retry_job(self, keys: Sequence[int], *, who: str | None = None) -> Settling:
        """Retry dead tasks with their dead dependencies, with `await` or `async for`. See `Client.retry_job`."""
        return Settling(self._job_pages(keys, who))

    async def _job_pages(self, keys: Sequence[int], who: str | None) -> AsyncIterator[SettledPage]:
        for chosen in job_filters(await self.dead_dependencies(keys), keys):
            async for page in self.settle_dead("retry", chosen, who=who):
                yield page

    async def find_unique(self, value: str) -> int:
        """Return the key of the task that has an idempotency key, or 0. See `Client.find_unique`."""
        return await self._run(self._conversation.ask("FindUnique", self._timeout_s, value=value))

    async def find_alias(self, alias: str) -> int:
        """Return the key of the latest task with an alias, or 0. See `Client.find_alias`."""
        return await self._run(self._conversation.ask("FindAlias", self._timeout_s, alias=alias))

    async def delayed(self, handler: str = "", *, limit: int = DELAYED_SHOWN) -> DelayedPage:
        """List the tasks that are not due yet. See `Client.delayed`."""
        return await self._run(self._conversation.ask("Delayed", self._timeout_s, handler=handler, limit=limit))

    async def queues(self) -> QueuesView:
        """Count each handler's waiting and running tasks. See `Client.queues`."""
        return await self._run(self._conversation.ask("Queues", self._timeout_s))

    def unfinished(
        self,
        state: str = "waiting",
        *,
        handler: str = "",
        tenant: str = "",
        with_arguments: bool = False,
        cursor: str = "",
        limit: int = 200,
    ) -> AsyncIterator[UnfinishedPage]:
        """List the tasks in one state, with `async for`. See `Client.unfinished`."""
        return self._pages(
            lambda at: self._conversation.unfinished(
                state, handler, tenant, with_arguments, at, limit, self._timeout_s
            ),
            cursor,
        )

    async def run_now(self, keys: Sequence[int], *, who: str | None = None) -> list[RunNowView]:
        """Make delayed tasks and retries due immediately. See `Client.run_now`."""
        return await self._run(self._conversation.run_now(keys, who or caller(), self._timeout_s))

    def doubts(self, keys: Sequence[int] = (), *, with_tasks: bool = False) -> AsyncIterator[DoubtsPage]:
        """List the tasks in doubt, with `async for`. See `Client.doubts`."""
        return self._pages(
            lambda after: self._conversation.ask(
                "Doubts", self._timeout_s, keys=keys, after=after, with_tasks=with_tasks
            ),
            0,
            "next",
        )

    async def overtaken(self) -> OvertakenPage:
        """List the runs that were reported after their task had been claimed again. See `Client.overtaken`."""
        return await self._run(self._conversation.ask("Overtaken", self._timeout_s))

    async def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str | None = None) -> list[ResolvedView]:
        """Record a decision about tasks in doubt. See `Client.resolve_doubts`."""
        return await self._run(self._conversation.resolve_doubts(keys, decision, who or caller(), self._timeout_s))

    async def _pages(
        self, request_page: Callable[[Any], Steps[Page]], cursor: str | int = "", field: str = "cursor"
    ) -> AsyncIterator[Page]:
        """Yield pages, starting at `cursor`, until the `field` of a page has no next cursor."""
        while True:
            page = await self._run(request_page(cursor))
            yield page
            if not (cursor := getattr(page, field)):
                return

    async def _run(self, steps: Steps[Value]) -> Value:
        """Run the steps of one call: perform each request or pause, and pass its response or error back to them."""
        try:
            step = next(steps)
            while True:
                try:
                    answer = None
                    if isinstance(step, Ask):
                        answer = await self._transport.call(
                            step.address, step.method, step.request, step.timeout_s, step.fallback
                        )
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
    """Submits tasks with the options that were passed to `AsyncClient.options`."""

    def __init__(self, client: AsyncClient, options: TaskOptions) -> None:
        self._client = client
        self._options = options

    @overload
    async def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(self, handler: Callable[[*Given], R], /, *args: *Given) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: ContextLast[*Given, Returned], /, *args: *Given, **kwargs: Any
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(self, handler: OnlyContext[R], /) -> AsyncTaskHandle[R]: ...
    @overload
    async def submit(
        self, handler: UnverifiedHandler[*Given, Returned], /, *args: Any, **kwargs: Any
    ) -> AsyncTaskHandle[Returned]: ...
    @overload
    async def submit(self, handler: str, /, *args: Any, **kwargs: Any) -> AsyncTaskHandle: ...
    async def submit(self, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> AsyncTaskHandle:  # type: ignore[misc]
        """Submit a task with these options. All keywords go to the handler. See `Client.submit`."""
        return await self._client.submit_call(call_task(handler, args, kwargs, **self._options))

    @overload
    async def submit_many(
        self, handler: Callable[[*Given], Returned], arguments: Iterable[tuple[*Given]]
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self, handler: Callable[[Context, *Given], Returned], arguments: Iterable[tuple[*Given]]
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self, handler: Callable[[*Given, Context], Returned], arguments: Iterable[tuple[*Given]]
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self, handler: ContextLater[Returned, A, B, C, D], arguments: Iterable[LeadingArguments[A, B, C, D]]
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self, handler: str | UnverifiedHandler[*Given, Returned], arguments: Iterable[Arguments]
    ) -> AsyncTaskGroup[Returned]: ...
    @overload
    async def submit_many(
        self, handler: Callable[..., Returned], arguments: Iterable[UnverifiedArguments]
    ) -> AsyncTaskGroup[Returned]: ...
    async def submit_many(self, handler: HandlerOrName, arguments: Iterable[Arguments]) -> AsyncTaskGroup:
        """Submit one task per element of `arguments`, with these options. See `Client.submit_many`."""
        options: dict[str, Any] = {**self._options}  # `submit_many` refuses `unique` and `key` at run time
        return await self._client.submit_many(handler, arguments, **options)
