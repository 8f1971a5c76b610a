"""Turns the answers of failed submits into exceptions.

A node answers each submitted task with a `Submitted`. If the task may have been stored despite an error, the answer has
its key. Submitting again with that key cannot create a duplicate.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from dataclasses import replace

from quorate.cluster.values.errors import AmbiguousOptionWarning, Exhausted, QuorateError, Refused, Unavailable
from quorate.cluster.values.task import NewTask, Submitted

CALLER_DEPTH = 4  # frames up to the application's call of `submit`


def accepted(answers: Sequence[Submitted], category: type[Warning] = RuntimeWarning) -> Sequence[Submitted]:
    """Return `answers` if all succeeded, after issuing their warnings in this `category`.

    Otherwise raise `Refused`, `Exhausted` or `Unavailable` for the first failure, with all answers attached.
    """
    for warning in {answer.warning for answer in answers if answer.warning}:
        warnings.warn(warning, category, stacklevel=CALLER_DEPTH)
    failed = [(index, answer) for index, answer in enumerate(answers) if answer.error is not None]
    if not failed:
        return answers
    index, first = failed[0]
    message = first.error or ""
    if len(answers) > 1:
        stored = len(answers) - len(failed)
        message = (
            f"{len(failed)} of {len(answers)} tasks failed ({stored} were stored); the first is at index {index}: "
            f"{message}"
        )
    retry_hint = "client.options(key=...) with key " if len(answers) == 1 else ""
    error = error_of(replace(first, error=message), retry_hint)
    error.answers = tuple(answers)
    raise error


def warning_category(task: NewTask) -> type[Warning]:
    """Return the category of the warning that a node may add to the task's answer."""
    return AmbiguousOptionWarning if task.option_keywords else RuntimeWarning


def error_of(answer: Submitted, retry_hint: str = "") -> QuorateError:
    """Return the exception for a failed submit. `retry_hint` tells the user how to pass the key again."""
    message = answer.error or ""
    match answer.code:
        case "unavailable" if answer.key:
            unavailable = Unavailable(
                f"{message} (to retry without a duplicate, use {retry_hint}{answer.key})" if retry_hint else message
            )
            unavailable.key = answer.key
            return unavailable
        case "unavailable":
            return Unavailable(message)
        case "resource-exhausted":
            return Exhausted(message, retry_after_s=answer.retry_after_s)
        case _:
            return Refused(message)
