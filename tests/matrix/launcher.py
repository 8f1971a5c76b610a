"""Starts `quorate node` in this process after the functions of `hooks.py` were wrapped, so that the node can be stopped between two steps.

    python -m tests.matrix.launcher DESK node --listen ..

Lines on standard input name what is to be stopped: "POINT KEY". At the first call that concerns it the calling thread reports to the
desk and waits there. "outcome KEY" asks how a key has ended: the desk hears that too. When standard input ends, the test is gone: so is
the node then. Leases are shorter here than by default, so that a takeover takes seconds; nothing else is changed.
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

from quorate.consensus import ClaimState, KeyService
from tests.matrix.desk import OUTCOME, report
from tests.matrix.hooks import HOOKS, READ, Hook, Marked, find, places_read

LEASE_S: Final = 5.0
CHECK_FOR_S: Final = 3.0  # then what its check cannot tell is in doubt


def main() -> None:
    desk, *words = sys.argv[1:]
    marked = Marked(point="", key=0, places=set())
    ledgers: list[KeyService] = []
    _shorten(ledgers)
    _observe(marked)
    for point, hook in HOOKS.items():
        _wrap(hook, point, marked, desk)
    threading.Thread(target=_listen, args=(marked, ledgers, desk), name="matrix", daemon=True).start()
    from quorate.cluster.cli.main import app  # last: some of it takes what is wrapped by name

    app(words)


def _shorten(ledgers: list[KeyService]) -> None:
    """`ledgers` gets that of the node, as soon as there is one."""
    from quorate.cluster.engine.life import run_rules as runs
    from quorate.cluster.node import node

    def make(*arguments: Any, **options: Any) -> KeyService:
        ledgers.append(KeyService(*arguments, **options, lease_s=LEASE_S))
        return ledgers[-1]

    runs.CHECK_FOR_S = CHECK_FOR_S
    node.KeyService = make  # type: ignore[misc,assignment]


def _observe(marked: Marked) -> None:
    owner, name = find(READ)
    read = vars(owner)[name]

    @wraps(read)
    def noted(flow: Any, records: Any, **options: Any) -> Any:
        marked.places.update(places_read(marked, flow, records))
        return read(flow, records, **options)

    setattr(owner, name, noted)


def _wrap(hook: Hook, point: str, marked: Marked, desk: str) -> None:
    owner, name = find(hook.target)
    setattr(owner, name, _stopping(vars(owner)[name], hook, point, marked, desk))


def _stopping(step: Callable[..., Any], hook: Hook, point: str, marked: Marked, desk: str) -> Callable[..., Any]:
    def stop(*arguments: Any, **options: Any) -> None:
        if marked.point != point:
            return
        try:
            is_so = hook.concerns(marked, *arguments, **options)
        except (
            Exception
        ):  # the function is called otherwise than the table says: no cell of this point would say anything
            traceback.print_exc()
            os._exit(1)
        if is_so:
            report(desk, point, marked.key)

    @wraps(step)
    def wrapped(*arguments: Any, **options: Any) -> Any:
        if not hook.is_after:
            stop(*arguments, **options)
        answer = step(*arguments, **options)
        if hook.is_after:
            stop(*arguments, **options)
        return answer

    return wrapped


def _listen(marked: Marked, ledgers: list[KeyService], desk: str) -> None:
    for line in sys.stdin:
        word, key = line.split()
        if word == OUTCOME:
            report(desk, f"{OUTCOME} {_outcome(ledgers, int(key))}", int(key))
        else:
            marked.point, marked.key, marked.places = word, int(key), set()
    os._exit(1)


def _outcome(ledgers: list[KeyService], key: int) -> str:
    """As this node's replica shows it; "" while it is open."""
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
