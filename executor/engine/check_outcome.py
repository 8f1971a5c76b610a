"""Converts the outcome of running a check to its answer: whether a task's effect has already happened.

The executor runs a handler's check like a task, so the run ends with an ordinary `Outcome`. If it succeeds, its result
is an encoded `[answer, reason]`.

A check that did not return a valid answer yields UNKNOWN with a reason. Error messages and tracebacks of checks are
dropped, because database drivers often put passwords in them.
"""

from __future__ import annotations

from quorate.executor.errors import PayloadError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.values.encoding.payload import decode_value
from quorate.executor.values.task import Answer, CheckResult, Outcome, Status


def check_outcome(outcome: Outcome, name: str, declared: Handler | None) -> Outcome:
    """Return `outcome` with the answer of the check of handler `name`. `declared` is that check's declaration."""
    checked = _decode_answer(outcome.result) if outcome.status is Status.DONE else None
    if checked is None:
        checked = CheckResult(Answer.UNKNOWN, _why_unknown(outcome, name, declared))
    return outcome._replace(result=None, error=None, traceback=None, fault=None, checked=checked)


def _decode_answer(result: bytes | None) -> CheckResult | None:
    try:
        match None if result is None else decode_value(result):
            case [str(answer), str(why)]:
                return CheckResult(Answer(answer), why)
    except (PayloadError, ValueError):
        pass
    return None


def _why_unknown(outcome: Outcome, name: str, declared: Handler | None) -> str:
    """Explain why the check of handler `name` gave no valid answer."""
    match outcome.status:
        case Status.DONE:
            return f"the check of {name!r} returned an answer that cannot be decoded"
        case Status.FAILED:
            kind = (outcome.error or "an error").partition(":")[0]
            return f"the check of {name!r} failed: {kind}"
        case Status.TIMED_OUT:
            limit = "" if declared is None else f" within {declared.timeout_s:g} s"
            return f"the check of {name!r} did not answer{limit}"
        case Status.CANCELLED:
            return f"the check of {name!r} was cancelled"
        case Status.RETURNED:
            return f"the check of {name!r} did not run: it was withdrawn from the executor"
        case Status.EXPIRED:
            return f"the check of {name!r} expired before it could run"
        case Status.UNKNOWN_HANDLER:
            return f"no check is loaded for handler {name!r}"
        case Status.DIED | Status.LOST:
            text = outcome.error or f"the process that ran the check of {name!r} exited"
            # The message names the check by its internal handler name, so reword that part.
            return text.replace(repr(check_name(name)), f"the check of {name!r}")
