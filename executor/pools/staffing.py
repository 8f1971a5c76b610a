"""Which runners to start and which to end, so that places have processes behind them.

Processes: one for each place and spare, and one more that is warm. A niced one cannot become quick again: when fewer quick ones are left
than the reserve and a warm one, an idle niced one is exchanged, one each 5 s. What is too many for a while ends, niced ones first.
Processes for what waits, threads and event loops: as many as the pool wants, from the first handler of that form on. A source without tasks
keeps one runner.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.executor.decision_log import DecisionLog
from quorate.executor.pools.instructions import Drain, Instruction, Start
from quorate.executor.pools.pool import Pool
from quorate.executor.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.task import Form

BACK_OFF_S = (0.1, 10.0)  # after deaths before hello, doubled each time
SHED_EVERY_S = 1.0
EXCHANGE_EVERY_S = 5.0
STARTS_AT_ONCE = 4  # of processes for tasks that wait: each imports its handlers, which costs others their cores
SURPLUS_S = 10.0  # so long a process more than needed stays: starting one costs 10 ms of a core


class Staffing:
    """`next_number` numbers runners. Ends and their reasons go into the log; starts follow from them."""

    def __init__(self, next_number: Callable[[], int], log: DecisionLog, out: list[Instruction]) -> None:
        self._next_number, self._log, self._out = next_number, log, out

    def staff(self, pool: Pool, now: float) -> None:
        """Starts what is missing."""
        if not pool.is_wanted or pool.is_leaving or now < pool.start_at_s or pool.source.is_remote:
            return
        alive = pool.alive()
        missing = self._wanted(pool) - len(alive)
        if pool.early_deaths:
            missing = min(missing, 1)
        elif pool.form is Form.IO_PROCESS:
            missing = min(missing, STARTS_AT_ONCE - sum(runner.state is RunnerState.STARTING for runner in alive))
        elif missing <= 0 and pool.form is Form.PROCESS and self._exchange(pool, alive, now):
            missing = 1
        for _ in range(missing):
            number = self._next_number()
            runner = RunnerLoad(number, pool.form, slots=pool.each, started_s=now)
            pool.runners[number] = runner
            start = Start(runner=number, source=pool.source, form=pool.form, slots=pool.each)
            self._out.append(start)

    def _exchange(self, pool: Pool, alive: list[RunnerLoad], now: float) -> bool:
        """Ends a niced runner that is idle, when too few quick ones are left: now and then, because a start costs an import."""
        niced = [runner for runner in _idle(alive) if runner.is_long]
        quick = sum(not runner.is_long for runner in alive)
        if quick > pool.reserve or not niced or now < pool.exchange_at_s:
            return False
        pool.exchange_at_s = now + EXCHANGE_EVERY_S
        self.drain(
            niced[0], "the runner has a lowered CPU priority, and short tasks need a runner with normal priority", now
        )
        return True

    def shed(self, pool: Pool, now: float) -> None:
        """Ends one idle runner when there has been one too many for a while."""
        alive, wanted = pool.alive(), self._wanted(pool)
        if len(alive) <= wanted or pool.source.is_remote:
            pool.surplus_since_s = None
            return
        if pool.surplus_since_s is None:
            pool.surplus_since_s = now
        idle = _idle(alive)
        if idle and now - pool.surplus_since_s >= SURPLUS_S:
            runner = max(idle, key=lambda each: (each.is_long, each.number))
            pool.surplus_since_s = now - SURPLUS_S + SHED_EVERY_S
            self.drain(runner, f"the pool has {len(alive)} {pool.form} runners, but needs {wanted}", now)

    def drain(self, runner: RunnerLoad, why: str, now: float) -> None:
        if runner.is_alive:
            runner.state = RunnerState.DRAINING
            self._log.note(now, f"runner {runner.number} ({runner.form})", "finish its tasks and exit", why)
            self._out.append(Drain(runner=runner.number))

    def gone(self, pool: Pool, runner: RunnerLoad, now: float, *, early: bool) -> float | None:
        """Forgets the runner; how long the next start has to wait, if it has to."""
        del pool.runners[runner.number]
        if not early:
            return None
        wait_s: float = min(BACK_OFF_S[0] * 2 ** min(pool.early_deaths, 10), BACK_OFF_S[1])
        pool.early_deaths += 1
        pool.start_at_s = now + wait_s
        return wait_s

    @staticmethod
    def _wanted(pool: Pool) -> int:
        """At most W and the most spares and a warm one, whatever turns out long."""
        if not pool.is_used:
            return 1  # it told what its source has, and is there for the first task
        match pool.form:
            case Form.PROCESS:
                return pool.slots + pool.spares + pool.lent + 1
            case Form.IO_PROCESS:
                return pool.slots + pool.spares + pool.lent
            case _:
                return pool.processes


def _idle(alive: list[RunnerLoad]) -> list[RunnerLoad]:
    return [runner for runner in alive if runner.state is RunnerState.READY and not runner.batches]
