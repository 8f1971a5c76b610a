"""The checker of the named limits, and the scenarios that stress them."""

from __future__ import annotations

import random
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from quorate.executor import Lane, Limit
from tests.dispatch.limit_pausing import ACME
from tests.dispatch.scenario import FAULTS, LIMITED, ONCE, PLAIN, RENAMED, SPECIAL, Change, Scenario, Submit

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

TOKENS = Limit("tokens", rate=60, per="second", weighted=True)
CALLS = Limit("calls", rate=15, per="second", scope="tenant")
NODE_CALLS = Limit("node-calls", rate=20, per="second", scope="node")
POOL = Limit("pool", concurrency=9, weighted=True)
GPU = Limit("gpu", concurrency=1, scope="node")
SEATS = Limit("seats", concurrency=2, scope="tenant")
LIMITS = TOKENS, CALLS, NODE_CALLS, POOL, GPU, SEATS
HELD_TENANT, PURGED_TENANT = "held", "gone"  # paused by the action "pause_tenant", and purged by "purge_tenant"


class Start(NamedTuple):
    at_s: float
    node: str
    task: Submit


class LimitChecker:
    """Counts what the workers really run, without reading the permits table. An operator only ever raises a limit."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.starts: list[Start] = []
        self._by_tenant: dict[str, list[Start]] = {}
        self._latest: dict[tuple[int, Node], Start] = {}

    def violation(self, node: Node, key: int) -> str:
        """Record a start, and return the limit that it exceeds or that is paused, or ""."""
        world = self._world
        task = world.submits[key]
        if key > len(world.submits):  # a debounced task has the tenant of its last submit
            task = task._replace(tenant=node.record(key).origin.queue.tenant)
        start = self._latest[key, node] = Start(world.now, node.name, task)
        self.starts.append(start)
        self._by_tenant.setdefault(task.tenant, []).append(start)
        running = [self._latest[run.key, run.node] for run in world.invariants.runs]
        for limit in self.limits_of(start.task):
            starts = self._by_tenant[task.tenant] if limit.scope == "tenant" else self.starts
            recent = (each for each in starts if each.at_s > world.now - limit.period_s)
            counted = [each.task for each in (recent if limit.per else running) if self._shares(limit, start, each)]
            size = self.size(limit, start.task.tenant)
            used = sum(min(task.cost, limit.size) if limit.weighted else 1 for task in counted)
            world.invariants.checks["limit reached"] += used == size
            if used > size:
                return f"limit exceeded: key {key} makes it {used} of {limit.describe(size)}"
        return world.operator.pausing.violation(node, key, task.tenant, self.limits_of(task))

    def corrected_cost(self, node: Node, key: int) -> int | None:
        """Let every third task that has succeeded turn out to cost half as much, and return that cost."""
        start = self._latest[key, node]
        if key % 3 or start.task.cost == 1:
            return None
        corrected = start._replace(task=start.task._replace(cost=start.task.cost // 2))
        for starts in (self.starts, self._by_tenant[start.task.tenant]):
            starts[next(at for at, each in enumerate(starts) if each is start)] = corrected
        self._world.invariants.checks["cost corrected"] += 1
        return corrected.task.cost

    def size(self, limit: Limit, tenant: str) -> int:
        sizes, name = self._world.rules.limit_sizes, f"limit:{limit.name}"
        return max(limit.size, sizes.get((name, ""), 0), sizes.get((name, tenant), 0))

    def limits_of(self, task: Submit) -> list[Limit]:
        declared = self._world.handlers[PLAIN if task.handler == RENAMED else task.handler].limits
        return [limit for limit in declared if task.tenant or limit.scope != "tenant"]

    def _shares(self, limit: Limit, start: Start, other: Start) -> bool:
        is_same = {"cluster": True, "node": other.node == start.node, "tenant": other.task.tenant == start.task.tenant}
        return is_same[limit.scope] and limit in self.limits_of(other.task)


def sharing(seed: int) -> Scenario:
    """Return three handlers that share random limits, with uneven costs and tenants. Odd seeds have faults."""
    chance = random.Random(f"sharing {seed}")
    chosen, names = chance.sample(LIMITS, 3), (PLAIN, ONCE, SPECIAL)
    submits = [
        Submit(
            chance.choice(names),
            at_s=chance.choice((0.0, 0.5, 3.0)) + 0.2 * chance.random(),
            run_s=chance.choice((0.001, 0.05, 0.3, 1.5)) * chance.random(),
            failures=chance.choice((0, 0, 0, 1)),
            records=chance.choice((1, 1, 1, 2)),
            tenant=chance.choice(("", "a", "a", ACME, HELD_TENANT, PURGED_TENANT)),
            cost=chance.choice((1, 1, 3, 9, 100)),
        )
        for _ in range(40)
    ]
    actions = ["drain", "raise_limit", "pause_tenant", "purge_tenant", "step_clock", "pause_limit"]
    actions += chance.choices((*FAULTS, "restart", "crash_all", "crash_leader"), k=3 * (seed % 2))
    return Scenario(
        seed=seed,
        submits=submits,
        changes=[Change(chance.uniform(0, 4), action, chance.randrange(3)) for action in actions],
        handlers={name: {"limits": chance.sample(chosen, chance.randint(1, 3))} for name in names},
        non_voters=chance.choice((0, 1)),
        slots=chance.choice((2, 6)),
        lag_s=chance.choice((0.002, 0.1)),
        loss=chance.choice((0.0, 0.2)) * (seed % 2),
    )


def saturated(seed: int) -> Scenario:
    """Return ten periods' worth of a rate, which must be used to 85%, and unrelated tasks that must not wait."""
    submits = [Submit((PLAIN, SPECIAL)[number % 2], cost=3, tenant=f"t{number % 7}") for number in range(200)]
    submits += [Submit(ONCE, 1.0 + number, prompt_s=0.1) for number in range(8)]
    handlers = {name: {"limits": [TOKENS]} for name in (PLAIN, SPECIAL)}
    return Scenario(seed=seed, submits=submits, handlers=handlers, slots=6, returns=0.0, called_by_s=9 / 0.85)


