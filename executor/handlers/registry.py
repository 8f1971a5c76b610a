"""`@handler`, and the handlers declared so far in this process."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar, overload

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.check_option import read_check
from quorate.executor.handlers.declaration import Handler, parse_lane
from quorate.executor.handlers.declared_functions import note_function
from quorate.executor.handlers.foreign import ForeignCalls
from quorate.executor.handlers.guarantee import CHECK_OF, CHECK_TIMEOUT_S, parse_guarantee
from quorate.executor.handlers.parameters import parameters_of
from quorate.executor.retries import Retry

if TYPE_CHECKING:
    from quorate.executor.checks import Check
    from quorate.executor.handlers.check_option import CheckGiven

F = TypeVar("F", bound=Callable[..., Any])
RETRY = Retry()  # of a handler that says nothing; why: executor/retries.py


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredHandler:
    """A declaration with its function; `wants_context`: the function has a parameter named `context`.

    `signature` None: it cannot be known, as of some functions written in C. `is_declared` False: a function that was submitted as it is,
    whose caller may fill `context` with something else. `check`: of an exactly-once handler, as it is called. `foreign`: the function is
    not Python's, and is called as `ForeignCalls` says.
    """

    declaration: Handler
    function: Callable[..., Any]
    signature: inspect.Signature | None
    wants_context: bool
    is_declared: bool = True
    check: Check | None = None
    foreign: ForeignCalls | None = None


_registered: dict[str, RegisteredHandler] = {}


def registered() -> Mapping[str, RegisteredHandler]:
    """Every handler declared in this process, by name."""
    return _registered


@overload
def handler(function: F, /) -> F: ...
@overload
def handler(
    *,
    name: str | None = None,
    lane: str | None = None,
    guarantee: str | None = None,
    check: CheckGiven | None = None,
    check_when: str = "recovery",
    check_timeout_s: float = CHECK_TIMEOUT_S,
    settle_s: float | None = None,
    timeout_s: float | None = None,
    version: str = "1",
    isolate: bool = False,
    threads: bool = False,
    max_running: int | None = None,
    recycle_after: int | None = None,
    retry: Retry | None = RETRY,
    finishes_when_cancelled: bool = False,
) -> Callable[[F], F]: ...
def handler(
    function: F | None = None,
    /,
    *,
    name: str | None = None,
    lane: str | None = None,
    guarantee: str | None = None,
    check: CheckGiven | None = None,
    check_when: str = "recovery",
    check_timeout_s: float = CHECK_TIMEOUT_S,
    settle_s: float | None = None,
    timeout_s: float | None = None,
    version: str = "1",
    isolate: bool = False,
    threads: bool = False,
    max_running: int | None = None,
    recycle_after: int | None = None,
    retry: Retry | None = RETRY,
    finishes_when_cancelled: bool = False,
) -> F | Callable[[F], F]:
    """Declares a function or coroutine function as a handler and returns it unchanged. The options are those of `Handler`.

    A plain function has its process to itself while it runs, so module variables are its own. `threads=True`: it shares nothing, or guards
    what it shares, and may run beside others in threads; many that wait then need one process.

    `check`: one of `quorate.checks`, a function with the handler's parameters, or "module:function"; asked before a run that may be a
    second one, with `check_when="always"` before each. `settle_s`: how long an effect may be on its way, if the check should not say it.
    Raises HandlerError for a wrong declaration and for a name that another function already has.
    """

    def declare(target: F) -> F:
        if not callable(target):
            raise HandlerError(f"@handler was put on {target!r}, which cannot be called")
        chosen = name if name is not None else str(getattr(target, "__name__", ""))
        if chosen.startswith(CHECK_OF):
            raise HandlerError(
                f"handler {chosen!r}: names that begin with {CHECK_OF!r} are those of checks; choose another"
            )
        signature = inspect.signature(target)
        asked, terms = read_check(chosen, check, when=check_when, timeout_s=check_timeout_s, settle_s=settle_s)
        declaration = Handler(
            name=chosen,
            lane=None if lane is None else parse_lane(chosen, lane),
            guarantee=parse_guarantee(chosen, guarantee),
            timeout_s=timeout_s,
            version=version,
            is_async=inspect.iscoroutinefunction(target),
            isolate=isolate,
            threads=threads,
            max_running=max_running,
            recycle_after=recycle_after,
            retry=retry,
            finishes_when_cancelled=finishes_when_cancelled,
            check=terms,
            parameters=parameters_of(target),
            module=getattr(target, "__module__", None) or "",
        )
        known = _registered.get(chosen)
        if known is not None and qualified_name(known.function) != qualified_name(target):
            raise HandlerError(
                f"two handlers are named {chosen!r}: {qualified_name(known.function)} and {qualified_name(target)}; "
                "give one of them another name with @handler(name=...)"
            )
        _registered[chosen] = RegisteredHandler(
            declaration=declaration,
            function=target,
            signature=signature,
            wants_context="context" in signature.parameters,
            check=asked,
        )
        note_function(target, chosen, declaration.parameters, declaration.module)
        return target

    return declare if function is None else declare(function)


def qualified_name(function: Callable[..., Any]) -> str:
    """Where a function is defined, for people; the same after its module was loaded again."""
    return f"{getattr(function, '__module__', '?')}.{getattr(function, '__qualname__', '?')}"
