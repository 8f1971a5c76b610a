"""Runs `quorate node` with breakpoints around the functions listed in `hooks.py`.

Usage: `python -m tests.matrix.launcher BREAKPOINT_SERVER node --listen ...`

A line "POINT KEY" on stdin sets the breakpoint. A line "outcome KEY" makes the node report how that key ended. The node
exits when stdin closes. Its lease and its time until doubt are shortened to a few seconds.
"""

from __future__ import annotations

import os
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Any, Final

from quorate.cluster.values.timings import Timings
from quorate.consensus import ClaimState, KeyService
from tests.matrix.breakpoints import OUTCOME, report
from tests.matrix.hooks import HOOKS, READ, Hook, Marked, find, places_read

LEASE_S: Final = 5.0
TIMINGS: Final = Timings(lease_s=LEASE_S, check_for_s=3.0)


def main() -> None:
    breakpoints = sys.argv.pop(1)
    marked = Marked(point="", key=0, places=set())
    ledgers: list[KeyService] = []
    _collect(ledgers)
    _observe(marked)
    for point, hook in HOOKS.items():
        _wrap(hook, point, marked, breakpoints)
    threading.Thread(target=_listen, args=(marked, ledgers, breakpoints), name="matrix", daemon=True).start()
    from quorate.cluster.cli.main import run  # last, because it imports some wrapped functions by name

    run(TIMINGS)


def _collect(ledgers: list[KeyService]) -> None:
    """Append the node's `KeyService` to `ledgers` when it is created."""
    from quorate.cluster.node.parts import local_parts

    def make(*arguments: Any, **options: Any) -> KeyService:
        ledgers.append(KeyService(*arguments, **options))
        return ledgers[-1]

    assert local_parts.KeyService is KeyService, "the node creates its ledger in another module"
    local_parts.KeyService = make  # type: ignore[misc,assignment]


def _observe(marked: Marked) -> None:
    owner, name = find(READ)
    read = vars(owner)[name]

    @wraps(read)
    def noted(flow: Any, records: Any, **options: Any) -> Any:
        marked.places.update(places_read(marked, flow, records))
        return read(flow, records, **options)

    setattr(owner, name, noted)


def _wrap(hook: Hook, point: str, marked: Marked, breakpoints: str) -> None:
    owner, name = find(hook.target)
    setattr(owner, name, _stopping(vars(owner)[name], hook, point, marked, breakpoints))


def _stopping(step: Callable[..., Any], hook: Hook, point: str, marked: Marked, breakpoints: str) -> Callable[..., Any]:
    def stop(*arguments: Any, **options: Any) -> None:
        if marked.point != point:
            return
        try:
            matches = hook.concerns(marked, *arguments, **options)
        except Exception:  # the function's signature no longer matches the hook
            traceback.print_exc()
            os._exit(1)
        if matches:
            report(breakpoints, point, marked.key)

    @wraps(step)
    def wrapped(*arguments: Any, **options: Any) -> Any:
        if not hook.is_after:
            stop(*arguments, **options)
        answer = step(*arguments, **options)
        if hook.is_after:
            stop(*arguments, **options)
        return answer

    return wrapped


def _listen(marked: Marked, ledgers: list[KeyService], breakpoints: str) -> None:
    for line in sys.stdin:
        command, key = line.split()
        if command == OUTCOME:
            report(breakpoints, f"{OUTCOME} {_outcome(ledgers, int(key))}", int(key))
        else:
            marked.point, marked.key, marked.places = command, int(key), set()
    os._exit(1)


def _outcome(ledgers: list[KeyService], key: int) -> str:
    """Return the key's outcome in this node's replica, or "" if it has none yet."""
    for ledger in ledgers:
        with suppress(Exception):  # it is not started yet
            claim = ledger.claim_of(key)
            if claim is not None and claim.state is ClaimState.IN_DOUBT:
                return "in doubt"
            outcome = ledger.outcome(key)
            return "" if outcome is None else outcome.value
    return ""


if __name__ == "__main__":
    main()
