"""The handlers of the failure matrix. Each has one effect, and reports breakpoints before, during and after it.

The effect is a line `KEY ATTEMPT` recorded by the witness process, and the check asks the witness whether the key has a
line. The line is sent in two halves, so that a fault can interrupt it. The witness only counts lines; it does no
fencing.
"""

from __future__ import annotations

from typing import Any

from quorate.executor import Context, Guarantee, Retry, checks, handler
from tests.chaos.key_service.witness import Witness
from tests.matrix.breakpoints import report

SETTLE_S = 0.3  # data sent by a killed process reaches the witness within this time
ONCE = Retry(max_attempts=1)
SOON = Retry(base_s=0.05, cap_s=0.2)


class Failed(Exception):
    """A deliberate failure of an attempt."""


def was_noted(order: dict[str, Any], context: Context) -> bool | None:
    report(
        order["breakpoints"],
        "check-asked" if context.attempt == 2 and order["fails"] else "recovery-asked",
        context.key,
    )
    if order["is_blind"]:
        return None
    with Witness(order["witness"]) as witness:
        return witness.count(str(context.key)) > 0


noted = checks.callback(was_noted, settle_s=SETTLE_S)


def run(order: dict[str, Any], context: Context) -> str | None:
    """Run one attempt.

    `order` has the addresses `witness` and `breakpoints`, the number of attempts that `fails`, whether the handler
    `returns` a value, and whether its check `is_blind`, which means that it always answers unknown.
    """
    breakpoints, key = order["breakpoints"], context.key
    report(breakpoints, "begun", key)
    if context.attempt <= order["fails"]:
        raise Failed(f"attempt {context.attempt} fails as it was told to")
    with Witness(order["witness"]) as witness:
        witness.tell(f"{key} {context.attempt}", midway=lambda: report(breakpoints, "in-effect", key))
    report(breakpoints, "after-effect", key)
    return "noted" if order["returns"] else None


@handler(guarantee=Guarantee.EXACTLY_ONCE, check=noted, retry=SOON)
def exactly_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)


@handler(guarantee=Guarantee.EXACTLY_ONCE, check=noted, retry=ONCE)
def exactly_once_tried_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)


@handler(guarantee=Guarantee.AT_LEAST_ONCE, retry=SOON)
def at_least_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)


@handler(guarantee=Guarantee.AT_LEAST_ONCE, retry=ONCE)
def at_least_once_tried_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)


@handler(guarantee=Guarantee.AT_MOST_ONCE, retry=SOON)
def at_most_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)


@handler(guarantee=Guarantee.AT_MOST_ONCE, retry=ONCE)
def at_most_once_tried_once(order: dict[str, Any], context: Context) -> str | None:
    return run(order, context)
