"""Checks that a cluster regains its throughput after the faults, by timing bursts of tasks.

The normal time of a burst comes from a twin of the cluster, with the same nodes and handlers but no history.
"""

from __future__ import annotations

from dataclasses import replace

from tests.dispatch.invariants import Violation
from tests.dispatch.scenario import PLAIN, Scenario, Submit
from tests.dispatch.world import END_S, LOSS_UNTIL_S, World

RATE_SHARE = 0.8
WITHIN_S = 10.0  # from the end of the faults and their backlog to the start of a burst that is fast enough
TASKS, RUN_S = 32, 0.25  # at 0.2 s, the limit of an overrun, rounding errors would give the twin another label
LOOK_S = 0.02


def undisturbed(scenario: Scenario) -> Scenario:
    return replace(scenario, submits=(), changes=(), traps=(), loss=0.0, returns=0.0, lag_s=0.004)


def normal_burst_s(twin: World) -> float:
    twin.begin()
    _burst_s(twin)  # starts the workers, and lets the nodes measure the handler
    return _burst_s(twin)


def check(world: World, normal_s: float) -> None:
    """Raise `Violation` unless a burst soon reaches its share of the normal rate."""
    world.run_until(max(LOSS_UNTIL_S, *(change.at_s + LOOK_S for change in world.scenario.changes)))
    while _has_fault(world):
        world.run_until(world.now + LOOK_S)
    world.scenario, until_s = undisturbed(world.scenario), world.now + WITHIN_S
    # A burst takes a whole number of runs, so an uneven split among the nodes can add one.
    while (burst_s := _burst_s(world)) > normal_s / RATE_SHARE + RUN_S:
        if world.now > until_s:
            raise Violation(f"not recovered: a burst takes {burst_s:.2f} s instead of {normal_s:.2f} s")
    world.invariants.checks["rate regained"] += 1


def _has_fault(world: World) -> bool:
    is_away = any(not node.is_alive or node.is_cut or node.paused_until_s > world.now for node in world.nodes.values())
    return is_away or bool(world.down) or world.kafka.is_down


def _burst_s(world: World) -> float:
    started_s = world.now
    keys = [world.add(Submit(PLAIN, started_s, RUN_S)) for _ in range(TASKS)]
    while not all(map(world.invariants.is_finished, keys)) and world.now < started_s + END_S:
        world.run_until(world.now + LOOK_S)
    return world.now - started_s
