"""Chooses the cutoff between short and long tasks from the current workload.

Handlers whose p95 run time is above the cutoff are *long*. Short and long tasks wait in separate lanes, and the reserve
is kept for short tasks. A `step` is an index into `CUTOFFS_S`.

A low cutoff sends many tasks to the few slots for long work, and a high one makes short tasks wait behind longer ones.
For each candidate, the delay in both lanes is estimated with Sakasegawa's formula for k servers and the
Pollaczek-Khinchine factor for variable run times. The goal is the lowest mean *slowdown*, which is a task's delay
divided by its run time: one second matters little to a one-minute task, but greatly to a one-millisecond task.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from quorate.executor.scheduling.capacity.reserve import LONG_LOAD_MAX, reserve

CUTOFFS_S = tuple(0.025 * 2.0**step for step in range(7))  # 25 ms to 1.6 s
CUTOFF_FIRST_S = 0.1
GAIN_MIN = 0.1  # minimum relative improvement for which the cutoff moves
SLOWDOWN_MIN = 0.05  # below this, tasks hardly wait and there is nothing to gain


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """The workload of one handler and kind.

    `is_long` says whether it would be long under each of `CUTOFFS_S`. All entries are equal if it declares its lane.
    """

    runs_per_s: float
    mean_s: float
    mean_square_s2: float  # mean of the squared run time
    is_long: tuple[bool, ...]


def delay_s(loads: Sequence[Load], slots: int) -> float:
    """Return the mean queueing delay with `slots` slots, or infinity if they cannot keep up."""
    work = sum(load.runs_per_s * load.mean_s for load in loads)  # the mean number of slots that the tasks need
    if work == 0.0:
        return 0.0
    if slots < 1 or work >= slots:
        return math.inf
    rho = work / slots  # utilization
    squares = sum(load.runs_per_s * load.mean_square_s2 for load in loads)
    # Sakasegawa's wait in units of the mean run time. It is then scaled by E[S^2] / (2 E[S]) for run times S.
    relative_wait = math.pow(rho, math.sqrt(2 * (slots + 1)) - 1) / (slots * (1 - rho))
    return relative_wait * squares / (2 * work)


def slowdown(loads: Sequence[Load], step: int, slots: int) -> float:
    """Return the mean slowdown with the cutoff `CUTOFFS_S[step]`, or infinity if a lane cannot keep up."""
    short = [load for load in loads if not load.is_long[step]]
    long = [load for load in loads if load.is_long[step]]
    short_load = sum(load.runs_per_s * load.mean_s for load in short)
    long_load = sum(load.runs_per_s * load.mean_s for load in long)
    reserved = reserve(slots=slots, short=short_load, long=long_load)
    if long_load >= LONG_LOAD_MAX * (slots - reserved) and long:
        return math.inf
    total = 0.0
    # Without long tasks, short tasks can use all slots and not only the reserve.
    for lane, lane_slots in ((short, reserved if long else slots), (long, slots - reserved)):
        wait_s = delay_s(lane, lane_slots)
        total += sum(load.runs_per_s * wait_s / max(load.mean_s, 1e-6) for load in lane)
    rate = sum(load.runs_per_s for load in loads)
    return total / rate if rate else 0.0


def next_cutoff(loads: Sequence[Load], cutoff_s: float, slots: int) -> tuple[float, str] | None:
    """Move one step toward the best cutoff. Return `(new cutoff, reason)`, or `None` to keep the current cutoff.

    The cutoff does not move while a lane is overloaded, because relabeling long tasks as short would make the overload
    worse. Cutoffs that would make all long tasks short are excluded, because the next short task would wait behind them
    all. When tasks hardly wait, the cutoff returns to its initial value, which is the best choice for new handlers.
    """
    step = CUTOFFS_S.index(cutoff_s)
    current = slowdown(loads, step, slots)
    if math.isinf(current):
        return None
    if current < SLOWDOWN_MIN:
        toward_default = _towards(step, CUTOFFS_S.index(CUTOFF_FIRST_S))
        if toward_default == step or slowdown(loads, toward_default, slots) >= SLOWDOWN_MIN:
            return None
        return CUTOFFS_S[toward_default], f"tasks spend little time in the queue: mean slowdown {current:.3f}"
    has_long = any(load.is_long[step] for load in loads)
    slowdowns = [
        slowdown(loads, other, slots) if not has_long or any(load.is_long[other] for load in loads) else math.inf
        for other in range(len(CUTOFFS_S))
    ]
    best = min(range(len(CUTOFFS_S)), key=lambda other: (slowdowns[other], abs(other - step)))
    next_step = _towards(step, best)
    if slowdowns[best] > (1 - GAIN_MIN) * current or math.isinf(slowdowns[next_step]):
        return None
    return CUTOFFS_S[next_step], (
        f"mean slowdown {current:.2f} at {cutoff_s * 1000:g} ms, {slowdowns[best]:.2f} at {CUTOFFS_S[best] * 1000:g} ms"
    )


def _towards(step: int, other: int) -> int:
    """Return the step next to `step` in the direction of `other`, or `step` if they are equal."""
    return step + (other > step) - (other < step)
