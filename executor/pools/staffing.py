"""Decides which runners to start and drain, so that each pool has the processes that it needs.

A *runner* is a worker process, and a *draining* one finishes its tasks and exits. A *pool* holds the runners of one
*source* (handler code, such as a plugin) and one `Form` (one task at a time, threads or an event loop). Besides its
base `slots`, it can have temporary ones: `spares` and `lent`. Its `reserve` is the number kept for short tasks.

A `Form.PROCESS` pool has one runner per slot, plus one that is kept warm. A runner that gets long tasks is *reniced* to
a lower CPU priority (`is_long`), which cannot be undone. If too few runners have normal priority to cover the reserve
and the warm one, an idle reniced runner is therefore replaced every 5 s. Surplus runners exit after a delay, reniced
ones first.

Other pools start when a handler first needs their form, and get the size that `sizing.py` chooses. A source without
tasks keeps one runner.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.executor.decision_log import DecisionLog
from quorate.executor.pools.instructions import Drain, Instruction, Start
from quorate.executor.pools.pool import Pool
from quorate.executor.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.task import Form

BACK_OFF_S = (0.1, 10.0)  # initial and maximum restart delay after a failed start; it doubles each time
SHED_EVERY_S = 1.0
REPLACE_NICED_EVERY_S = 5.0
CONCURRENT_STARTS_MAX = 4  # concurrent starts of I/O processes; their imports take CPU time from running tasks
SURPLUS_S = 10.0  # how long a surplus process is kept, because starting one costs 10 ms of CPU time


class Staffing:
    """Appends `Start` and `Drain` instructions to `out`, and logs the reasons for drains. `next_number` creates IDs."""

    def __init__(self, next_number: Callable[[], int], log: DecisionLog, out: list[Instruction]) -> None:
        self._next_number, self._log, self._out = next_number, log, out

    def staff(self, pool: Pool, now: float) -> None:
        """Start the pool's missing runners."""
        if not pool.is_wanted or pool.is_leaving or now < pool.start_at_s or pool.source.is_remote:
            return
        alive = pool.alive()
        missing = self._wanted(pool) - len(alive)
        if pool.failed_starts:  # after a failed start, add only one runner per attempt
            missing = min(missing, 1)
        elif pool.form is Form.IO_PROCESS:
            missing = min(
                missing, CONCURRENT_STARTS_MAX - sum(runner.state is RunnerState.STARTING for runner in alive)
            )
        elif missing <= 0 and pool.form is Form.PROCESS and self._replace_niced(pool, alive, now):
            missing = 1
        for _ in range(missing):
            number = self._next_number()
            runner = RunnerLoad(number, pool.form, slots=pool.slots_per_runner, started_s=now)
            pool.runners[number] = runner
            start = Start(runner=number, source=pool.source, form=pool.form, slots=pool.slots_per_runner)
            self._out.append(start)

    def _replace_niced(self, pool: Pool, alive: list[RunnerLoad], now: float) -> bool:
        """Drain an idle reniced runner if too few have normal priority. This is rate-limited, as starts are costly."""
        niced = [runner for runner in _idle(alive) if runner.is_long]
        normal_priority = sum(not runner.is_long for runner in alive)
        if normal_priority > pool.reserve or not niced or now < pool.replace_niced_at_s:
            return False
        pool.replace_niced_at_s = now + REPLACE_NICED_EVERY_S
        self.drain(
            niced[0], "the runner has a lowered CPU priority, and short tasks need a runner with normal priority", now
        )
        return True

    def shed(self, pool: Pool, now: float) -> None:
        """Drain one idle runner if the pool has had a surplus for `SURPLUS_S`."""
        alive, wanted = pool.alive(), self._wanted(pool)
        if len(alive) <= wanted or pool.source.is_remote:
            pool.surplus_since_s = None
            return
        if pool.surplus_since_s is None:
            pool.surplus_since_s = now
        idle = _idle(alive)
        if idle and now - pool.surplus_since_s >= SURPLUS_S:
            runner = max(idle, key=lambda each: (each.is_long, each.number))
            # Backdate the surplus, so that the next runner is drained after `SHED_EVERY_S` instead of `SURPLUS_S`.
            pool.surplus_since_s = now - SURPLUS_S + SHED_EVERY_S
            self.drain(runner, f"the pool has {len(alive)} {pool.form} runners, but needs {wanted}", now)

    def drain(self, runner: RunnerLoad, why: str, now: float) -> None:
        if runner.is_alive:
            runner.state = RunnerState.DRAINING
            self._log.note(now, f"runner {runner.number} ({runner.form})", "finish its tasks and exit", why)
            self._out.append(Drain(runner=runner.number))

    def gone(self, pool: Pool, runner: RunnerLoad, now: float, *, early: bool) -> float | None:
        """Remove a runner. If it exited `early`, before it ran a task, return the delay before the next start."""
        del pool.runners[runner.number]
        if not early:
            return None
        initial_s, maximum_s = BACK_OFF_S
        wait_s: float = min(initial_s * 2 ** min(pool.failed_starts, 10), maximum_s)
        pool.failed_starts += 1
        pool.start_at_s = now + wait_s
        return wait_s

    @staticmethod
    def _wanted(pool: Pool) -> int:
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
