"""Turns the answers of failed submits into exceptions (pure)."""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from dataclasses import replace

from quorate.cluster.values.errors import Exhausted, QuorateError, Refused, Unavailable
from quorate.cluster.values.task import Submitted

CALLER_DEPTH = 4  # frames up to the application's call of `submit`


def accepted(answers: Sequence[Submitted]) -> Sequence[Submitted]:
    """Return `answers` if all succeeded, after issuing their warnings.

    Otherwise raise `Refused`, `Exhausted` or `Unavailable` for the first failure, with all answers attached.
    """
    for warning in {answer.warning for answer in answers if answer.warning}:
        warnings.warn(warning, RuntimeWarning, stacklevel=CALLER_DEPTH)
    failed = [(place, answer) for place, answer in enumerate(answers) if answer.error is not None]
    if not failed:
        return answers
    place, first = failed[0]
    sentence = first.error or ""
    if len(answers) > 1:
        stored = len(answers) - len(failed)
        sentence = (
            f"{len(failed)} of {len(answers)} tasks failed ({stored} were stored); the first is at index {place}: "
            f"{sentence}"
        )
    error = error_of(replace(first, error=sentence), "client.options(key=...) with key " if len(answers) == 1 else "")
    error.answers = tuple(answers)
    raise error


def error_of(answer: Submitted, again: str = "") -> QuorateError:
    """Return the exception for a failed submit. `again` precedes the key in the message's hint on how to retry."""
    sentence = answer.error or ""
    match answer.code:
        case "unavailable" if answer.key:
            unavailable = Unavailable(
                f"{sentence} (to retry without a duplicate, use {again}{answer.key})" if again else sentence
            )
            unavailable.key = answer.key
            return unavailable
        case "unavailable":
            return Unavailable(sentence)
        case "resource-exhausted":
            return Exhausted(sentence, retry_after_s=answer.retry_after_s)
        case _:
            return Refused(sentence)
