"""The blocking client. `administration/` has its operator methods, and `async_client.py` its asyncio version.

`_run` connects the conversation to the transport. The client reserves a task's key from the cluster before it sends the
task.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Concatenate, ParamSpec, TypeVar, Unpack, overload

from quorate.cluster.client.administration.blocking_calls import Value
from quorate.cluster.client.administration.controls import ControlMethods
from quorate.cluster.client.administration.members import MemberMethods
from quorate.cluster.client.administration.tasks import TaskMethods
from quorate.cluster.client.call_parts import CONCURRENT_CALLS
from quorate.cluster.client.caller import caller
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
from quorate.cluster.client.handles import TIMEOUT_S, TaskGroup, TaskHandle
from quorate.cluster.client.result_types import Returned
from quorate.cluster.client.schedule_calls import ScheduleCalls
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
from quorate.cluster.client.task_logs import LogMethods
from quorate.cluster.client.transport import Transport, transports
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import (
    UNIQUE_FOR_S,
    Cancellation,
    GuaranteeName,
    NewTask,
    Submitted,
    TaskStatus,
    WhenDue,
)
from quorate.executor import Context, decode_value
from quorate.executor.internal_api import waiting_for_tasks

P = ParamSpec("P")  # a handler's parameters
R = TypeVar("R")


class Client(MemberMethods, ControlMethods, TaskMethods, LogMethods):
    """A blocking, thread-safe client that submits tasks, fetches results and administers a cluster.

    ```python
    with Client("10.0.0.1:7001,10.0.0.2:7001") as client:
        print(client.submit("add", 2, 3).result())
    ```

    The client connects on first use, and fails over between the given nodes if one is down or silent. It can be
    created before a fork. As a context manager it calls `close` on exit.

    Besides the errors that it lists, a method that contacts the cluster raises `Unavailable` if no node or no quorum is
    available before the deadline, and `Refused` if the token is missing or lacks the required role. Methods that return
    one report per node query only the nodes in `addresses`, and return an empty list if none responds.

    Args:
        addresses: Comma-separated `host:port` API addresses of nodes. The default is `$QUORATE_API`, or else, in a
            handler, the node that runs it, with credentials that this node provides.
        timeout_s: The default deadline of a call, in seconds. `wait` and `result` have their own default.
        keys_block: How many task keys to reserve at a time. The block grows if it is used up quickly.
        token: The API token, if the nodes require authentication. The default is `$QUORATE_TOKEN`, or else the first
            line of the file `$QUORATE_TOKEN_FILE`, which is read again when it changes.
        ca: The PEM certificate of the certificate authority, for TLS. The default is `$QUORATE_CA`.
        certificate: A PEM client certificate, with its private key next to it (`w1.crt` and `w1.key`). The default is
            `$QUORATE_CERTIFICATE`.

    Raises:
        SettingsError: No address is given, an address is invalid, or the token or TLS files cannot be used.
    """

    @cached_property
    def schedules(self) -> ScheduleCalls[TaskHandle]:
        """The cluster's cron and interval schedules."""
        handle = partial(TaskHandle, self)
        return ScheduleCalls(self._conversation, self._run, handle=handle, caller=caller, timeout_s=self._timeout_s)

    def _new_transport(self) -> Transport:
        return transports().blocking(self._send_batch, self._timeout_s, self._access)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the client's connections. Submitted tasks are not affected."""
        self._transport.close()

    @overload
    def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskHandle[R]: ...
    @overload
    def submit(self, handler: Callable[[*Given], R], /, *args: *Given) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: ContextLast[*Given, Returned], /, *args: *Given, **kwargs: Any
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(self, handler: OnlyContext[R], /) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: UnverifiedHandler[*Given, Returned], /, *args: Any, **kwargs: Any
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(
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
    ) -> TaskHandle: ...
    # The decorator makes `help` and editors show the last overload's signature.
    @with_last_signature  # type: ignore[misc]  # `handler` may also be given by keyword
    def submit(self, handler: Any = None, /, *args: Any, **keywords: Any) -> TaskHandle:
        """Submit a task and return its handle once Kafka has acknowledged it.

        ```python
        client.submit(charge, 42, amount=100)  # all keywords go to the handler
        client.submit("charge", 42, amount=100, unique="order:42")
        ```

        If the handler is given by name, the keywords `kind`, `unique`, `unique_for_s`, `guarantee`, `delay_s`, `at`,
        `when_due` and `expires_s` are task options. `options` describes them, and supports all options for both forms.
        Concurrent submits are batched automatically.

        Args:
            handler: A function decorated with `@handler`, or a handler's name.
            *args: The handler's positional arguments.
            **kwargs: The handler's keyword arguments.

        Returns:
            The task's handle. If the `unique` value already has a task, the handle refers to that task and its `is_new`
            is `False`.

        Raises:
            Refused: No node has the handler, no deployed version accepts the arguments, the arguments cannot be
                serialized or are too large, an option is invalid or is also a parameter of the handler, or the `unique`
                value belongs to another handler.
            Exhausted: The backlog is over its limit. Submit again after `retry_after_s`.
            Unavailable: The task was not acknowledged in time but may have been stored. To avoid a duplicate, submit
                again with `options(key=error.key)`.
        """
        return self.submit_call(submitted_call(handler, args, keywords))

    def options(self, **options: Unpack[TaskOptions]) -> Submitter:
        """Return a submitter that applies task options, keeping them separate from the handler's arguments.

        ```python
        client.options(delay_s=5, priority="high").submit("mail", to="a@b.example")
        ```

        The options are:

        - `priority`: `"high"`, `"normal"` (the default) or `"low"`. It orders tasks within a lane.
        - `tenant`: Tenant ID, used for fair scheduling and per-tenant limits.
        - `cost`: The units that the task uses of its handler's weighted limits, such as its tokens. The default is 1.
        - `order_key`: Tasks with the same order key, of at most 1,000 characters, run one at a time in the order of their
          submits. It cannot be combined with `delay_s` or `at`.
        - `debounce_key`: Submits of one handler with the same debounce key, of at most 1,000 characters, share one task
          until it starts. The last submit sets its arguments and restarts its delay. Such tasks never run concurrently.
        - `max_delay_s`: The longest delay of a debounced task, counted from its first submit. The default, 0, means no
          limit.
        - `after`: A handle, a group, a key, or a list of these. The task starts when all of those tasks have finished, and
          finds their keys in `context.after`. It cannot be combined with `order_key` or `debounce_key`.
        - `run_if`: With `after`, `"succeeded"` (the default) dead-letters the task unless all of them have succeeded.
          `"finished"` runs it in any case, and `"failed"` cancels it if all have succeeded.
        - `kind`: A category of the handler's work whose cost is measured separately, at most 100 characters.
        - `unique`: An idempotency key for deduplication, at most 1,000 characters. Submits with the same value, to any
          node, are one task.
        - `unique_scope`: Derive `unique` from this text, the handler and the arguments, so that a parent task can repeat
          its submits after a restart. Equal calls are separate tasks only within one `submit_many`.
        - `unique_for_s`: The deduplication window in seconds, counted from when the task is due. The default is one
          day. The value always stays taken until the task has finished, so 0 means only until then.
        - `guarantee`: `"exactly-once"` (the handler needs a check) or `"at-most-once"`, to override the guarantee of an
          at-least-once handler.
        - `delay_s`: Do not start the task for this many seconds.
        - `at`: Do not start the task before this timezone-aware `datetime`. It cannot be combined with `delay_s`.
        - `when_due`: Whether a delayed task that becomes due runs ahead of its lane's queue (`"run"`, the default) or
          joins the end of it (`"requeue"`).
        - `expires_s`: Do not start the task later than this many seconds after it is submitted or, if delayed, due. The
          default, 0, means no expiry.
        - `tags`: Up to 16 labels, of at most 100 characters each, by which `search` finds the task. The tasks that its
          handler submits inherit them.
        - `alias`: Your own ID for the task, of at most 255 characters, by which `find_alias`, the CLI and the web UI
          find it. It does not deduplicate: it names the latest task that has it.
        - `key`: A key from `reserve` or from `Unavailable.key`. Submits with the same key are one task.

        Args:
            **options: The options above. They are validated when a task is submitted.

        Returns:
            A `Submitter` with the methods `submit` and `submit_many`. It can be reused.
        """
        return Submitter(self, reusable_options(options))

    def submit_call(self, task: NewTask) -> TaskHandle:
        """Submit a task that was built by `new_task`.

        Args:
            task: The task.

        Returns:
            The task's handle.

        Raises:
            Refused: The task is invalid, as for `submit`.
            Exhausted: The backlog is over its limit.
            Unavailable: The task was not acknowledged in time but may have been stored.
        """
        with traced_submit([task], lambda: node_attributes(self._conversation.last_asked)) as traced:
            answers = [self._transport.submit(*traced.tasks)]
            traced.answered(answers)
        (answer,) = accepted(answers, warning_category(task))
        return TaskHandle(self, answer.key, is_new=not answer.was_bound)

    def _send_batch(
        self, tasks: Sequence[NewTask], timeout_s: float, on_keys_assigned: Callable[[Sequence[int]], None]
    ) -> list[Submitted]:
        """Send the concurrent single submits that the transport has batched."""
        return self._run(self._conversation.submit(tasks, timeout_s, on_keys_assigned))

    @overload
    def submit_many(
        self,
        handler: Callable[[*Given], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self,
        handler: Callable[[Context, *Given], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self,
        handler: Callable[[*Given, Context], Returned],
        arguments: Iterable[tuple[*Given]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        arguments: Iterable[LeadingArguments[A, B, C, D]],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self,
        handler: str | UnverifiedHandler[*Given, Returned],
        arguments: Iterable[Arguments],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self,
        handler: Callable[..., Returned],
        arguments: Iterable[UnverifiedArguments],
        *,
        unique_for_s: float = ...,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup[Returned]: ...
    def submit_many(
        self,
        handler: HandlerOrName,
        arguments: Iterable[Arguments],
        *,
        unique_for_s: float = UNIQUE_FOR_S,
        **options: Unpack[SharedOptions],
    ) -> TaskGroup:
        """Submit one task per element of `arguments`, in batches of up to 1,000.

        The call is not atomic. If some tasks fail, the exception's `answers` has one `Submitted` per task. Those
        without an `error` were stored; pass their keys to `group` to follow them.

        Args:
            handler: A function decorated with `@handler`, or a handler's name.
            arguments: For each task, a sequence of positional arguments or a mapping of keyword arguments.
            unique_for_s: The deduplication window of the option `unique_scope`, in seconds.
            **options: Options for all tasks, as for `options`, except `unique` and `key`.

        Returns:
            The tasks as a `TaskGroup`, in order. Tasks that already exist in the `unique_scope` have their first keys.

        Raises:
            Refused: A task is invalid, as for `submit`.
            Exhausted: The backlog is over its limit.
            Unavailable: Some tasks were not acknowledged in time but may have been stored.
        """
        tasks = new_tasks(handler, arguments, unique_for_s=unique_for_s, **options)
        return self.group([answer.key for answer in accepted(self.submit_tasks(tasks))])

    def group(self, keys: Sequence[int]) -> TaskGroup:
        """Return a `TaskGroup` of existing tasks. This sends no request.

        Args:
            keys: The keys of any tasks, including those that other programs submitted.
        """
        return TaskGroup(self, keys, GroupFollower(self._conversation, keys), self._wait)

    def submit_tasks(self, tasks: Sequence[NewTask], timeout_s: float | None = None) -> list[Submitted]:
        """Submit tasks that were built by `new_task`, and report failures per task instead of raising.

        Args:
            tasks: The tasks. A task whose `key` is 0 gets a new key.
            timeout_s: Deadline in seconds for the whole call. By default, each request of up to 1,000 tasks gets the
                client's timeout.

        Returns:
            One `Submitted` per task, in order. Check each one's `error`.

        Raises:
            Refused: A whole request was rejected, for example because of an invalid token. The exception's `answers`
                shows which tasks were stored before that.
            Unavailable: No keys could be reserved, so no task was sent.
        """
        with traced_submit(tasks, lambda: node_attributes(self._conversation.last_asked)) as traced:
            answers = self._submit_all(BulkSubmit(self._conversation, traced.tasks, timeout_s, self._timeout_s))
            traced.answered(answers)
        return answers

    def _submit_all(self, bulk: BulkSubmit) -> list[Submitted]:
        """Submit a few parts concurrently, and return the answers in order."""
        steps = map(bulk.submit, bulk.parts)
        if len(bulk.parts) < 2:
            return bulk.join(map(self._run, steps))
        pool = ThreadPoolExecutor(CONCURRENT_CALLS, thread_name_prefix="quorate-submit")
        try:
            return bulk.join(pool.map(self._run, steps))
        finally:
            pool.shutdown(cancel_futures=True)

    def reserve(self, count: int, timeout_s: float | None = None) -> list[int]:
        """Reserve task keys, so that you can record them before submitting and retry without duplicates.

        Args:
            count: The number of keys.
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            New keys for `options(key=...)` or `NewTask.key`.
        """
        return self._run(self._conversation.draw(count, self._or_default(timeout_s)))

    def status(self, key: int, *, describe: bool = False) -> TaskStatus:
        """Return a task's current status, without its result.

        Args:
            key: The task's key.
            describe: Also search for the task's `description`, with its handler and tenant. This may take seconds.

        Returns:
            The `TaskStatus`. Its state is `UNKNOWN` if the key was never issued.
        """
        return self.statuses([key], describe=describe)[0]

    def statuses(self, keys: Sequence[int], *, describe: bool = False) -> list[TaskStatus]:
        """Return the current status of several tasks, without their results.

        Args:
            keys: The tasks' keys.
            describe: As for `Client.status`.

        Returns:
            One `TaskStatus` per key, in order.
        """
        return self._run(
            self._conversation.status(keys, with_result=False, timeout_s=self._timeout_s, describe=describe)
        )

    def wait(self, keys: Sequence[int], timeout_s: float = TIMEOUT_S) -> None:
        """Wait until all the given tasks have finished, successfully or not.

        Args:
            keys: The tasks' keys.
            timeout_s: How long to wait, in seconds.

        Raises:
            WaitTimeout: Some tasks did not finish in time. They are not cancelled.
        """
        self._wait(self._conversation.wait(keys, timeout_s))

    def cancel(
        self, keys: Sequence[int], *, kill: bool = False, dependents: bool = False, timeout_s: float | None = None
    ) -> list[Cancellation]:
        """Cancel tasks, as `TaskHandle.cancel` does. The call is safe to repeat.

        Args:
            keys: The tasks' keys.
            kill: Kill the workers of tasks that have not stopped after one second.
            dependents: Also cancel the unfinished tasks that have one of these in `after`, and their dependents in turn.
            timeout_s: Deadline in seconds for the whole call. By default, each request of up to 1,000 tasks gets the
                client's timeout.

        Returns:
            One `Cancellation` per key, in order, followed by one for each dependent. The state `UNSURE` means that the
            task may be running on a node that did not respond before the deadline; call again.
        """
        cancel = self._conversation.cancel_job if dependents else self._conversation.cancel
        steps = cancel(keys, kill, self._or_default(timeout_s), is_timeout_per_request=timeout_s is None)
        return self._run(steps)

    def result(self, key: int, timeout_s: float = TIMEOUT_S) -> Any:
        """Wait until a task has finished and return its result.

        Args:
            key: The task's key.
            timeout_s: How long to wait, in seconds.

        Returns:
            The handler's return value.

        Raises:
            TaskDead: The task failed permanently or expired.
            WasCancelled: The task was cancelled.
            ResultGone: The task succeeded, but its result has expired or could not be serialized.
            WaitTimeout: The task did not finish in time. It is not cancelled.
        """
        return decode_value(self._wait(self._conversation.result(key, timeout_s)))

    def _wait(self, steps: Steps[Value]) -> Value:
        """Run steps that wait for tasks. If the caller is a handler, its worker slot is released meanwhile."""
        with waiting_for_tasks():
            return self._run(steps)

    def _run(self, steps: Steps[Value]) -> Value:
        """Run the steps of one call: perform each request or pause, and pass its result back (`conversation.py`)."""
        try:
            step = next(steps)
            while True:
                try:
                    answer = None
                    if isinstance(step, Ask):
                        answer = self._transport.call(
                            step.address, step.method, step.request, step.timeout_s, step.fallback
                        )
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
    """Submits tasks with the options that were passed to `Client.options`."""

    def __init__(self, client: Client, options: TaskOptions) -> None:
        self._client = client
        self._options = options

    @overload
    def submit(self, handler: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: Callable[Concatenate[Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> TaskHandle[R]: ...
    @overload
    def submit(self, handler: Callable[[*Given], R], /, *args: *Given) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: ContextLast[*Given, Returned], /, *args: *Given, **kwargs: Any
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(
        self,
        handler: ContextLater[Returned, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(self, handler: OnlyContext[R], /) -> TaskHandle[R]: ...
    @overload
    def submit(
        self, handler: UnverifiedHandler[*Given, Returned], /, *args: Any, **kwargs: Any
    ) -> TaskHandle[Returned]: ...
    @overload
    def submit(self, handler: str, /, *args: Any, **kwargs: Any) -> TaskHandle: ...
    def submit(self, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> TaskHandle:  # type: ignore[misc]
        """Submit a task with these options. All keywords go to the handler. See `Client.submit`."""
        return self._client.submit_call(call_task(handler, args, kwargs, **self._options))

    @overload
    def submit_many(
        self, handler: Callable[[*Given], Returned], arguments: Iterable[tuple[*Given]]
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self, handler: Callable[[Context, *Given], Returned], arguments: Iterable[tuple[*Given]]
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self, handler: Callable[[*Given, Context], Returned], arguments: Iterable[tuple[*Given]]
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self, handler: ContextLater[Returned, A, B, C, D], arguments: Iterable[LeadingArguments[A, B, C, D]]
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self, handler: str | UnverifiedHandler[*Given, Returned], arguments: Iterable[Arguments]
    ) -> TaskGroup[Returned]: ...
    @overload
    def submit_many(
        self, handler: Callable[..., Returned], arguments: Iterable[UnverifiedArguments]
    ) -> TaskGroup[Returned]: ...
    def submit_many(self, handler: HandlerOrName, arguments: Iterable[Arguments]) -> TaskGroup:
        """Submit one task per element of `arguments`, with these options. See `Client.submit_many`."""
        options: dict[str, Any] = {**self._options}  # `submit_many` refuses `unique` and `key` at run time
        return self._client.submit_many(handler, arguments, **options)
