"""Computes how many tasks of a handler may run, given the CPU and memory that their programs need.

A pool is sized by what its workers use. A task that starts a program, such as ffmpeg, costs its worker almost nothing,
so these limits keep the programs within the machine. They apply once the first tasks have been measured.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

LIMIT_MAX = 256  # the default pools are no wider, so a higher limit is not set
PEAK_DECAY = 0.99  # per finished run, so that one unusually large task is forgotten
CORES_WEIGHT = 0.3  # of the newest reading


class ProgramsUse(NamedTuple):
    """What the programs of one task use at one moment. `runnable` counts those that use or wait for a core."""

    memory_bytes: int
    runnable: int


@dataclass(slots=True)
class ProgramCosts:
    """What the programs of one task need: the peak of their memory, and the mean number of their cores."""

    peak_bytes: float = 0.0
    cores: float = 0.0

    def observe(self, uses: Sequence[ProgramsUse], running: int) -> None:
        """Add a reading of `running` tasks. Only those that have programs are in `uses`."""
        self.peak_bytes = max([self.peak_bytes, *(use.memory_bytes for use in uses)])
        cores = sum(use.runnable for use in uses) / max(running, len(uses))
        self.cores += CORES_WEIGHT * (cores - self.cores)

    def count_runs(self, count: int) -> None:
        self.peak_bytes *= PEAK_DECAY**count

    def cpu_limit(self, cores: int) -> int | None:
        """Return how many tasks keep the cores busy. Overload inflates the cost, so the limit errs low at first."""
        return math.ceil(cores / min(self.cores, 1.0)) if self.cores * LIMIT_MAX > cores else None


class MemoryDemand(NamedTuple):
    """The running tasks of one handler, and the memory that each may need. `wants_more` if a limit holds some back."""

    running: int
    peak_bytes: float
    wants_more: bool

    @property
    def total_bytes(self) -> float:
        return self.running * self.peak_bytes


def memory_limits(budget_bytes: float, demands: Sequence[MemoryDemand]) -> list[int | None]:
    """Divide the memory that programs may use among handlers, and return the limit of each.

    Handlers that want more converge on equal shares, and take over what the others leave. A handler grows only into
    memory that no running task may still need. Each may always run one task.
    """
    equal_bytes = budget_bytes / max(1, sum(demand.running > 0 for demand in demands))
    claims = [equal_bytes if each.wants_more else min(each.total_bytes, equal_bytes) for each in demands]
    unclaimed_bytes = budget_bytes - sum(claims)
    free_bytes = budget_bytes - sum(demand.total_bytes for demand in demands)
    limits: list[int | None] = [None] * len(demands)
    for index, demand in sorted(enumerate(demands), key=lambda pair: pair[1].total_bytes):
        if demand.peak_bytes * LIMIT_MAX > max(budget_bytes, 0):
            allowed_bytes = min(claims[index] + unclaimed_bytes, demand.total_bytes + free_bytes)
            limits[index] = limit = max(1, int(allowed_bytes / demand.peak_bytes))
            if demand.wants_more:
                free_bytes -= max(0, limit - demand.running) * demand.peak_bytes
    return limits
