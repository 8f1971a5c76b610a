"""The argument of `on_failure` hooks."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A failed run, as passed to an `on_failure` hook.

    The task may still be retried. Tasks that have failed permanently are listed by `quorate dead`.

    Attributes:
        handler: Name of the handler.
        key: Key of the task.
        attempt: Attempt number of the failed run.
        error: The exception that the handler raised, with its traceback. If the worker process was killed or crashed
            before the handler could raise anything, this is a `TaskTimedOut` or `TaskDied`.
    """

    handler: str
    key: int
    attempt: int
    error: BaseException
