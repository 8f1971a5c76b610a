"""Adapts the size of a pool of worker processes to its I/O-bound tasks. `Sizing.tick` is called every 500 ms.

Such tasks are mostly blocked, so the right concurrency depends on the workload rather than on the number of cores. This
module adjusts a pool's *width*:

- In a thread pool, the width is the number of threads per process.
- In an I/O process pool, each process runs one task, and the width is the number of processes. Its limit is lower,
  because each process costs memory.

While tasks wait for slots, the width grows by the first of these rules that applies:

1. It rises to the result of Goetz's formula, 0.75 x (1 + blocked time / CPU time) per core. Because of the GIL, one
   process counts as one core. Until enough tasks have finished for that, it doubles as long as the CPU use of the
   running tasks allows.
2. It grows by a tenth if the wait is significant and the CPU is not saturated, by this pool or by anything else.
3. It grows by one if no task could start for half a second, unless threads already wait too long for the GIL.

Once more than half of the slots have been idle for 30 s, the width shrinks every 5 s.

Separately, a pool of threads or event loops gains a process when its processes have saturated their cores for 30 s, and
loses one when their CPU use has been low for as long.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from quorate.executor.scheduling.pools.instructions import Instruction, Resize
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerState
from quorate.executor.values.task import Form, Lane, Sample

THREADS_MIN = 4  # the minimum width, also for an I/O process pool
THREADS_MAX = 256
IO_PROCESSES_MAX = 64
SLOTS_MAX = 1_024  # a worker process tracks its running tasks in a shared table with this many rows
GOETZ_UTILIZATION = 0.75  # the CPU use that the formula aims for
GOETZ_TASKS = 20  # minimum number of tasks for an estimate
GOETZ_LONG_TASKS = 4  # the minimum instead, if the tasks together ran for at least `GOETZ_WORK_S`
GOETZ_WORK_S = 2.0
WAIT_S_MIN = 0.05  # a wait is significant if it exceeds both this and a tenth of the mean run time
STARVED_S = 0.5  # queued tasks are starved if none of them could start for this long
GIL_WAIT_S_MAX = 0.005  # if threads wait longer than this for the GIL, adding more makes it worse
IDLE_S = 30.0  # how long more than half of the slots must be idle before the pool shrinks
SHRINK_EVERY_S = 5.0
CPU_USE_HIGH = 0.9  # a process that uses this much of a core has saturated it
RUN_QUEUE_SHARE_MAX = 0.25  # the cores are saturated too if tasks wait for one for this share of their blocked time
CPU_USE_LOW = 0.3  # below this, a process is removed
CPU_USE_SUSTAINED_S = 30.0  # how long CPU use must stay high or low before the number of processes changes
# If the node has a backlog, a pool counts as full at this utilization, because some slots are always between tasks.
FULL_UTILIZATION = 0.75
DECAY_PER_TICK = 0.95  # gives the sums over recent runs a half-life of 7 s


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
        self.gil_wait_s = 0.0  # according to the latest heartbeat of a worker process
        # Decaying sums over recent runs: their number, CPU time, blocked time and wait for a core.
        self._tasks = 0.0
        self._cpu_s = 0.0
        self._blocked_s = 0.0
        self._run_queue_s = 0.0
        self._cpu_tick_s = 0.0  # CPU time since the last tick
        self._cpu_use = 0.0  # CPU use per available core, averaged over about 5 s
        self._ticked_s: float | None = None  # time of the last tick
        self._idle_since_s: float | None = None  # since when more than half of the slots have been idle
        self._shrunk_s = 0.0  # when the width was last reduced
        self._full_since_s: float | None = None  # since when CPU use has been high
        self._low_since_s: float | None = None  # since when CPU use has been low

    def measured(self, samples: Sequence[Sample], count: int) -> None:
        """Record `count` finished runs, extrapolating from the `samples` that were measured."""
        runs_per_sample = count / len(samples)
        self._tasks += count
        cpu_s = runs_per_sample * sum(sample.cpu_s for sample in samples)
        self._cpu_s += cpu_s
        self._cpu_tick_s += cpu_s
        self._blocked_s += runs_per_sample * sum(sample.blocked_s for sample in samples)
        self._run_queue_s += runs_per_sample * sum(sample.run_queue_s for sample in samples)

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
    def goetz_width(self) -> int | None:
        """The width that Goetz's formula gives for the recent tasks, or `None` if there were too few."""
        run_time_s = self._cpu_s + self._blocked_s
        tasks_needed = GOETZ_LONG_TASKS if run_time_s >= GOETZ_WORK_S else GOETZ_TASKS
        if self._tasks < tasks_needed:
            return None
        cores = self._cores if self._is_process_pool else 1
        wanted = math.ceil(GOETZ_UTILIZATION * cores * (1 + self._blocked_s / max(self._cpu_s, 1e-9)))
        return min(max(wanted, THREADS_MIN), self.width_max)

    def tick(self, now: float) -> list[tuple[str, str]]:
        """Update the measured CPU use, adjust the pool's size, and decay the sums."""
        elapsed_s = 0.0 if self._ticked_s is None else now - self._ticked_s
        self._ticked_s = now
        if elapsed_s > 0:
            share = self._cpu_tick_s / elapsed_s / (self._cores if self._is_process_pool else self._pool.processes)
            self._cpu_use += min(1.0, elapsed_s / 5.0) * (share - self._cpu_use)
            self._cpu_tick_s = 0.0
        changes = [] if self._is_process_pool else self._adjust_processes(now)
        if self._pool.form is not Form.LOOP:
            changes += self._adjust_width(now)
        self.bound()
        self._tasks *= DECAY_PER_TICK
        self._cpu_s *= DECAY_PER_TICK
        self._blocked_s *= DECAY_PER_TICK
        self._run_queue_s *= DECAY_PER_TICK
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
        """Apply the current width to each runner, and return a `Resize` for each that changes.

        The first runner also gets all of the pool's temporary extra slots (`Pool.spares` and `Pool.lent`).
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
        """Return the lane whose tasks wait for slots, if there is one."""
        pool = self._pool
        short, long = pool.lanes[Lane.IO_SHORT], pool.lanes[Lane.IO_LONG]
        if pool.free <= 0 and short.runnable:
            return Lane.IO_SHORT
        if (pool.free <= 0 or not pool.may_start_long()) and long.runnable:
            return Lane.IO_LONG
        # Tasks may also wait in the node's backlog, `pool.outside`, which the executor has not received yet. They count
        # if they outnumber the free slots and the pool is nearly full.
        for lane in (Lane.IO_SHORT, Lane.IO_LONG):
            free = min(pool.free, pool.long_slots - pool.running_long) if lane.is_long else pool.free
            if (
                lane in pool.outside
                and free < pool.outside[lane].runnable
                and free <= (1 - FULL_UTILIZATION) * pool.slots
            ):
                return lane
        return None

    def _grow(self, lane: Lane, now: float) -> list[tuple[str, str]]:
        """Widen the pool by the first rule that applies: Goetz's estimate, a tenth if tasks wait, or one if starved."""
        pool, goetz_width, width = self._pool, self.goetz_width, self._width
        if width >= self.width_max or (self._is_process_pool and not pool.may_add_processes):
            return []
        if goetz_width is not None and width < goetz_width:
            ratio = self._blocked_s / max(self._cpu_s, 1e-9)
            return [
                self._set_width(
                    goetz_width, f"tasks are queued, and runs spend {ratio:.1f} times as long blocked as computing"
                )
            ]
        if goetz_width is None and (use := self._running_cpu_use) is not None and 2 * use < GOETZ_UTILIZATION:
            why = f"tasks are queued, and the running ones use {use:.0%} per core"
            return [self._set_width(min(self.width_max, 2 * width), why)]
        queue = pool.lanes[lane]
        mean_s = (self._cpu_s + self._blocked_s) / max(self._tasks, 1.0)
        # The time that the pool would need to clear the node's backlog.
        backlog_s = pool.outside[lane].work_s / pool.slots if lane in pool.outside else 0.0
        since_last_start_s = now - queue.last_taken_at_s
        wait_s = max(queue.median_wait_s, since_last_start_s, backlog_s)
        is_saturated = self._cpu_use >= CPU_USE_HIGH or self._run_queue_s > RUN_QUEUE_SHARE_MAX * self._blocked_s
        if wait_s > max(0.1 * mean_s, WAIT_S_MIN) and not is_saturated:
            why = (
                f"{lane} tasks wait {wait_s * 1000:.0f} ms, all {self._unit} are busy, and CPU use is "
                f"{self._cpu_use:.0%} per core"
            )
            return [self._set_width(min(self.width_max, width + max(1, width // 10)), why)]
        if since_last_start_s > STARVED_S and self.gil_wait_s < GIL_WAIT_S_MAX:
            return [self._set_width(width + 1, f"no {lane} task could start for {since_last_start_s:.1f} s")]
        return []

    @property
    def _running_cpu_use(self) -> float | None:
        """The CPU use per core according to the heartbeats, or `None` unless half of the processes have sent one."""
        pool = self._pool
        readings = [runner.busy_cores for runner in pool.ready() if runner.batches and runner.busy_cores is not None]
        if 2 * len(readings) < pool.processes:
            return None
        per_process = sum(readings) / len(readings)
        return per_process * pool.processes / self._cores if self._is_process_pool else per_process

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
        pool, share = self._pool, self._cpu_use
        self._full_since_s = _since(self._full_since_s, share >= CPU_USE_HIGH, now)
        self._low_since_s = _since(self._low_since_s, share < CPU_USE_LOW and pool.processes > pool.processes_min, now)
        before = pool.processes
        if self._full_since_s is not None and now - self._full_since_s >= CPU_USE_SUSTAINED_S and before < self._cores:
            pool.processes += 1
        elif self._low_since_s is not None and now - self._low_since_s >= CPU_USE_SUSTAINED_S:
            pool.processes -= 1
        if pool.processes == before:
            return []
        self._full_since_s = self._low_since_s = None
        why = f"each process used {share:.0%} of a core for {CPU_USE_SUSTAINED_S:.0f} s"
        return [(f"processes {before} -> {pool.processes}", why)]


def _since(since_s: float | None, condition: bool, now: float) -> float | None:
    """Return the time since which `condition` has been true, or `None` if it is false."""
    if not condition:
        return None
    return now if since_s is None else since_s
