"""Converts the check options of `@handler` to a `Check` and the `CheckTerms` that are reported to the node.

The `Check` is the callable, which stays in the worker, and `CheckTerms` are its settings. `settle_s` is the time to
wait for a late effect before calling it.

The `checks` package is imported only when a check is declared, because most programs do not need it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from quorate.executor.errors import HandlerError, HandlerLoadError
from quorate.executor.handlers.guarantee import CheckTerms, CheckWhen, parse_check_when

if TYPE_CHECKING:
    from quorate.executor.checks import Check
    from quorate.executor.checks.answer import CheckReturn

    CheckGiven = Check | Callable[..., CheckReturn | Awaitable[CheckReturn]] | str


def read_check(
    name: str, option_value: CheckGiven | None, *, when: str, timeout_s: float, settle_s: float | None
) -> tuple[Check | None, CheckTerms | None]:
    """Return the check of handler `name` and its settings. Raises `HandlerError` for invalid options.

    If `settle_s` is `None`, the check's own value applies.
    """
    parsed = parse_check_when(name, when)
    if option_value is None:
        if settle_s is not None or parsed is not CheckWhen.RECOVERY:
            option = "settle_s" if settle_s is not None else "check_when"
            raise HandlerError(f"handler {name!r}: {option} requires a check; add check=, or remove {option}")
        return None, None
    from quorate.executor.checks.answer import validate_settle_time
    from quorate.executor.checks.callback_check import as_check, is_coroutine

    check = as_check(option_value)
    settle_s = check.settle_s if settle_s is None else settle_s
    validate_settle_time(f"handler {name!r}: {check!r}", is_fencing=check.is_fencing, settle_s=settle_s)
    terms = CheckTerms(
        when=parsed,
        is_fencing=check.is_fencing,
        settle_s=float(settle_s),
        timeout_s=timeout_s,
        is_async=is_coroutine(check),
    )
    return check, terms


def load_check(name: str, check: Check) -> None:
    """Import a check that was given by name, so that a typo is found at startup. Raises `HandlerLoadError`.

    Call this after all handler modules are loaded, because the check's module may import them.
    """
    from quorate.executor.checks.callback_check import CallbackCheck

    if isinstance(check, CallbackCheck):
        try:
            check.load()
        except HandlerLoadError as error:
            raise HandlerLoadError(f"the check of handler {name!r}: {error}") from error
