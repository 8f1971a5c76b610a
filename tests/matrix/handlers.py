"""The handlers of the matrix: one effect each, noted by the outside witness, with stops at the desk on the way.

The line `KEY ATTEMPT` at the witness is the effect; the check asks the witness whether there is one of the key. A line is sent in two
halves, so that an effect can be half on its way: the first half alone is none. The witness takes any number of lines of a key: it
counts, and fences nothing off.
"""

from __future__ import annotations

from typing import Any

from quorate.executor import Context, Guarantee, Retry, checks, handler
from tests.chaos.key_service.witness import Witness
from tests.matrix.desk import report

SETTLE_S = 0.3  # what a dead process has sent is at the witness within this
ONCE = Retry(max_attempts=1)
SOON = Retry(base_s=0.05, cap_s=0.2)


class Failed(Exception):
    """An attempt that was to fail."""


def was_noted(order: dict[str, Any], context: Context) -> bool | None:
    report(order["desk"], "check-asked" if context.attempt == 2 and order["fails"] else "recovery-asked", context.key)
    if order["is_blind"]:
        return None
    with Witness(order["witness"]) as witness:
        return witness.count(str(context.key)) > 0


noted = checks.callback(was_noted, settle_s=SETTLE_S)


def run(order: dict[str, Any], context: Context) -> str | None:
    """`order`: `witness` and `desk`, how many attempts it `fails`, whether it `returns` something, whether its check `is_blind`."""
    desk, key = order["desk"], context.key
    report(desk, "begun", key)
    if context.attempt <= order["fails"]:
        raise Failed(f"attempt {context.attempt} fails as it was told to")
    with Witness(order["witness"]) as witness:
        witness.tell(f"{key} {context.attempt}", midway=lambda: report(desk, "in-effect", key))
    report(desk, "after-effect", key)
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
