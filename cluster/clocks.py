"""Reads the wall clock, and waits until deadlines on the monotonic clock."""

from __future__ import annotations

import queue
import time
from collections.abc import Iterator
from typing import TypeVar

T = TypeVar("T")


def polling(within_s: float, every_s: float) -> Iterator[None]:
    """Yield immediately, and then after each pause of `every_s`, until `within_s` have passed."""
    deadline = time.monotonic() + within_s
    yield
    while time.monotonic() < deadline:
        time.sleep(every_s)
        yield


def seconds_left(deadline: float) -> float:
    """Return the timeout for a Kafka or peer call: the seconds until `deadline`, but at least 0.1."""
    return max(0.1, deadline - time.monotonic())


def wall_clock_ms() -> int:
    return time.time_ns() // 1_000_000


def next_item(items: queue.SimpleQueue[T], within_s: float) -> T:
    """Take an item from a queue that only this thread reads. Raises `queue.Empty` if none arrives in time."""
    # On Python 3.11, the first `get` that finds the queue empty waits forever if its timeout expires before it blocks.
    try:
        return items.get_nowait()
    except queue.Empty:
        pass
    return items.get(timeout=max(0.0, within_s))
