"""Measure how quickly the surviving nodes take over the exactly-once tasks of a killed node.

A node holds a *claim*, an exclusive right, on each exactly-once task that it runs. Before another node reruns such a
task, it calls the handler's *check*, a function that reports whether the task's effect has already happened.

The victim must hold many claims, and a node claims only tasks that it can start. The tasks are therefore coroutines,
so that a thousand can run concurrently. Each sleeps forever, unless the file `gate` exists when it starts.

1. Drain (pause) two of the three nodes, so that the victim starts all the tasks.
2. Resume the two nodes, create `gate`, and kill the victim.
3. The survivors check each task, which takes 1 ms and finds no effect. They rerun it, and now it ends immediately.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.handlers.guarantee_handlers import read_effects
from bench.harness.running_cluster import running_cluster
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import DrainState, NodeView

HANDLERS = ("bench.handlers.guarantee_handlers",)
CLAIMS = 1_000
LOOP_TASKS = 1_024  # concurrent coroutine tasks; the highest limit that a node accepts
POLL_INTERVAL_S = 0.05
NODE_STATE_WITHIN_S = 60.0
DONE_WITHIN_S = 120.0
HANDOVER_S = 2.0  # for partitions to move back to the resumed nodes


@dataclass(frozen=True, slots=True, kw_only=True)
class Takeover:
    """The result of a takeover.

    Attributes:
        claims: Number of claims that the killed node held.
        starts_s: Time from the kill to the first check.
        done_s: Time from the kill until all tasks were recorded as executed.
        checked: Number of tasks that were checked.
    """

    claims: int
    starts_s: float
    done_s: float
    checked: int


def take_over(kafka: str, directory: Path, *, claims: int, kill_leader: bool = False, prefix: str = "") -> Takeover:
    """Measure one takeover. `directory` must be new. `prefix` starts the topic names, and defaults to a new one."""
    gate, checks_file = directory / "gate", directory / "asked"
    with running_cluster(directory / "cluster", HANDLERS, kafka, prefix=prefix) as running:
        client = running.client
        client.set_limit("loop-tasks", LOOP_TASKS)
        views = client.nodes()
        victim = next(view for view in views if view.is_leader == kill_leader)
        others = [view for view in views if view is not victim]
        with Client(victim.api) as victim_client, Client(",".join(view.api for view in others)) as survivors:
            for view in others:
                victim_client.pause(f"node:{view.peer}")
            await_nodes(survivors, lambda view: view.drain == DrainState.DONE, "drained")
            victim_client.submit_many("held_at_gate", [(str(gate), str(checks_file))] * claims)
            await_nodes(
                victim_client, lambda view: sum(lane.running for lane in view.lanes) >= claims, "running all tasks"
            )
            for view in others:
                victim_client.resume(f"node:{view.peer}")
            await_nodes(survivors, lambda view: view.ready and not view.drain, "resumed")
            time.sleep(HANDOVER_S)
            gate.touch()  # not earlier: a task counts as running shortly before its handler starts
            killed_at = time.monotonic()
            running.cluster.kill(victim.name)
            done_at = await_executed(survivors, claims)
    check_times = [at for _, at in read_effects(checks_file) if at >= killed_at]
    if not check_times:
        raise RuntimeError(f"none of {claims} claims of the killed node was checked")
    return Takeover(
        claims=claims,
        starts_s=min(check_times) - killed_at,
        done_s=done_at - killed_at,
        checked=len({key for key, at in read_effects(checks_file) if at >= killed_at}),
    )


def await_nodes(client: Client, condition: Callable[[NodeView], bool], state: str) -> None:
    """Wait until all nodes of `client` meet `condition`. `state` names it in the error message."""
    deadline = time.monotonic() + NODE_STATE_WITHIN_S
    while not all(map(condition, client.nodes())):
        if time.monotonic() > deadline:
            raise RuntimeError(f"a node was not {state} within {NODE_STATE_WITHIN_S:g} s")
        time.sleep(POLL_INTERVAL_S)


def await_executed(client: Client, wanted: int) -> float:
    """Return the monotonic time at which a node first reported `wanted` executed tasks."""
    deadline = time.monotonic() + DONE_WITHIN_S
    while time.monotonic() < deadline:
        executed = max((view.executed for view in client.nodes()), default=0)
        now = time.monotonic()
        if executed >= wanted:
            return now
        time.sleep(POLL_INTERVAL_S)
    raise RuntimeError(f"{wanted - executed} tasks were not executed within {DONE_WITHIN_S:g} s")
