"""Plays one scenario, with the virtual clock in place of the real one and perhaps with a mutant."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import patch

from quorate.cluster.node.dispatch import commits, shortlist
from quorate.cluster.node.dispatch.index import index, overflow, partition
from quorate.cluster.node.dispatch.review import pacing
from quorate.cluster.node.dispatch.sweep import copy_forward, sweep
from quorate.cluster.node.flow import executor_flow, tasks_in_flight
from quorate.cluster.node.lifecycle import life_driver, suspects
from quorate.cluster.node.ordering import bursts, order_upkeep
from quorate.cluster.node.recovery import key_ceiling
from tests.dispatch import recovery
from tests.dispatch.hosting import replace_the_threads
from tests.dispatch.invariants import Violation
from tests.dispatch.mutants import MUTANTS
from tests.dispatch.options import any_scenario
from tests.dispatch.scenario import Scenario
from tests.dispatch.task_logs import replace_the_writers
from tests.dispatch.workers import replace_the_machine
from tests.dispatch.world import World

# Thresholds are lowered, so that a few tasks and seconds reach them.
THRESHOLDS = (
    (copy_forward, "COPY_AFTER", ((500, 0.4),)),
    (sweep, "NEWEST_KEPT", 1),
    (shortlist, "LISTED_PER_HANDLER", 16),
    (overflow, "UNSERVED_MAX", 1),
    (pacing, "VISITS_PER_STEP", 5),
    (commits, "CHECKPOINTED_QUEUES_MAX", 5),
    (partition, "SAMPLE_BYTES_MIN", 200),
    (partition, "CHECKPOINT_EVERY_S", 0.2),
    (index, "SUSPECTS_MAX", 30),
    (index, "READ_AHEAD", (2, 16)),
    (index, "PROTECTED_S", 0.3),
    (executor_flow, "IN_FLIGHT_BYTES_MAX", 2 << 20),
    (suspects, "PROBATION_S", 1.0),
    (order_upkeep, "SKIP_AFTER_S", 1.0),
    (bursts, "ABANDONED_AFTER_MS", 2000),
    (key_ceiling, "CEILING_STEP", 200),
)


@dataclass(frozen=True, slots=True)
class Result:
    seed: int
    why: str
    steps: int
    checks: Counter[str]
    cpu_s: float

    @property
    def clean(self) -> bool:
        return not self.why


@contextmanager
def simulated(scenario: Scenario, mutant: str | None = None, *, is_traced: bool = False) -> Iterator[World]:
    with ExitStack() as stack:
        thresholds = () if scenario.has_real_thresholds else THRESHOLDS
        for owner, name, value in (*thresholds, *(MUTANTS[mutant].changes if mutant else ())):
            stack.enter_context(patch.object(owner, name, value))
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.CRITICAL)
        world = World(scenario, is_traced=is_traced)
        clock = SimpleNamespace(
            monotonic=lambda: world.now, time=lambda: world.wall_ms / 1000, sleep=world.blocking.sleep
        )
        replace_the_threads(stack, world, clock)
        replace_the_machine(stack, clock)
        replace_the_writers(stack, clock)
        stack.enter_context(patch.object(life_driver, "time", clock))
        stack.enter_context(patch.object(tasks_in_flight, "random", SimpleNamespace(Random=lambda: world.chance)))
        stack.callback(lambda: [node.workers._intake.release() for node in world.runners()])
        stack.callback(world.blocking.close)
        yield world


def play(scenario: Scenario, mutant: str | None = None, *, is_traced: bool = False) -> Result:
    started_s, why = time.process_time(), ""
    with simulated(scenario, mutant, is_traced=is_traced) as world:
        try:
            world.run()
            if scenario.checks_recovery:
                with simulated(recovery.undisturbed(scenario)) as twin:
                    normal_s = recovery.normal_burst_s(twin)
                recovery.check(world, normal_s)
        except Violation as error:
            why = f"{error} (at {world.now:.3f} s)"
        except Exception as error:
            if is_traced:
                raise
            why = f"raised {error!r}"
    return Result(scenario.seed, why, world.steps, +world.invariants.checks, time.process_time() - started_s)


def play_seed(seed: int, mutant: str | None = None, *, is_traced: bool = False) -> Result:
    """Play the random scenario of a seed, or the kind of scenario in which a mutant shows."""
    return play((MUTANTS[mutant].scenario if mutant else any_scenario)(seed), mutant, is_traced=is_traced)
