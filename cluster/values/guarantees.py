"""Validates the delivery guarantee that a submit requests instead of its handler's.

A submit may only override at-least-once, with at-most-once or exactly-once. The latter needs a handler with a check.
The option is stored in the task's envelope only if it changes something, which keeps most records short. The node that
runs the task validates it again, against its own version of the handler.
"""

from __future__ import annotations

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import GUARANTEE
from quorate.executor import Guarantee, Handler, HandlerError


def parse_guarantee(text: str) -> Guarantee:
    """Return the guarantee with this name. Raises `Refused`, which lists the valid names."""
    try:
        return Guarantee(text)
    except ValueError:
        raise Refused(f"guarantee {text[:40]!r}: use one of {', '.join(Guarantee)}") from None


def guarantee_options(handler: Handler | None, default: Guarantee, wanted: str) -> dict[str, str]:
    """Return the envelope options for a submit that requests the guarantee `wanted` ("" means no override).

    `default` applies if the handler declares no guarantee. `handler` is None if only other nodes have it, and they
    validate the request. Raises `Refused` if the handler does not allow the guarantee or lacks a required check.
    """
    if not wanted:
        return {}
    requested = parse_guarantee(wanted)
    if handler is None:
        return {GUARANTEE: requested.value}
    try:
        effective = handler.promises(default=default, wanted=requested)
    except HandlerError as error:
        raise Refused(str(error)) from error
    return {} if effective is (handler.guarantee or default) else {GUARANTEE: effective.value}
