"""What a check answers: done, not done, or unknown; and the shape of every check.

After a crash between the effect of an exactly-once task and its mark the cluster does not know whether the effect happened. The task's
check asks the world outside: the data base, the folder, the service that the effect went to. UNKNOWN is always a right answer: it costs a
delay, then an operator. A wrong DONE loses an effect and a wrong NOT_DONE doubles it, so a check that met any trouble says UNKNOWN.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable
from typing import Any, Protocol, runtime_checkable

from quorate.executor.context import Context
from quorate.executor.errors import HandlerError
from quorate.executor.task import Answer, CheckResult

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
        """Seconds to wait for a late effect before an observing check is called. It must then be greater than 0."""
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


def read_answer(said: object) -> CheckResult:
    """What a check returned, as a result: also True (done), False (not done) and None (unknown). Anything else is unknown, and says so."""
    match said:
        case CheckResult(Answer(), str()):
            return said
        case Answer():
            return CheckResult(said)
        case True:
            return CheckResult(Answer.DONE)
        case False:
            return CheckResult(Answer.NOT_DONE)
        case None:
            return CheckResult(Answer.UNKNOWN, "the check could not tell")
    kind = type(said).__name__
    return CheckResult(Answer.UNKNOWN, f"the check returned a {kind}; it should return True, False or None")


def require_settle(name: str, *, is_fencing: bool, settle_s: float) -> None:
    """Raises HandlerError unless the two make sense together: what only observes must know how long to wait."""
    if isinstance(settle_s, bool) or not math.isfinite(settle_s) or settle_s < 0:
        raise HandlerError(f"{name}: settle_s is {settle_s!r}; expected a non-negative number of seconds")
    if not is_fencing and settle_s == 0:
        raise HandlerError(
            f"{name} is not fencing, so an effect could still arrive after the check; set settle_s to the longest "
            "time in seconds that an effect can take to arrive, or pass is_fencing=True if the target system "
            "rejects a second effect with the same key"
        )


def require_timeout(name: str, timeout_s: float) -> None:
    """Raises HandlerError unless it is a finite time above 0."""
    if isinstance(timeout_s, bool) or not math.isfinite(timeout_s) or timeout_s <= 0:
        raise HandlerError(f"{name}: timeout_s is {timeout_s!r}; expected a positive number of seconds")
