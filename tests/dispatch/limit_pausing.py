"""Paused named limits: the operator's action, its invariant, a scenario, and the mutants."""

from __future__ import annotations

import math
import random
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from quorate.cluster.node.limits import limit_pauses
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.values.refusals import tenant_digest
from quorate.executor import Limit
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import ONCE, PLAIN, SPECIAL, Change, Scenario, Submit

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

ACME = tenant_digest("acme")  # the tasks of the simulation name their tenants by digest
PAUSE_MAX_S = 3.0
LAG_S, LAG_LEDGER_DELAYS = 0.1, 5  # the replica's lag, and two requests for permits that were already decided


@dataclass(slots=True)
class _Pause:
    limit: Limit
    tenant: str
    from_s: float
    until_s: float


class LimitPausing:
    """Knows what was paused and when, without reading the table."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._pauses: list[_Pause] = []
        self._dispatched_s: dict[tuple[Node, int], float] = {}

    def pause(self) -> None:
        """Pause a declared limit, for all tenants or for one, and for a given time or until it is resumed."""
        world, chance = self._world, self._world.chance
        if not (declared := [limit for handler in world.handlers.values() for limit in handler.limits]):
            return
        limit, lasts_s = chance.choice(declared), chance.uniform(0.5, PAUSE_MAX_S)
        tenant = chance.choice(("", ACME)) * (limit.scope == "tenant")
        subject = f"limit:{limit.name}" + "/acme" * bool(tenant)
        for_s = chance.choice((lasts_s, lasts_s, 3600.0, None))
        world.trace(f"the operator pauses {subject} for {for_s} s")
        world.ledger.append(limit_pauses.pause(subject, for_s, "operator", world.wall_ms))
        self._pauses.append(_Pause(limit, tenant, world.now, world.now + (for_s or math.inf)))
        if for_s != lasts_s:
            world.after(lasts_s, partial(self._resume, subject, limit, tenant))

    def _resume(self, subject: str, limit: Limit, tenant: str) -> None:
        world = self._world
        world.ledger.append(limit_pauses.resume(subject, world.wall_ms))
        for pause in self._pauses:
            if (pause.limit, pause.tenant) == (limit, tenant):
                pause.until_s = min(pause.until_s, world.now)

    def is_paused(self, limit: Limit, tenant: str) -> bool:
        now = self._world.now
        return any(each.limit == limit and each.tenant in ("", tenant) and now < each.until_s for each in self._pauses)

    def dispatched(self, node: Node, key: int) -> None:
        self._dispatched_s[node, key] = self._world.now

    def violation(self, node: Node, key: int, tenant: str, limits: list[Limit]) -> str:
        """Return the pause that forbids this start, or "". A task that was dispatched before the pause may start."""
        world = self._world
        lag_s = LAG_S + LAG_LEDGER_DELAYS * world.scenario.lag_s
        for pause in self._pauses if world.scenario.is_connected else ():  # an absent node learns of a pause late
            if pause.limit in limits and pause.tenant in ("", tenant):
                world.invariants.checks["start after a limit's pause"] += world.now >= pause.until_s
                if pause.from_s + lag_s < self._dispatched_s[node, key] and world.now < pause.until_s - 0.002:
                    return f"paused limit used: key {key} starts under {pause}"
        return ""


def throttled(seed: int) -> Scenario:
    """Return a stream of tasks whose limit is paused once. They must go on after it, and others must never wait."""
    chance = random.Random(f"throttled {seed}")
    limit = Limit("api", rate=1000, per="hour", scope=("cluster", "node", "tenant")[seed % 3])
    submits = [
        Submit(
            chance.choice((PLAIN, SPECIAL)), number / 8, tenant=chance.choice((ACME, "b")), prompt_s=PAUSE_MAX_S + 0.7
        )
        for number in range(16)
    ]
    return Scenario(
        seed=seed,
        submits=[*submits, *(Submit(ONCE, 1.0 + number, prompt_s=0.2) for number in range(3))],
        changes=[Change(0.6, "pause_limit"), Change(0.9, "step_clock", 2)],
        handlers={name: {"limits": [limit]} for name in (PLAIN, SPECIAL)},
        non_voters=1,
        slots=6,
        returns=0.0,
    )


def _ignore_the_end(self: Account, need: object, missing: int, wall_ms: int) -> None:
    return None


PAUSING_MUTANTS = {
    "a-limit-is-never-paused": Mutant((Account, "closed_until_ms", lambda *_: 0), "paused limit used", throttled),
    "a-waiter-misses-the-end-of-a-pause": Mutant((Account, "free_at_ms", _ignore_the_end), "idle wait", throttled),
    "a-waiter-misses-a-resume": Mutant((PermitsTable, "_wake_all", lambda _: None), "idle wait", throttled),
}
