"""Decides which runners to start and drain, so that each pool has the processes that it needs.

A *runner* is a worker process. To *drain* it is to let it finish its tasks and exit. A *pool* holds the runners of one
*source* (handler code, such as a plugin) and one `Form`, which says how they run tasks:

- `PROCESS`: one task at a time. The pool has one runner per slot, plus an extra one that is ready for the next task.
- `IO_PROCESS`: the same for blocking I/O, in a larger pool and without the extra runner.
- `THREADS` and `LOOP`: many tasks per runner. `sizing.py` chooses the number of runners.

A pool has a base number of `slots`, of which `reserve` are kept for short tasks. It temporarily gets more: `spares`
while long tasks occupy the reserve, and `lent` slots while running tasks wait for other tasks.

A runner that gets a long task is *reniced* to a lower CPU priority, which cannot be undone. Short tasks need normal
priority, so a `PROCESS` pool should have such a runner for each slot of the reserve, plus the extra one. If it has
fewer, one idle reniced runner is replaced every 5 s.

Except for a source's default pool, a pool gets no runners until a handler needs its form (`is_wanted`). A pool without
recent tasks (`is_used` is false) keeps one runner. Surplus runners are drained after a delay, reniced ones first.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.executor.decision_log import DecisionLog
from quorate.executor.pools.instructions import Drain, Instruction, Start
from quorate.executor.pools.pool import Pool
from quorate.executor.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.task import Form

BACK_OFF_S = (0.1, 10.0)  # initial and maximum restart delay after a failed start; it doubles each time
SHED_EVERY_S = 1.0  # the interval at which further surplus runners are drained after the first
REPLACE_NICED_EVERY_S = 5.0
CONCURRENT_STARTS_MAX = 4  # concurrent starts of I/O processes; their imports take CPU time from running tasks
SURPLUS_S = 10.0  # how long a surplus process is kept, because starting one costs 10 ms of CPU time


class Staffing:
    """Appends `Start` and `Drain` instructions to `out`, and logs the reasons for drains.

    `next_number` returns the ID for a new runner. A `RunnerLoad` is the scheduler's record of one runner.
    """

    def __init__(self, next_number: Callable[[], int], log: DecisionLog, out: list[Instruction]) -> None:
        self._next_number, self._log, self._out = next_number, log, out

    def staff(self, pool: Pool, now: float) -> None:
        """Start the pool's missing runners, unless it is unneeded, being removed, backing off or remote."""
        if not pool.is_wanted or pool.is_leaving or now < pool.start_at_s or pool.source.is_remote:
            return
        alive = pool.alive()
        missing = self._target_size(pool) - len(alive)
        if pool.failed_starts:  # after a failed start, add only one runner per attempt
            missing = min(missing, 1)
        elif pool.form is Form.IO_PROCESS:
            starting = sum(runner.state is RunnerState.STARTING for runner in alive)
            missing = min(missing, CONCURRENT_STARTS_MAX - starting)
        elif missing <= 0 and pool.form is Form.PROCESS and self._replace_niced(pool, alive, now):
            missing = 1
        for _ in range(missing):
            number = self._next_number()
            runner = RunnerLoad(number, pool.form, slots=pool.slots_per_runner, started_s=now)
            pool.runners[number] = runner
            start = Start(runner=number, source=pool.source, form=pool.form, slots=pool.slots_per_runner)
            self._out.append(start)

    def _replace_niced(self, pool: Pool, alive: list[RunnerLoad], now: float) -> bool:
        """Drain an idle reniced runner if too few have normal priority, and return whether one was drained.

        The caller starts the replacement. This is rate-limited, because starting a process is expensive.
        """
        niced = [runner for runner in _idle(alive) if runner.is_reniced]
        normal_priority = sum(not runner.is_reniced for runner in alive)
        has_enough = normal_priority > pool.reserve  # one for each slot of the reserve, plus the extra runner
        if has_enough or not niced or now < pool.replace_niced_at_s:
            return False
        pool.replace_niced_at_s = now + REPLACE_NICED_EVERY_S
        self.drain(
            niced[0], "the runner has a lowered CPU priority, and short tasks need a runner with normal priority", now
        )
        return True

    def shed(self, pool: Pool, now: float) -> None:
        """Drain one idle runner if the pool has had a surplus for `SURPLUS_S`."""
        alive, wanted = pool.alive(), self._target_size(pool)
        if len(alive) <= wanted or pool.source.is_remote:
            pool.surplus_since_s = None
            return
        if pool.surplus_since_s is None:
            pool.surplus_since_s = now
        idle = _idle(alive)
        if idle and now - pool.surplus_since_s >= SURPLUS_S:
            runner = max(idle, key=lambda each: (each.is_reniced, each.number))
            # Backdate the surplus, so that the next runner is drained after `SHED_EVERY_S` instead of `SURPLUS_S`.
            pool.surplus_since_s = now - SURPLUS_S + SHED_EVERY_S
            self.drain(runner, f"the pool has {len(alive)} {pool.form} runners, but needs {wanted}", now)

    def drain(self, runner: RunnerLoad, why: str, now: float) -> None:
        if runner.is_alive:
            runner.state = RunnerState.DRAINING
            self._log.note(now, f"runner {runner.number} ({runner.form})", "finish its tasks and exit", why)
            self._out.append(Drain(runner=runner.number))

    def gone(self, pool: Pool, runner: RunnerLoad, now: float, *, early: bool) -> float | None:
        """Remove a runner that has exited.

        `early` means that it exited before it ran a task. In that case, back off, and return the delay before the next
        start.
        """
        del pool.runners[runner.number]
        if not early:
            return None
        initial_s, maximum_s = BACK_OFF_S
        wait_s: float = min(initial_s * 2 ** min(pool.failed_starts, 10), maximum_s)
        pool.failed_starts += 1
        pool.start_at_s = now + wait_s
        return wait_s

    @staticmethod
    def _target_size(pool: Pool) -> int:
        """Return the number of runners that the pool should have."""
        if not pool.is_used:
            return 1  # one runner reports the source's handlers and is ready for the first task
        match pool.form:
            case Form.PROCESS:
                return pool.slots + pool.spares + pool.lent + 1
            case Form.IO_PROCESS:
                return pool.slots + pool.spares + pool.lent
            case _:
                return pool.processes


def _idle(alive: list[RunnerLoad]) -> list[RunnerLoad]:
    return [runner for runner in alive if runner.state is RunnerState.READY and not runner.batches]
