"""The callbacks of the program that uses the executor."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.executor.values.task import Label, Outcome, Progress

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Callbacks:
    """Callbacks that run on the thread of the executor's main loop, and must not block.

    A *seq* is the number by which the caller identifies a task that it has offered.

    Attributes:
        outcomes: Receives the outcomes of tasks.
        done: If set, it receives the seqs of tasks that returned `None` and printed nothing, and `outcomes` does not.
        run_times: Called just before `done`, with `(seq, seconds)` for those tasks that took at least a millisecond.
        labels: Receives changes to how handlers are classified: short or long, and CPU-bound or I/O-bound.
        progress: Receives the progress reports of running handlers.
        capacity: Called when the executor may be able to start more tasks than before.
        output: Receives `(key, text)` with what running tasks have printed so far.
        costs: Receives `(seq, cost)` for the costs that tasks have corrected, before their outcomes.
    """

    outcomes: Callable[[list[Outcome]], None]
    done: Callable[[list[int]], None] | None
    run_times: Callable[[list[tuple[int, float]]], None] | None
    labels: Callable[[list[Label]], None] | None
    progress: Callable[[list[Progress]], None] | None
    capacity: Callable[[], None] | None = None
    output: Callable[[list[tuple[int, str]]], None] | None = None
    costs: Callable[[list[tuple[int, int]]], None] | None = None


def call_back(callback: Callable[[list[Any]], None] | None, values: list[Any]) -> None:
    """Call a callback if there are values, and log any exception, so that the other callbacks still run."""
    if values and callback is not None:
        try:
            callback(values)
        except Exception:
            log.exception(
                "a callback raised an exception, and may not have processed the %d values that it received", len(values)
            )
