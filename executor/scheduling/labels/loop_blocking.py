"""Decides where a coroutine runs, from how it blocks its event loop.

A *step* is the code between two awaits, during which no other task of the loop can run. A handler with slow steps moves
to separate event loops, where it keeps its concurrency and delays only handlers like itself. It leaves the event loops
only if its steps are so long that its tasks would run one after another there anyway.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum

from quorate.executor.values.task import Sample

SLOW_STEP_S = 0.020
SLOW_STEP_SPAN_RUNS = 100  # two runs with a slow step within this many runs move a handler to the separate loops
LONG_STEP_S = 0.1
LONG_STEP_RUNS = 10  # this many consecutive runs that consist mostly of one long step move a handler to processes
QUICK_RUNS = 300  # consecutive quick runs after which a handler moves back; the number doubles with each return


class Placement(IntEnum):
    """Where a coroutine runs. In `PROCESSES`, it is scheduled like a plain function."""

    SHARED_LOOP = 0
    SEPARATE_LOOPS = 1
    PROCESSES = 2


class LoopBlocking:
    """Follows the steps of one handler's runs. `why` is the reason for its `placement`."""

    def __init__(self) -> None:
        self.placement = Placement.SHARED_LOOP
        self.why = ""
        self._runs_since_slow_step = SLOW_STEP_SPAN_RUNS
        self._long_runs = self._quick_runs = 0
        self._quick_runs_wanted = QUICK_RUNS

    def observe(self, samples: Sequence[Sample]) -> None:
        for sample in samples:
            self._runs_since_slow_step += 1
            if sample.step_s > SLOW_STEP_S:
                if self._runs_since_slow_step < SLOW_STEP_SPAN_RUNS:
                    why = f"it blocked its event loop twice for more than {SLOW_STEP_S * 1000:g} ms"
                    self.move_out(Placement.SEPARATE_LOOPS, why)
                self._runs_since_slow_step = 0
            is_long = sample.step_s > LONG_STEP_S and 2 * sample.step_s > sample.wall_s - sample.run_queue_s
            self._long_runs = self._long_runs + 1 if is_long else 0
            if self._long_runs >= LONG_STEP_RUNS:
                self.move_out(Placement.PROCESSES, "it blocked its event loop for most of each run")
            if self.placement:
                self._count_quick_run(sample)

    def move_out(self, placement: Placement, why: str) -> None:
        """Move the handler to `placement`, unless it is already at least that far from the shared loop."""
        if placement > self.placement:
            self.placement, self.why, self._quick_runs = placement, why, 0

    def _count_quick_run(self, sample: Sample) -> None:
        if self.placement is Placement.PROCESSES:  # a process measures no steps, so compare the CPU time instead
            is_quick = max(sample.step_s, sample.cpu_s) <= LONG_STEP_S
        else:
            is_quick = sample.step_s <= SLOW_STEP_S
        self._quick_runs = self._quick_runs + 1 if is_quick else 0
        if self._quick_runs >= self._quick_runs_wanted:
            self.placement, self.why = Placement(self.placement - 1), f"{self._quick_runs} consecutive runs were quick"
            self._quick_runs = 0
            self._quick_runs_wanted *= 2
