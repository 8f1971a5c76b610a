"""Delivery guarantees, and the settings of the check that an exactly-once handler needs.

A check is user code and stays in the worker. The node knows only its settings, such as when to call it. The executor
runs it as a separate handler, named `check of NAME`, so that it is measured and scheduled independently.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import StrEnum

from quorate.executor.errors import HandlerError
from quorate.executor.values.encoding.fields import from_fields, to_fields

CHECK_TIMEOUT_S = 30.0  # long enough to wait out a database restart; a check that times out is called again
CHECK_OF = "check of "


class Guarantee(StrEnum):
    """A delivery guarantee, which determines what happens to a task when its node dies during a run.

    Attributes:
        AT_LEAST_ONCE: The task runs again, so the handler should be idempotent.
        EXACTLY_ONCE: The handler's check is called, and the task runs again only if its effect did not happen.
        AT_MOST_ONCE: The task is abandoned and never runs again.
    """

    AT_LEAST_ONCE = "at-least-once"
    EXACTLY_ONCE = "exactly-once"
    AT_MOST_ONCE = "at-most-once"


class CheckWhen(StrEnum):
    """When the check of an exactly-once task is called.

    Attributes:
        RECOVERY: Before a run, if an earlier attempt may have run.
        ALWAYS: Before every run, including the first.
    """

    RECOVERY = "recovery"
    ALWAYS = "always"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckTerms:
    """The settings of a handler's check that the node needs. The check's code stays in the worker.

    Attributes:
        when: When the check is called.
        is_fencing: Whether the target system rejects a duplicate effect. See `quorate.checks.Check`.
        settle_s: Seconds to wait for a late effect before a check that is not fencing is called.
        timeout_s: Time limit for one call of the check, in seconds.
        is_async: Whether the check is a coroutine function.
    """

    when: CheckWhen = CheckWhen.RECOVERY
    is_fencing: bool = False
    settle_s: float = 0.0
    timeout_s: float = CHECK_TIMEOUT_S
    is_async: bool = False

    def to_fields(self) -> list[object]:
        """Return the settings as a list of plain values. For internal use."""
        return to_fields(self)

    @staticmethod
    def from_fields(fields: list[object]) -> CheckTerms:
        """Rebuild the settings from plain values. For internal use.

        Args:
            fields: The result of `to_fields`.

        Returns:
            The settings.

        Raises:
            HandlerError: The values are not valid settings.
        """
        try:
            return from_fields(CheckTerms, fields)
        except (TypeError, ValueError):
            raise HandlerError(f"a worker sent an invalid check declaration: {fields!r:.500}") from None


def check_name(handler: str) -> str:
    """Return the handler name under which the executor runs the check of `handler`."""
    return CHECK_OF + handler


def checked_handler(name: str) -> str | None:
    """Return the handler whose check is called `name`, or `None` if `name` is not the name of a check."""
    return name.removeprefix(CHECK_OF) if name.startswith(CHECK_OF) else None


def parse_guarantee(name: str, guarantee: str | None) -> Guarantee | None:
    """Parse the guarantee of handler `name`, or raise a `HandlerError` that lists the valid guarantees."""
    try:
        return None if guarantee is None else Guarantee(guarantee)
    except ValueError:
        known = ", ".join(map(repr, map(str, Guarantee)))
        raise HandlerError(f"handler {name!r}: unknown guarantee {guarantee!r}; use one of {known}") from None


def parse_check_when(name: str, when: str) -> CheckWhen:
    """Parse the `check_when` option of handler `name`, or raise `HandlerError`."""
    try:
        return CheckWhen(when)
    except ValueError:
        raise HandlerError(
            f"handler {name!r}: check_when is {when!r}; use 'recovery' (check only if an earlier attempt may have "
            "run) or 'always'"
        ) from None


def require_check(name: str, guarantee: Guarantee | None, *, has_check: bool) -> None:
    """Raise `HandlerError` if an exactly-once handler has no check, or an at-most-once handler has one."""
    if guarantee is Guarantee.EXACTLY_ONCE and not has_check:
        raise HandlerError(
            f"handler {name!r}: guarantee 'exactly-once' needs a check that reports, after a crash, whether the "
            "task's effect happened; write @handler(guarantee='exactly-once', check=checks.sql(connect)), or use "
            "checks.file, checks.http, checks.email, or a function with the handler's parameters that returns "
            "True (done), False (not done) or None (unknown); see docs/use/checks.md"
        )
    if guarantee is Guarantee.AT_MOST_ONCE and has_check:
        raise HandlerError(
            f"handler {name!r}: guarantee 'at-most-once' never runs a task again, so its check would never be "
            "called; remove check=, or use guarantee='exactly-once'"
        )


def require_check_timeout(name: str, timeout_s: float) -> None:
    """Raise `HandlerError` unless `timeout_s` is finite and positive."""
    if isinstance(timeout_s, bool) or not (math.isfinite(timeout_s) and timeout_s > 0):
        raise HandlerError(f"handler {name!r}: check_timeout_s is {timeout_s!r}; expected a positive number of seconds")
