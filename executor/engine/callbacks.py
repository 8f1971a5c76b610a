"""The callbacks of the program that uses the executor (shell)."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.executor.task import Label, Outcome, Progress

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Callbacks:
    """Called on the owner thread: they must only queue. `done` gets the seqs of tasks that returned None and printed nothing; without
    it, these are outcomes like all others. `run_times`: told just before `done`, seq and seconds of those that ran for long."""

    outcomes: Callable[[list[Outcome]], None]
    done: Callable[[list[int]], None] | None
    run_times: Callable[[list[tuple[int, float]]], None] | None
    labels: Callable[[list[Label]], None] | None
    progress: Callable[[list[Progress]], None] | None
    capacity: Callable[[], None] | None = None


def call_back(callback: Callable[[list[Any]], None] | None, values: list[Any]) -> None:
    """One callback that raises costs the others nothing."""
    if callback is not None:
        try:
            callback(values)
        except Exception:
            log.exception(
                "a callback raised an exception, and may not have processed the %d values that it received", len(values)
            )
