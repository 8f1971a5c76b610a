"""Converts what a batch handler returned or raised to one value or outcome per task.

Workers and `quorate.testing` both use these functions.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.executor.retries import as_shared, retry_later_in
from quorate.executor.running.worker_process.calls import HandlerCall, Interrupt, InvalidCall, describe_failure
from quorate.executor.values.encoding.payload import NO_ARGUMENTS
from quorate.executor.values.task import Outcome, Status


class InvalidResults(InvalidCall):
    """The handler's return value does not say what became of each task."""


def batch_results(name: str, returned: object, count: int) -> Sequence[object]:
    """Return the result or exception of each of `count` tasks. Raises `InvalidResults`."""
    if returned is None:
        return [None] * count
    if not isinstance(returned, list | tuple):
        what = f"a value of type {type(returned).__name__}"
    elif len(returned) != count:
        what = f"{len(returned)} results"
    else:
        return returned
    raise InvalidResults(
        f"batch handler {name!r} returned {what} for {count} calls; return a list with a result or an exception for "
        "each call, or None if all of them succeeded"
    )


def failed_call(call: HandlerCall, error: BaseException, why: Interrupt | None, count: int) -> Outcome:
    """Return the outcome, without `seq` and key, of each of the `count` tasks in a call that raised `error`.

    `why` is the timeout or cancellation that interrupted the call, if any.

    Any of the tasks may have caused the error, so it is marked as *shared*, and they are retried in smaller batches to
    find the cause. A cancellation is not shared. Nor is `RetryLater`, which is a request for all of them, unless it has
    `next_arguments` and can therefore be meant for only one.
    """
    status, text, trace, fault = describe_failure(call.handler, call, error, NO_ARGUMENTS, why)
    outcome = Outcome(seq=0, key=0, status=status, error=text, traceback=trace, fault=fault)
    is_for_all = (later := retry_later_in(error)) is not None and later.next_arguments is None
    is_shared = count > 1 and status is not Status.CANCELLED and not is_for_all
    return as_shared(outcome, count) if is_shared else outcome
