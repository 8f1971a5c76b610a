"""The `Check` protocol, and validation of a check's answers and settings.

If a node crashes after an exactly-once task's side effect but before the task is recorded as executed, the cluster does
not know whether the effect happened. The handler's *check* is a function that finds out by querying the target system,
such as a database, a directory or a service.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable
from typing import Any, Protocol, runtime_checkable

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult

CheckReturn = CheckResult | Answer | bool | None


@runtime_checkable
class Check(Protocol):
    """The protocol for the `check` option of `@handler`: a callable that reports whether a task's effect happened.

    A wrong `Answer.DONE` loses the effect, and a wrong `Answer.NOT_DONE` duplicates it. `Answer.UNKNOWN` is always
    safe: it delays the task, and eventually requires an operator's decision. Return it after any error.
    """

    @property
    def is_fencing(self) -> bool:
        """Whether the target system rejects a duplicate effect, by a unique row, file or idempotency key.

        A check that is not fencing is called an observing check. It cannot prevent a late effect of an earlier attempt.
        """
        ...

    @property
    def settle_s(self) -> float:
        """Seconds to wait for a late effect before an observing check is called. Only a fencing check may use 0."""
        ...

    def __call__(self, context: Context, /, *args: Any, **kwargs: Any) -> CheckReturn | Awaitable[CheckReturn]:
        """Report whether the task's effect has happened.

        Args:
            context: The context of the task.
            *args: The task's positional arguments.
            **kwargs: The task's keyword arguments.

        Returns:
            A `CheckResult`, an `Answer`, `True` (done), `False` (not done) or `None` (unknown), or an awaitable of one
            of these. Any other value, or an exception, counts as unknown.
        """
        ...


def read_answer(returned: object) -> CheckResult:
    """Convert a check's return value to a `CheckResult`. An unsupported value counts as unknown."""
    match returned:
        case CheckResult(Answer(), str()):
            return returned
        case Answer():
            return CheckResult(returned)
        case True:
            return CheckResult(Answer.DONE)
        case False:
            return CheckResult(Answer.NOT_DONE)
        case None:
            return CheckResult(Answer.UNKNOWN, "the check could not tell")
    kind = type(returned).__name__
    return CheckResult(Answer.UNKNOWN, f"the check returned a {kind}; it should return True, False or None")


def validate_settle_time(name: str, *, is_fencing: bool, settle_s: float) -> None:
    """Raise `HandlerError` if `settle_s` is not a finite, non-negative number, or is 0 for an observing check."""
    if isinstance(settle_s, bool) or not math.isfinite(settle_s) or settle_s < 0:
        raise HandlerError(f"{name}: settle_s is {settle_s!r}; expected a non-negative number of seconds")
    if not is_fencing and settle_s == 0:
        raise HandlerError(
            f"{name} is not fencing, so an effect could still arrive after the check; set settle_s to the longest "
            "time in seconds that an effect can take to arrive, or pass is_fencing=True if the target system "
            "rejects a second effect with the same key"
        )


def require_timeout(name: str, timeout_s: float) -> None:
    """Raise `HandlerError` unless `timeout_s` is finite and positive."""
    if isinstance(timeout_s, bool) or not math.isfinite(timeout_s) or timeout_s <= 0:
        raise HandlerError(f"{name}: timeout_s is {timeout_s!r}; expected a positive number of seconds")
