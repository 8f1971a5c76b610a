"""`@handler`, and the handlers declared so far in this process.

The decorator validates its options and stores them as a `Handler` declaration, next to the function. A worker imports
the user's modules, and then reports these declarations to its node.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.batch import ANY_PARAMETERS, Batch
from quorate.executor.handlers.call import require_list_parameter
from quorate.executor.handlers.check_option import read_check
from quorate.executor.handlers.declaration import Handler, parse_lane
from quorate.executor.handlers.declared_functions import declared_function, note_handler
from quorate.executor.handlers.foreign import ForeignCalls
from quorate.executor.handlers.guarantee import CHECK_OF, CHECK_TIMEOUT_S, Guarantee, parse_guarantee
from quorate.executor.handlers.hidden_arguments import hidden_arguments
from quorate.executor.handlers.limit import Limit, check_limits
from quorate.executor.handlers.parameters import describe_parameters, misfit
from quorate.executor.handlers.return_values import returns_none
from quorate.executor.retries import Retry
from quorate.executor.values.annotations import signature_of
from quorate.executor.values.task import Lane

if TYPE_CHECKING:
    from quorate.executor.checks import Check
    from quorate.executor.handlers.check_option import CheckGiven

F = TypeVar("F", bound=Callable[..., Any])
RETRY = Retry()  # the default policy; executor/retries.py explains its values
CONCURRENCY_MAX = 1_000  # a worker can track 1,024 running tasks


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredHandler:
    """A handler's declaration together with its code.

    Attributes:
        signature: `None` if it is unknown, as for some functions written in C.
        is_declared: `False` for a function that was submitted without `@handler`. Its caller may pass its own value
            for `context`.
        check: The callable that reports whether a task's side effect has happened, if the handler has one.
        foreign: For a handler that is not written in Python, the functions that interrupt it and call its check.
        converts_all: Whether plain arguments are converted to their annotated types too.
        checked: If this entry represents a check, the handler that the check belongs to.
        setup: What each of the handler's own workers calls when it starts.
    """

    declaration: Handler
    function: Callable[..., Any]
    signature: inspect.Signature | None = None
    is_declared: bool = True
    check: Check | None = None
    foreign: ForeignCalls | None = None
    converts_all: bool = False
    checked: RegisteredHandler | None = None
    setup: Callable[[], object] | None = None

    @property
    def wants_context(self) -> bool:
        """Whether `function` has a `context` parameter, as a declared handler without a signature always does."""
        return self.is_declared if self.signature is None else "context" in self.signature.parameters


_registered: dict[str, RegisteredHandler] = {}


def registered() -> Mapping[str, RegisteredHandler]:
    """Return the handlers declared in this process, by name."""
    return _registered


@overload
def handler(function: F, /) -> F: ...
@overload
def handler(
    *,
    name: str | None = None,
    lane: Literal["cpu-short", "cpu-long", "io-short", "io-long"] | Lane | None = None,
    guarantee: Literal["at-least-once", "exactly-once", "at-most-once"] | Guarantee | None = None,
    check: CheckGiven | None = None,
    check_when: Literal["recovery", "always"] = "recovery",
    check_timeout_s: float = CHECK_TIMEOUT_S,
    settle_s: float | None = None,
    timeout_s: float | None = None,
    version: str = "1",
    isolate: bool = False,
    threads: bool = False,
    max_running: int | None = None,
    max_rate: float | None = None,
    recycle_after: int | None = None,
    retry: Retry | None = RETRY,
    finishes_when_cancelled: bool = False,
    batch: Batch | None = None,
    convert: bool = False,
    concurrency: int | None = None,
    setup: Callable[[], object] | None = None,
    limits: Sequence[Limit] = (),
    on_dead: str | Callable[..., Any] | None = None,
    hide_arguments: bool | Sequence[str] = False,
) -> Callable[[F], F]: ...
def handler(
    function: F | None = None,
    /,
    *,
    name: str | None = None,
    lane: Literal["cpu-short", "cpu-long", "io-short", "io-long"] | Lane | None = None,
    guarantee: Literal["at-least-once", "exactly-once", "at-most-once"] | Guarantee | None = None,
    check: CheckGiven | None = None,
    check_when: Literal["recovery", "always"] = "recovery",
    check_timeout_s: float = CHECK_TIMEOUT_S,
    settle_s: float | None = None,
    timeout_s: float | None = None,
    version: str = "1",
    isolate: bool = False,
    threads: bool = False,
    max_running: int | None = None,
    max_rate: float | None = None,
    recycle_after: int | None = None,
    retry: Retry | None = RETRY,
    finishes_when_cancelled: bool = False,
    batch: Batch | None = None,
    convert: bool = False,
    concurrency: int | None = None,
    setup: Callable[[], object] | None = None,
    limits: Sequence[Limit] = (),
    on_dead: str | Callable[..., Any] | None = None,
    hide_arguments: bool | Sequence[str] = False,
) -> F | Callable[[F], F]:
    """Declare a function or coroutine function as a task handler.

    Use the decorator with or without options. If the function has a parameter named `context`, it receives a `Context`
    for the current run.

    ```python
    @handler(timeout_s=30, retry=Retry(max_attempts=5))
    def send_mail(context: Context, to: str) -> None: ...
    ```

    By default, a plain function has its worker process to itself while it runs, so it does not need to be thread-safe.
    Coroutine functions run concurrently in an event loop.

    Args:
        function: The function, when the decorator is used without parentheses.
        name: Name under which tasks are submitted, 1 to 200 characters. Defaults to the function's name. It must not
            start with `"check of "`.
        lane: `"cpu-short"`, `"cpu-long"`, `"io-short"` or `"io-long"`. By default, Quorate measures the handler and
            chooses its lane.
        guarantee: `"at-least-once"`, `"exactly-once"` or `"at-most-once"`. Defaults to the cluster's guarantee.
        check: Reports whether a task's side effect has already happened. Pass a check from `quorate.checks`, a function
            with the handler's parameters, or `"module:function"`. Required for exactly-once, and not allowed for
            at-most-once.
        check_when: `"recovery"` calls the check only if an earlier attempt may have run. `"always"` calls it before
            every run.
        check_timeout_s: Time limit for one call of the check, in seconds.
        settle_s: Seconds to wait for a late side effect before calling a check that cannot prevent duplicates (an
            observing check). Defaults to the check's own value.
        timeout_s: Time limit for one run, in seconds. At the limit, `TimeLimitExceeded` is raised in the handler, and
            five seconds later its process is killed. By default there is no limit.
        version: Version string that is reported to the node.
        isolate: Never share a process with another running task, so that the handler can always be killed. Cannot be
            combined with `threads`.
        threads: The handler is thread-safe, so many of its I/O-bound tasks can run in the threads of one process.
        max_running: Shorthand for a concurrency limit of this handler on each node. Unlike a `Limit`, it needs no
            ledger call, and cannot be shared or raised at run time. By default there is no limit.
        max_rate: The same for a rate limit, in task starts per second on each node. The starts are spread evenly.
        recycle_after: Replace a worker process after about this many tasks of the handler, for example because it leaks
            memory.
        retry: Retry policy. The default allows ten attempts with exponential backoff, and `None` disables retries.
        finishes_when_cancelled: Do not interrupt a running attempt when its task is cancelled without `kill`. The
            cancellation still prevents further attempts.
        batch: Receive many tasks in one call, as a list of `Call` objects. `timeout_s` and the handler's concurrency and
            rate limits then apply to calls. Cannot be combined with `threads`.
        convert: Convert every argument to its annotated type, such as a JSON object to a dataclass. By default, only
            arguments in which the caller passed a dataclass or pydantic model are converted.
        concurrency: Run this many tasks at a time on each node, in workers that only this handler uses. A plain function
            gets that many processes, and a coroutine or a handler with `threads` gets one. Replaces `max_running`.
            To limit concurrency without dedicated workers, use `limits`.
        setup: A function or coroutine function that each of those workers calls when it starts, for example to load a
            model. Requires `concurrency`.
        limits: The handler's concurrency limits and rate limits: up to eight `Limit` objects, which other handlers may
            share. A task starts only when it fits into all of them.
        on_dead: Another handler, or its name. When a task has failed permanently, one task of that handler is submitted
            with the arguments `(key, args, kwargs, error)` of the dead task.
        hide_arguments: The names of parameters and fields to mask in the history and in lists of tasks, or `True` for
            all. Pydantic's secret types and names such as `password` or `token` are always masked.

    Returns:
        The function, unchanged, or a decorator if `function` is omitted.

    Raises:
        HandlerError: An option is invalid, two options conflict, or another function already has the same handler name.
    """

    def declare(target: F) -> F:
        if not callable(target):
            raise HandlerError(f"@handler must decorate a function, but {target!r} cannot be called")
        handler_name = name if name is not None else str(getattr(target, "__name__", ""))
        if handler_name.startswith(CHECK_OF):
            raise HandlerError(
                f"handler {handler_name!r}: names that start with {CHECK_OF!r} are reserved for checks; "
                "choose another name"
            )
        signature = signature_of(target)
        if batch is not None and convert:
            raise HandlerError(
                f"handler {handler_name!r}: a batch handler has no annotations for its tasks, so convert=True has "
                "no effect; pass each argument to quorate.convert"
            )
        if batch is not None:
            require_list_parameter(handler_name, signature)
        _check_own_workers(handler_name, concurrency, setup, max_running)
        _check_shared_limits(handler_name, limits)
        parsed_check, check_terms = read_check(
            handler_name, check, when=check_when, timeout_s=check_timeout_s, settle_s=settle_s
        )
        declaration = Handler(
            name=handler_name,
            lane=None if lane is None else parse_lane(handler_name, lane),
            guarantee=parse_guarantee(handler_name, guarantee),
            timeout_s=timeout_s,
            version=version,
            is_async=inspect.iscoroutinefunction(target),
            isolate=isolate,
            threads=threads,
            max_running=concurrency or max_running,
            max_rate=max_rate,
            recycle_after=recycle_after,
            retry=retry,
            finishes_when_cancelled=finishes_when_cancelled,
            check=check_terms,
            parameters=describe_parameters(target) if batch is None else ANY_PARAMETERS,
            batch=batch,
            has_own_workers=concurrency is not None,
            limits=tuple(limits),
            on_dead=_dead_hook_name(handler_name, on_dead),
            returns_none=returns_none(target, signature),
            module=getattr(target, "__module__", None) or "",
            hidden=hidden_arguments(handler_name, target, hide_arguments, with_types=False),
        )
        existing = _registered.get(handler_name)
        if existing is not None and qualified_name(existing.function) != qualified_name(target):
            raise HandlerError(
                f"two handlers are named {handler_name!r}: {qualified_name(existing.function)} and "
                f"{qualified_name(target)}; give one of them another name with @handler(name=...)"
            )
        _registered[handler_name] = RegisteredHandler(
            declaration=declaration,
            function=target,
            signature=signature,
            check=parsed_check,
            converts_all=convert,
            setup=setup,
        )
        note_handler(target, declaration)
        return target

    return declare if function is None else declare(function)


def _dead_hook_name(name: str, on_dead: object) -> str:
    if on_dead is None or isinstance(on_dead, str):
        return on_dead or ""
    if (declared := declared_function(on_dead)) is None:
        raise HandlerError(
            f"handler {name!r}: on_dead is {on_dead!r:.100}; expected a function with @handler, or a name"
        )
    if why := misfit(declared.parameters, 4, ()):
        raise HandlerError(f"handler {name!r}: its on_dead handler must accept (key, args, kwargs, error): {why}")
    return declared.name


def _check_shared_limits(name: str, limits: Sequence[Limit]) -> None:
    """Raise `HandlerError` if the limits are invalid, or another handler defines one of them differently."""
    check_limits(name, limits)
    by_name = {limit.name: limit for limit in limits}
    for other, registered in _registered.items() if limits else ():
        for limit in registered.declaration.limits if other != name else ():
            if by_name.get(limit.name, limit) != limit:
                raise HandlerError(
                    f"handlers {other!r} and {name!r} define the limit {limit.name!r} differently; "
                    "pass the same Limit to both"
                )


def _check_own_workers(name: str, concurrency: object, setup: object, max_running: int | None) -> None:
    if concurrency is not None and not (type(concurrency) is int and 1 <= concurrency <= CONCURRENCY_MAX):
        raise HandlerError(f"handler {name!r}: concurrency is {concurrency!r}; expected 1 to {CONCURRENCY_MAX:,}")
    if concurrency is not None and max_running is not None:
        raise HandlerError(f"handler {name!r}: concurrency is also a maximum, so remove max_running")
    if setup is not None and not callable(setup):
        raise HandlerError(f"handler {name!r}: setup is {setup!r}; expected a function")
    if setup is not None and concurrency is None:
        raise HandlerError(f"handler {name!r}: setup needs concurrency, which decides how many processes call it")


def qualified_name(function: Callable[..., Any]) -> str:
    """Return the function's module and qualified name, which stay the same when the module is reloaded."""
    return f"{getattr(function, '__module__', '?')}.{getattr(function, '__qualname__', '?')}"
