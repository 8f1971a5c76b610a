"""How an application submits tasks and follows them, and how an operator sees and steers a cluster; `async_client.py` has its twin.

Any node will do; the client finds a living one by itself. Times are seconds. Raises `Unavailable` (try later), `Exhausted` (the cluster has
work enough: later, it says when), `Refused` (the request is wrong), `WaitTimeout`, `TaskDead`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, TypeVar, Unpack, overload

from quorate.cluster.client.api_access import api_access
from quorate.cluster.client.call_parts import CALLS_AT_ONCE, KEYS_BLOCK, submit_parts
from quorate.cluster.client.caller import caller, utc_offset_s
from quorate.cluster.client.conversation import Ask, Steps
from quorate.cluster.client.group_follower import GroupFollower
from quorate.cluster.client.handles import TIMEOUT_S, TaskGroup, TaskHandle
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
from quorate.cluster.client.schedule_calls import ScheduleCalls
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
from quorate.executor.waiting import waiting_for_tasks

DELAYED_SHOWN = 200

P = ParamSpec("P")  # of a handler
R = TypeVar("R")
Value = TypeVar("Value")
Page = TypeVar("Page")
Cursor = TypeVar("Cursor", str, int)


class Client:
    """Blocking and thread-safe. `addresses` is "host:port,host:port", by default $QUORATE_API; `timeout_s` bounds every call that
    names none. For nodes that ask who calls: `token`, `ca` (the authority's certificate, a PEM file) and `certificate` (a PEM file with its
    key beside it, as in w1.crt and w1.key), by default $QUORATE_TOKEN, $QUORATE_CA and $QUORATE_CERTIFICATE.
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
        self.schedules = ScheduleCalls(
            self._talk, self._run, handle=partial(TaskHandle, self), caller=caller, timeout_s=timeout_s
        )

    def _new_transport(self) -> Transport:
        return transports().blocking(self._send_batch, self._timeout_s, self._access)

    def move(self, transport: Transport | None = None) -> Transport:
        """Goes on over this transport, or a new one; -> the one before. Keys that were drawn belong to the cluster behind that one."""
        before, self._transport = self._transport, transport or self._new_transport()
        self._talk.clock = self._transport.clock
        self._talk.forget_keys()
        return before

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        self._transport.close()

    @overload
    def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskHandle[R]: ...
    @overload
    def submit(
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
    ) -> TaskHandle: ...
    @with_last_signature  # type: ignore[misc]  # `handler` may also be given by keyword
    def submit(self, handler: Any = None, /, *args: Any, **keywords: Any) -> TaskHandle:
        """Returns when the broker has the task. Threads that submit at once share calls.

        `handler`: the function itself, then all keywords are its own, and type checkers know them. Or its name, then options of the task
        may stand among the keywords. `options` keeps both apart. A call that no version of the handler in the cluster takes is refused.

        All submits of one `unique` value, to whatever node, are one task for `unique_for_s` and until it was executed: the handle of a
        later one is that of the first. `values/task.py` has a sentence on each option.
        """
        return self.submit_call(submitted_call(handler, args, keywords))

    def options(self, **options: Unpack[TaskOptions]) -> Submitter:
        """For options apart from arguments: `client.options(delay_s=5, priority="high").submit("mail", to="a@b.example")`. All keywords of
        that submit are the handler's."""
        return Submitter(self, options)

    def submit_call(self, task: NewTask) -> TaskHandle:
        """A task that was made by `new_task` or by `options`."""
        with traced_submit([task]) as traced:
            answers = [self._transport.submit(*traced.tasks)]
            traced.answered(answers)
        (answer,) = accepted(answers)
        return TaskHandle(self, answer.key, is_new=not answer.was_bound)

    def _send_batch(
        self, tasks: Sequence[NewTask], timeout_s: float, told: Callable[[Sequence[int]], None]
    ) -> list[Submitted]:
        return self._run(self._talk.submit(tasks, timeout_s, told))

    def submit_many(
        self, handler: HandlerOrName, arguments: Iterable[Arguments], **options: Unpack[SharedOptions]
    ) -> TaskGroup:
        """One task per element, sent 1000 a call. When some are refused, the error says which, and its `answers` what became of each: the
        others are stored, and `group` takes their keys."""
        tasks = new_tasks(handler, arguments, **options)
        return self.group([answer.key for answer in accepted(self.submit_tasks(tasks))])

    def group(self, keys: Sequence[int]) -> TaskGroup:
        """Of any tasks, also those of other programs."""
        return TaskGroup(self, keys, GroupFollower(self._talk, keys), self._wait)

    def submit_tasks(self, tasks: Sequence[NewTask], timeout_s: float | None = None) -> list[Submitted]:
        """For callers that keep keys themselves: an answer per task instead of an error for all."""
        with traced_submit(tasks) as traced:
            answers = self._submit_all(traced.tasks, self._or_default(timeout_s))
            traced.answered(answers)
        return answers

    def _submit_all(self, tasks: Sequence[NewTask], timeout_s: float) -> list[Submitted]:
        parts = submit_parts(tasks)
        if len(parts) < 2:
            return self._run(self._talk.submit(tasks, timeout_s))
        deadline = time.monotonic() + timeout_s

        def submit(part: Sequence[NewTask]) -> list[Submitted]:
            answers: list[Submitted] = self._run(self._talk.submit(part, max(0.0, deadline - time.monotonic())))
            return answers

        pool = ThreadPoolExecutor(CALLS_AT_ONCE, thread_name_prefix="quorate-submit")
        try:
            return [answer for answers in pool.map(submit, parts) for answer in answers]
        finally:
            pool.shutdown(cancel_futures=True)

    def reserve(self, count: int, timeout_s: float | None = None) -> list[int]:
        """Keys for `submit_tasks`, to be written down before the submit."""
        return self._run(self._talk.draw(count, self._or_default(timeout_s)))

    def status(self, key: int) -> TaskStatus:
        return self.statuses([key])[0]

    def statuses(self, keys: Sequence[int]) -> list[TaskStatus]:
        return self._run(self._talk.status(keys, False, self._timeout_s))

    def wait(self, keys: Sequence[int], timeout_s: float = TIMEOUT_S) -> None:
        """Returns when all are executed, done or dead. Raises `WaitTimeout`."""
        self._wait(self._talk.wait(keys, timeout_s))

    def cancel(self, keys: Sequence[int], *, kill: bool = False, timeout_s: float | None = None) -> list[Cancellation]:
        """As `TaskHandle.cancel`, an answer for each. Those that are still "unsure" when the time is over may run on a node that does not
        answer: ask again. Safe to repeat."""
        return self._run(self._talk.cancel(keys, kill, self._or_default(timeout_s)))

    def result(self, key: int, timeout_s: float = TIMEOUT_S) -> Any:
        return decode_value(self._wait(self._talk.result(key, timeout_s)))

    def nodes(self) -> list[NodeView]:
        """What each node says of itself; those that do not answer are left out."""
        return self._run(self._talk.ask_each("View"))

    def machines(self) -> list[MachineView]:
        """What each node that answers finds around itself: disks, limits, brokers. Their clocks are told as at one moment."""
        return self._run(self._talk.machines())

    def members(self) -> list[MemberView]:
        """The nodes of the group, as the first that answers knows it."""
        return self._run(self._talk.ask("Members", self._timeout_s))

    def add_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """-> the group afterwards. `node` is its address for the other members; it should run and wait to join. Safe to repeat."""
        return self._run(self._talk.ask("AddMember", self._or_default(timeout_s), node=node))

    def remove_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """-> the group afterwards. The node may be down; stop it in any case. Safe to repeat."""
        return self._run(self._talk.ask("RemoveMember", self._or_default(timeout_s), node=node))

    def session_ended(self, node: str, session: int, timeout_s: float | None = None) -> None:
        """For those who know that the process of this member is gone and all that it ran: what it had claimed need not wait for its lease.
        Safe to repeat."""
        self._run(self._talk.ask("SessionEnded", self._or_default(timeout_s), node=node, session=session))

    def lanes(self, *, with_reasons: bool = False) -> list[LanesView]:
        """Lanes, runners and, if asked for, the newest decisions of each node that answers."""
        return self._run(self._talk.ask_each("Lanes", with_reasons=with_reasons))

    def runs(self, *, after_ms: int = 0) -> list[RunsView]:
        """What each node that answers did for each handler since it started, and its last hour in periods: those that began later than
        `after_ms`."""
        return self._run(self._talk.ask_each("Runs", after_ms=after_ms))

    def labels(self) -> list[LabelView]:
        """What was learnt of each (handler, kind), as the first node that answers knows it."""
        return self._run(self._talk.ask("Labels", self._timeout_s))

    def handlers(self) -> list[HandlersView]:
        """Where the handlers of each node that answers come from, and what became of each source. And how many tasks of the cluster wait
        for handlers that no node has, as each of them knows it."""
        return self._run(self._talk.ask_each("Handlers"))

    def reload_handlers(self, name: str = "") -> list[HandlersView]:
        """One source of handlers, or all, in new processes on every node: no task is lost, doubled or kept waiting. What became of it is
        told by `handlers` a moment later: a version that cannot be loaded is refused, and the old one goes on."""
        return self._run(self._talk.ask_each("ReloadHandlers", name=name))

    def rename_handler(self, old: str, new: str, *, who: str | None = None) -> HandlersView:
        """Tasks that wait for `old`, which no node has, run as `new`, and so does what is still submitted under the old name. While some
        node has `old`, its tasks run there. It holds on every node, also after restarts, until `unrename_handler`."""
        return self._run(self._talk.rename_handler(old, new, who or caller(), self._timeout_s))

    def unrename_handler(self, old: str, *, who: str | None = None) -> HandlersView:
        """What was renamed meanwhile stays so."""
        return self._run(self._talk.rename_handler(old, "", who or caller(), self._timeout_s))

    def free_unique(self, value: str, *, who: str | None = None) -> int:
        """The next submit with `unique=value` is a new task, however long the value was to be taken. -> the key of the task that had it, 0
        if it was free. Refused while that task has not ended: cancel it first."""
        return self._run(self._talk.free_unique(value, who or caller(), self._timeout_s))

    def limits(self) -> LimitsView:
        return self._run(self._talk.ask("Limits", self._timeout_s))

    def set_limit(self, subject: str, value: int, *, who: str | None = None) -> LimitsView:
        """`subject`: "total:NAME", "tenant:NAME" or "rate:NAME" (of a handler in the whole cluster, of each tenant there, or a minute),
        "handler:NAME" or "lane:NAME" (tasks at once on each node), "workers", "io-threads", "loop-tasks",
        "max-backlog-s". -> what is in force afterwards. It holds on every node, also after restarts, until it is cleared.
        """
        return self._change_limit("set", subject, value, who)

    def clear_limit(self, subject: str, *, who: str | None = None) -> LimitsView:
        """ "purge:handler:NAME" forgets a purge."""
        return self._change_limit("clear", subject, None, who)

    def pause(self, subject: str, *, who: str | None = None) -> LimitsView:
        """`subject`: "handler:NAME" or "lane:NAME". Nothing of it is started any more; what runs may end, tasks are still taken."""
        return self._change_limit("pause", subject, None, who)

    def resume(self, subject: str, *, who: str | None = None) -> LimitsView:
        return self._change_limit("resume", subject, None, who)

    def purge(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Of "handler:NAME" or "lane:NAME" all that was submitted before and did not start is cancelled, wherever it is stored."""
        return self._change_limit("purge", subject, None, who)

    def output(self, key: int) -> OutputView | None:
        """The last part of what the task printed and logged; None when no node that answers keeps it (any more)."""
        return self._run(self._talk.output(key))

    def dead(self, chosen: DeadFilter, *, with_arguments: bool = False) -> Iterator[DeadPage]:
        """Dead tasks that nobody has dealt with, in slices; those named by key or place in any case."""
        return self._pages(
            lambda cursor: self._talk.dead(chosen, cursor, with_arguments, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    def history(self, chosen: TaskFilter | None = None, *, cursor: str = "", limit: int = 200) -> Iterator[HistoryPage]:
        """Runs that ended lately, on whatever node, the newest first, in pages of `limit` at most. A page may be empty and not the last:
        each says how far it looked. `cursor`: of a page, to go on after it later."""
        wanted = chosen or TaskFilter()
        return self._pages(
            lambda place: self._talk.history(wanted, place, limit, self._timeout_s), cursor, lambda page: page.cursor
        )

    def explain(self, key: int, *, zone_s: int | None = None) -> ExplainView:
        """Why this task has not run yet, or ran twice, in sentences, with all its runs that the history has. `zone_s`: by how much
        the reader's clock is ahead of UTC; by default this machine's."""
        return self._run(self._talk.explain(key, utc_offset_s() if zone_s is None else zone_s, self._timeout_s))

    def settle_dead(self, verb: str, chosen: DeadFilter, *, who: str | None = None) -> Iterator[SettledPage]:
        """`verb`: "retry" (each as a new task) or "discard". Goes on as the pages are asked for, and may be cut off and begun again:
        nothing is retried twice."""
        by = who or caller()
        return self._pages(
            lambda cursor: self._talk.settle_dead(verb, chosen, cursor, by, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    def delayed(self, handler: str = "", *, limit: int = DELAYED_SHOWN) -> DelayedPage:
        """Tasks that are not due yet, those between two attempts included: the soonest, 1,000 at most."""
        return self._run(self._talk.ask("Delayed", self._timeout_s, handler=handler, limit=limit))

    def doubts(self, keys: Sequence[int] = (), *, with_tasks: bool = False) -> Iterator[DoubtsPage]:
        """Keys in doubt, all or those of `keys` that are; `with_tasks`: and what their parked records say."""
        return self._pages(
            lambda after: self._talk.ask("Doubts", self._timeout_s, keys=keys, after=after, with_tasks=with_tasks),
            0,
            lambda page: page.next,
        )

    def overtaken(self) -> OvertakenPage:
        """Possible double effects: runs that were marked when others had their key. The newest 1,000, the newest first."""
        return self._run(self._talk.ask("Overtaken", self._timeout_s))

    def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str | None = None) -> list[ResolvedView]:
        """`decision`: "executed" (the effect is there) or "retry" (it is not). An answer for each key."""
        return self._run(self._talk.resolve_doubts(keys, decision, who or caller(), self._timeout_s))

    def _change_limit(self, verb: str, subject: str, value: int | None, who: str | None) -> LimitsView:
        return self._run(self._talk.change_limit(verb, subject, value, who or caller(), self._timeout_s))

    def _or_default(self, timeout_s: float | None) -> float:
        return self._timeout_s if timeout_s is None else timeout_s

    def _pages(
        self, ask: Callable[[Cursor], Steps[Page]], first: Cursor, following: Callable[[Page], Cursor]
    ) -> Iterator[Page]:
        """Until the `following` cursor is empty."""
        cursor = first
        while True:
            page = self._run(ask(cursor))
            yield page
            cursor = following(page)
            if not cursor:
                return

    def _wait(self, steps: Steps[Value]) -> Value:
        """For other tasks: a handler that does so gives its place away meanwhile."""
        with waiting_for_tasks():
            return self._run(steps)

    def _run(self, steps: Steps[Value]) -> Value:
        try:
            step = next(steps)
            while True:
                try:
                    answer = None
                    if isinstance(step, Ask):
                        answer = self._transport.call(step.address, step.method, step.request, step.timeout_s)
                    else:
                        self._transport.pause(step.pause_s)
                except QuorateError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(answer)
        except StopIteration as end:
            value: Value = end.value
            return value


class Submitter:
    """Made by `Client.options`."""

    def __init__(self, client: Client, options: TaskOptions) -> None:
        self._client, self._options = client, options

    @overload
    def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskHandle[R]: ...
    @overload
    def submit(self, handler: str, /, *args: Any, **kwargs: Any) -> TaskHandle: ...
    def submit(self, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> TaskHandle:
        return self._client.submit_call(call_task(handler, args, kwargs, **self._options))

    def submit_many(self, handler: HandlerOrName, arguments: Iterable[Arguments]) -> TaskGroup:
        return self._client.submit_many(handler, arguments, **self._options)  # type: ignore[misc]
