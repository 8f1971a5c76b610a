"""How many processes there are when short tasks keep turning out long."""

from __future__ import annotations

import itertools

from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.pools.instructions import Drain, Instruction, Start
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerState
from quorate.executor.scheduling.pools.staffing import REPLACE_NICED_EVERY_S, Staffing
from quorate.executor.values.task import Form


def made(slots: int) -> tuple[Pool, Staffing, list[Instruction]]:
    pool = Pool(Form.PROCESS, slots_per_runner=1, cores=2)
    pool.slots = slots
    out: list[Instruction] = []
    return pool, Staffing(itertools.count(1).__next__, DecisionLog(), out), out


def step(pool: Pool, staffing: Staffing, out: list[Instruction], now: float) -> list[Instruction]:
    """What it wants, done at once: starts are ready, drained runners are gone."""
    out.clear()
    staffing.shed(pool, now)
    staffing.staff(pool, now)
    for each in out:
        if isinstance(each, Start):
            pool.runners[each.runner].state = RunnerState.READY
        elif isinstance(each, Drain):
            staffing.gone(pool, pool.runners[each.runner], now, early=False)
    return out


def test_processes_that_were_niced_and_are_idle_again_do_not_pile_up_and_quick_ones_come_back() -> None:
    pool, staffing, out = made(slots=3)
    step(pool, staffing, out, 0.0)
    for second in range(60):
        for runner in [each for each in pool.runners.values() if not each.is_reniced][:1]:
            runner.is_reniced = True  # its task turned out long, and ended
        step(pool, staffing, out, float(second))
        assert len(pool.runners) == pool.slots + 1
    for second in range(61, 61 + 3 * int(REPLACE_NICED_EVERY_S)):
        step(pool, staffing, out, float(second))
    assert sum(not runner.is_reniced for runner in pool.runners.values()) > pool.reserve


def test_however_many_turn_out_long_there_is_an_upper_bound() -> None:
    pool, staffing, out = made(slots=3)
    for second in range(60):
        step(pool, staffing, out, float(second))
        for runner in pool.runners.values():
            runner.is_reniced = True
            runner.batches = [object()]  # type: ignore[list-item]  # it runs for ever
        pool.running_long = len(pool.runners)
    assert len(pool.runners) == pool.slots + pool.spares_max + 1


def test_a_quick_process_too_many_may_stay_for_a_while_as_starting_one_costs_something() -> None:
    pool, staffing, out = made(slots=5)
    step(pool, staffing, out, 0.0)
    pool.slots = 3
    assert step(pool, staffing, out, 1.0) == []
    assert [type(each) for each in step(pool, staffing, out, 12.0)] == [Drain]
