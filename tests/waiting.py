"""Waits for state that sends no notification, such as a file, a process or another node's view of the cluster."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from quorate.cluster import Client, NodeView

Value = TypeVar("Value")

WITHIN_S = 60.0  # long enough for a busy machine, and shorter than pytest's timeout, whose message says less
FIRST_PAUSE_S, PAUSE_S_MAX = 0.002, 0.05


def until(find: Callable[[], Value | None], what: str = "the condition holds", within_s: float = WITHIN_S) -> Value:
    """Call `find` until it returns a true value, and return that value. `what` describes the awaited state.

    The pause between calls grows, so a short wait ends promptly and a long one uses little CPU time.
    """
    deadline, pause_s = time.monotonic() + within_s, FIRST_PAUSE_S
    while not (found := find()):
        assert time.monotonic() < deadline, f"not within {within_s:g} s: {what}"
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, PAUSE_S_MAX)
    return found


def leader_of(client: Client) -> NodeView:
    """Return the leader with the highest term, waiting for one if an election is in progress."""
    leaders = until(lambda: [view for view in client.nodes() if view.is_leader], "a leader is elected")
    return max(leaders, key=lambda view: view.term)