def expensive_among_cheap(seed: int) -> Scenario:
    """Return a task that needs a whole limit, while a stream of cheap ones keeps that limit in use."""
    limit, runner = (TOKENS, POOL)[seed % 2], (ONCE, SPECIAL)[seed // 2 % 2]
    submits = [Submit(PLAIN, number / 30, run_s=0.3, cost=2) for number in range(180)]
    submits += [Submit(runner, 1.5, cost=limit.size, prompt_s=2.5)]
    handlers = {name: {"limits": [limit]} for name in (PLAIN, runner)}
    return Scenario(seed=seed, submits=submits, handlers=handlers, non_voters=1, slots=6, returns=0.0)


def two_scarce_limits(seed: int) -> Scenario:
    """Return a task that needs two limits, each of which another handler keeps full, and frees at other times."""
    first, second = Limit("first", concurrency=1), Limit("second", concurrency=1)
    submits = [Submit(name, at_s, run_s=2.0) for name, at_s in ((PLAIN, 0.0), (LIMITED, 1.0)) for _ in range(10)]
    submits += [Submit(ONCE, 1.5, prompt_s=13.0)]
    handlers = {PLAIN: {"limits": [first]}, LIMITED: {"limits": [second]}, ONCE: {"limits": [first, second]}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, returns=0.0)


def awaited_by_every_node(seed: int) -> Scenario:
    """Return `two_scarce_limits` with more nodes, whose patience for the one task has grown long when it starts."""
    submits = [Submit(name, at_s, run_s=4.0) for name, at_s in ((PLAIN, 0.0), (LIMITED, 2.0)) for _ in range(10)]
    return replace(two_scarce_limits(seed), submits=[*submits, Submit(ONCE, 3.0)], nodes=5)


def waiting_for_another(seed: int) -> Scenario:
    """Return a task that waits long for one limit, and must meanwhile leave its other limit to unrelated tasks."""
    slow, fast = Limit("slow", concurrency=1), Limit("fast", concurrency=1)
    submits = [Submit(LIMITED, run_s=8.0), Submit(PLAIN, 0.3, run_s=1.0), Submit(ONCE, 0.6)]
    submits += [Submit(PLAIN, 2.0 + number, prompt_s=0.2) for number in range(4)]
    handlers = {LIMITED: {"limits": [slow]}, PLAIN: {"limits": [fast]}, ONCE: {"limits": [fast, slow]}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, returns=0.0)


def restarted(seed: int) -> Scenario:
    """Return a crash of all nodes while long tasks have just started under a rate per minute."""
    submits = [Submit(PLAIN, run_s=2.0) for _ in range(6)]
    handlers = {PLAIN: {"limits": [Limit("few", rate=4, per="minute")]}}
    return Scenario(seed=seed, submits=submits, changes=[Change(1.0, "crash_all")], handlers=handlers, returns=0.0)


def stalled(seed: int) -> Scenario:
    """Return short tasks under a rate that queue in the executor, behind a few that turn out to be slow."""
    submits = [Submit(PLAIN, run_s=4.0 if 20 <= number < 24 else 0.0005) for number in range(120)]
    handlers = {PLAIN: {"limits": [NODE_CALLS], "lane": Lane.CPU_SHORT}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=1, partitions=1, slots=1, returns=0.0)
