"""Sizes the pools for I/O-bound tasks every 500 ms, with a reason for each change.

A *pool* is a group of worker processes (*runners*) of one type, and a *slot* is the capacity to run one task. The
pool's *width* is the number that is adapted here. Its tasks wait in two queues (*lanes*), for short and long tasks, or
in the node's backlog *outside* the executor.

A thread pool changes its number of threads per process. An I/O process pool changes its number of processes, which is
capped lower because each costs memory.

The first estimate is Goetz's formula, 0.75 x (1 + blocked / cpu) per core. The GIL limits each process to one core. A
pool grows by a tenth while tasks wait, all slots are busy and the core is not saturated, or by one if no task could
start for half a second. It shrinks every 5 s once more than half of it has been idle for 30 s. A pool of threads or
event loops gets another process when its processes have saturated their cores for 30 s.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from quorate.executor.pools.instructions import Instruction, Resize
from quorate.executor.pools.pool import Pool
from quorate.executor.pools.runner_load import RunnerState
from quorate.executor.task import Form, Lane, Sample

THREADS_MIN = 4
THREADS_MAX = 256
IO_PROCESSES_MAX = 64
SLOTS_MAX = 1_024  # a runner tracks its running tasks in a shared table with this many rows
GOETZ_SHARE = 0.75
GOETZ_TASKS = 20  # minimum number of tasks for an estimate
# Fewer tasks suffice if their total run time is long enough.
GOETZ_LONG_TASKS, GOETZ_WORK_S = 4, 2.0
WAIT_S_MIN = 0.05
STARVED_S = 0.5
PROBE_S_MAX = 0.005  # if threads wait longer than this for the GIL, adding more makes it worse
IDLE_S = 30.0
SHRINK_EVERY_S = 5.0
CORE_SHARE_MAX = 0.9  # a process that uses this much of a core has saturated it
CORE_SHARE_LOW = 0.3  # below this, a process is removed
CORE_S = 30.0  # how long either must last before the number of processes changes
# With a backlog outside, a pool counts as full at this utilization, because some slots are always between tasks.
FULL_SHARE = 0.75
WINDOW_KEEP = 0.95  # decay factor of the sums per tick, for a half-life of 7 s


class Sizing:
    """Sizes one pool of I/O processes, threads or event loops. `tick` returns `(decision, reason)` for each change."""

    def __init__(self, pool: Pool, *, cores: int) -> None:
        self._pool = pool
        self._cores = cores
        self.total_max: int | None = None  # the operator's limit
        self._default_max = {Form.THREADS: THREADS_MAX, Form.IO_PROCESS: IO_PROCESSES_MAX}.get(
            pool.form, pool.slots_per_runner
        )
        self._is_process_pool = pool.form is Form.IO_PROCESS  # each slot is a process
        self.probe_s = 0.0  # latest GIL delay that a runner reported in its heartbeat
        # Decaying sums over recent runs: their number, CPU time and blocked time.
        self._tasks = 0.0
        self._cpu_s = 0.0
        self._blocked_s = 0.0
        self._cpu_tick_s = 0.0  # CPU time since the last tick
        self._core_share = 0.0  # CPU use per available core, averaged over about 5 s
        # The times of the last tick and the last shrink, and since when slots are idle and CPU use is high or low.
        self._ticked_s: float | None = None
        self._idle_since_s: float | None = None
        self._shrunk_s = 0.0
        self._full_since_s: float | None = None
        self._low_since_s: float | None = None

    def measured(self, samples: Sequence[Sample], count: int) -> None:
        """Record `count` finished runs, extrapolating from the `samples` that were measured."""
        runs_per_sample = count / len(samples)
        self._tasks += count
        cpu_s = runs_per_sample * sum(sample.cpu_s for sample in samples)
        self._cpu_s += cpu_s
        self._cpu_tick_s += cpu_s
        self._blocked_s += runs_per_sample * sum(sample.blocked_s for sample in samples)

    @property
    def width_max(self) -> int:
        """The maximum number of slots per process or, for I/O processes, the maximum number of processes."""
        if self.total_max is None:
            return self._default_max
        return min(
            SLOTS_MAX, max(1, self.total_max if self._is_process_pool else self.total_max // self._pool.processes)
        )

    @property
    def _width(self) -> int:
        """The value that is being adapted: the number of I/O processes, or of slots per process."""
        return self._pool.processes if self._is_process_pool else self._pool.slots_per_runner

    @property
    def goetz(self) -> int | None:
        """The width that Goetz's formula gives for the recent tasks, or `None` if there were too few."""
        is_enough = self._cpu_s + self._blocked_s >= GOETZ_WORK_S
        if self._tasks < (GOETZ_LONG_TASKS if is_enough else GOETZ_TASKS):
            return None
        cores = self._cores if self._is_process_pool else 1
        wanted = math.ceil(GOETZ_SHARE * cores * (1 + self._blocked_s / max(self._cpu_s, 1e-9)))
        return min(max(wanted, THREADS_MIN), self.width_max)

    def tick(self, now: float) -> list[tuple[str, str]]:
        """Update the measured CPU use, adjust the pool's size, and decay the sums."""
        elapsed_s = 0.0 if self._ticked_s is None else now - self._ticked_s
        self._ticked_s = now
        if elapsed_s > 0:
            share = self._cpu_tick_s / elapsed_s / (self._cores if self._is_process_pool else self._pool.processes)
            self._core_share += min(1.0, elapsed_s / 5.0) * (share - self._core_share)
            self._cpu_tick_s = 0.0
        changes = [] if self._is_process_pool else self._adjust_processes(now)
        if self._pool.form is not Form.LOOP:
            changes += self._adjust_width(now)
        self.bound()
        self._tasks *= WINDOW_KEEP
        self._cpu_s *= WINDOW_KEEP
        self._blocked_s *= WINDOW_KEEP
        return changes

    def bound(self) -> None:
        """Clamp the pool's size to its limit, and update its slot count."""
        pool = self._pool
        if self._is_process_pool:
            pool.processes = min(pool.processes, self.width_max)
        else:
            pool.slots_per_runner = (
                self.width_max if pool.form is Form.LOOP else min(pool.slots_per_runner, self.width_max)
            )
        pool.slots = pool.slots_per_runner * pool.processes

    def fit(self) -> list[Instruction]:
        """Resize the runners and return the instructions for that.

        The first runner also gets the pool's temporary slots: `spares`, which make up for tasks that turned out to be
        long, and those `lent` by tasks that wait for other tasks.
        """
        instructions: list[Instruction] = []
        if self._is_process_pool:
            return instructions
        extra_slots = self._pool.spares + self._pool.lent
        for runner in self._pool.runners.values():
            if runner.is_alive:
                slots = self._pool.slots_per_runner + extra_slots
                extra_slots = 0
                if runner.slots != slots and runner.state is RunnerState.READY:
                    self._pool.resize(runner, slots)
                    instructions.append(Resize(runner=runner.number, slots=slots))
        return instructions

    def _adjust_width(self, now: float) -> list[tuple[str, str]]:
        """Grow the pool if tasks are waiting for slots, or shrink it if it has long been mostly idle."""
        pool = self._pool
        lane = self._waiting_lane()
        if lane is not None:
            self._idle_since_s = None
            return self._grow(lane, now)
        if pool.busy * 2 >= pool.slots:
            self._idle_since_s = None
        elif self._idle_since_s is None:
            self._idle_since_s = now
        elif (
            self._width > THREADS_MIN and now - self._idle_since_s >= IDLE_S and now - self._shrunk_s >= SHRINK_EVERY_S
        ):
            self._shrunk_s = now
            fewer = max(1, self._width // 10) if self._is_process_pool else 1
            return [
                self._set_width(
                    self._width - fewer, f"more than half of the slots were idle for {now - self._idle_since_s:.0f} s"
                )
            ]
        return []

    def _waiting_lane(self) -> Lane | None:
        """Return the lane whose tasks wait for slots, inside or outside the executor."""
        pool = self._pool
        short, long = pool.lanes[Lane.IO_SHORT], pool.lanes[Lane.IO_LONG]
        if pool.free <= 0 and short.runnable:
            return Lane.IO_SHORT
        if (pool.free <= 0 or not pool.may_start_long()) and long.runnable:
            return Lane.IO_LONG
        for lane in (Lane.IO_SHORT, Lane.IO_LONG):
            free = min(pool.free, pool.long_slots - pool.running_long) if lane.is_long else pool.free
            if lane in pool.outside and free < pool.outside[lane].runnable and free <= (1 - FULL_SHARE) * pool.slots:
                return lane
        return None

    def _grow(self, lane: Lane, now: float) -> list[tuple[str, str]]:
        """Widen the pool by the first rule that applies: Goetz's estimate, a tenth if tasks wait, or one if starved."""
        pool, goetz, width = self._pool, self.goetz, self._width
        if width >= self.width_max or (self._is_process_pool and not pool.may_add_processes):
            return []
        if goetz is not None and width < goetz:
            ratio = self._blocked_s / max(self._cpu_s, 1e-9)
            return [
                self._set_width(
                    goetz, f"tasks are queued, and runs spend {ratio:.1f} times as long blocked as computing"
                )
            ]
        queue = pool.lanes[lane]
        mean_s = (self._cpu_s + self._blocked_s) / max(self._tasks, 1.0)
        outside_s = pool.outside[lane].work_s / pool.slots if lane in pool.outside else 0.0
        # The worst of: the median wait, the time since a task last started, and the time to clear the backlog outside.
        wait_s = max(queue.median_wait_s, now - queue.taken_s, outside_s)
        if wait_s > max(0.1 * mean_s, WAIT_S_MIN) and self._core_share < CORE_SHARE_MAX:
            why = (
                f"{lane} tasks wait {wait_s * 1000:.0f} ms, all {self._unit} are busy, and CPU use is "
                f"{self._core_share:.0%} per core"
            )
            return [self._set_width(min(self.width_max, width + max(1, width // 10)), why)]
        if now - queue.taken_s > STARVED_S and self.probe_s < PROBE_S_MAX:
            return [self._set_width(width + 1, f"no {lane} task could start for {now - queue.taken_s:.1f} s")]
        return []

    @property
    def _unit(self) -> str:
        return "processes" if self._is_process_pool else "threads"

    def _set_width(self, width: int, why: str) -> tuple[str, str]:
        """Change the width, and return `(decision, reason)` for the log."""
        before = self._width
        if self._is_process_pool:
            self._pool.processes = width
            why += "; thread-safe handlers can share one process if they are declared with threads=True"
        else:
            self._pool.slots_per_runner = width
        return f"{self._unit} {before} -> {width}", why

    def _adjust_processes(self, now: float) -> list[tuple[str, str]]:
        """Add or remove a process of a thread or event loop pool, according to its CPU use."""
        pool, share = self._pool, self._core_share
        self._full_since_s = _since(self._full_since_s, share >= CORE_SHARE_MAX, now)
        self._low_since_s = _since(self._low_since_s, share < CORE_SHARE_LOW and pool.processes > 1, now)
        before, why = pool.processes, ""
        if self._full_since_s is not None and now - self._full_since_s >= CORE_S and before < self._cores:
            pool.processes += 1
            why = f"each process used {share:.0%} of a core for {CORE_S:.0f} s"
        elif self._low_since_s is not None and now - self._low_since_s >= CORE_S:
            pool.processes -= 1
            why = f"each process used {share:.0%} of a core for {CORE_S:.0f} s"
        if pool.processes == before:
            return []
        self._full_since_s = self._low_since_s = None
        return [(f"processes {before} -> {pool.processes}", why)]


def _since(since_s: float | None, condition: bool, now: float) -> float | None:
    """Return the time since which `condition` has been true, or `None` if it is false."""
    if not condition:
        return None
    return now if since_s is None else since_s
