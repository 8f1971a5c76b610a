"""Tests of real time, for the few cases that no event or virtual clock can show.

A busy machine can stall any single run, but a defect in the code affects every run. One undisturbed run is therefore
enough, and a disturbed one is repeated.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

Result = TypeVar("Result")


def first_undisturbed(run: Callable[[], Result], is_undisturbed: Callable[[Result], bool], *, tries: int = 5) -> Result:
    """Return the result of the first undisturbed run, or fail."""
    results: list[Result] = []
    for _ in range(tries):
        results.append(run())
        if is_undisturbed(results[-1]):
            return results[-1]
    raise AssertionError(f"no try went as it must on an idle machine: {results}")


def assert_fast_once(measure_s: Callable[[], float], below_s: float, *, tries: int = 10) -> None:
    """Fail unless `measure_s` returns less than `below_s` in one of the tries."""
    first_undisturbed(measure_s, lambda took_s: took_s < below_s, tries=tries)


def timed(action: Callable[[], object]) -> Callable[[], float]:
    """Return a function that calls `action` and returns the seconds that it took."""

    def measure_s() -> float:
        began_s = time.monotonic()
        action()
        return time.monotonic() - began_s

    return measure_s
