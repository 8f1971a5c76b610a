"""Handlers that flood the same lane get equal shares of worker time, whatever their tasks' cost and number."""

from __future__ import annotations

import pytest

from quorate.executor.scheduling.lanes.lane_queue import LaneQueue
from quorate.executor.scheduling.pools.instructions import Instruction
from quorate.executor.values.task import Lane, Task
from tests.lanes.accounting import check_counters
from tests.lanes.mutants import patched
from tests.lanes.plan import Plan, Stream, fixed, kind
from tests.lanes.runner import Run, SimulatedRunner
from tests.lanes.world import Observer, World

pytestmark = pytest.mark.timeout(900)

UNTIL_S = 8.0


class Shares(Observer):
    """Sums each handler's run time while all handlers have a backlog."""

    def __init__(self) -> None:
        self.worked_s: dict[str, float] = {}

    def ended(self, world: World, runner: SimulatedRunner, run: Run, task: Task | None) -> None:
        if 1.0 < world.now < UNTIL_S:
            self.worked_s[run.task.handler] = self.worked_s.get(run.task.handler, 0.0) + run.wall_s

    def instructed(self, world: World, instruction: Instruction) -> None:
        for pool in world.scheduler.pools.values():
            check_counters(pool)

    def turned(self, world: World) -> None:
        world.is_over = world.now > UNTIL_S


def shares() -> dict[str, float]:
    sizes_s = {"small": 0.002, "middle": 0.02, "large": 0.15}
    plan = Plan(
        seed=1,
        name="shares",
        workers=2,
        cores=2,
        kinds={name: kind(name, fixed(size_s), lane=Lane.CPU_SHORT) for name, size_s in sizes_s.items()},
        streams=[
            Stream(handler=name, rate=0.0, burst=int(40 / size_s), start_s=0.1, end_s=1.0)
            for name, size_s in sizes_s.items()
        ],
    )
    observer = Shares()
    World(plan, observer).run()
    total_s = sum(observer.worked_s.values())
    return {name: worked_s / total_s for name, worked_s in observer.worked_s.items()}


def test_three_floods_get_equal_worker_time() -> None:
    for name, share in shares().items():
        assert 0.28 < share < 0.39, f"{name} got {share:.0%}"


def test_without_charges_the_shares_are_not_equal() -> None:
    with patched(LaneQueue, "charge", lambda self, handler, work_s: None):
        assert max(shares().values()) > 0.5
