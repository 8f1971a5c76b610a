"""Scenarios with guests, the workers that have their own sessions."""

from __future__ import annotations

import random
from dataclasses import replace

from tests.dispatch.guest_checker import SINGLE_LOSSES
from tests.dispatch.scenario import GUEST_FAULTS, LINK_FAULTS, ONCE, PLAIN, POISON, Change, Scenario, Submit, Trap

GUEST_ACTIONS = (*LINK_FAULTS, *LINK_FAULTS, *GUEST_FAULTS, "restart_guest", "restart_guest")


def with_guests(base: Scenario) -> Scenario:
    """Add guests and their faults to a scenario. One that has no faults gets only moves and graceful shutdowns."""
    chance = random.Random(f"guests {base.seed}")
    is_calm = base.has_only_poison and base.is_connected
    actions = ("move", "break_link", "lose_welcome", "restart_guest") if is_calm else GUEST_ACTIONS
    count = 0 if any(each.handler == POISON for each in base.submits) else chance.choice((0, 1, 2, 5))
    times_s = [each.at_s + each.run_s * chance.random() for each in base.submits] or [1.0]
    changes = [
        Change(chance.choice(times_s) + chance.choice((0.02, 0.3, 3.0)) * chance.random(), action, chance.randrange(6))
        for action in chance.choices(actions, k=count)
    ]
    traps = [each._replace(action=chance.choice((each.action, chance.choice(GUEST_ACTIONS)))) for each in base.traps]
    return replace(_layout(chance, base), changes=[*base.changes, *changes], traps=traps)


def restless(base: Scenario) -> Scenario:
    """Add guests that move again and again, also between two steps of a task."""
    chance = random.Random(f"restless {base.seed}")
    actions = *LINK_FAULTS, *LINK_FAULTS, *GUEST_ACTIONS
    changes = [Change(chance.uniform(0, 6), action, chance.randrange(6)) for action in chance.choices(actions, k=6)]
    points = "after-claim", "before-run", "begun", "after-effect", "after-result", "mark-sent", "before-retry"
    points += "after-retry", "check-asked", "check-answered", "before-dead", "after-dead"
    traps = [Trap(chance.choice(points), chance.choice((*actions, "crash", "kill"))) for _ in range(5)]
    return replace(_layout(chance, base), changes=[*base.changes, *changes], traps=traps)


def with_one_loss(base: Scenario, seed: int) -> Scenario:
    """Add guests, and replace the faults with the loss of one node or link, which must restart none of their tasks."""
    chance = random.Random(f"one loss {seed}")
    kept = [each for each in base.changes if each.action not in SINGLE_LOSSES]
    loss = Change(chance.uniform(0.3, 2.5), chance.choice(SINGLE_LOSSES), chance.randrange(base.nodes))
    return replace(_layout(chance, base), seed=seed, changes=[*kept, loss], absences_s=(3.0, 14.0), loss=0.0)


def _layout(chance: random.Random, base: Scenario) -> Scenario:
    base = replace(base, acknowledges=random.Random(f"acknowledges {base.seed}").choice((0.0, 0.5, 1.0)))
    return replace(base, guests=chance.choice((1, 2, 2, 3)), has_bare_nodes=chance.random() < 0.6)


def on_one_guest(seed: int, *submits: Submit, **options: object) -> Scenario:
    """Return tasks that only a guest can run."""
    base = Scenario(seed=seed, submits=submits, nodes=2, guests=1, has_bare_nodes=True, partitions=1, returns=0.0)
    return replace(base, **options)


def short_on_a_guest() -> Scenario:
    """Return a history with every guarantee that is short enough for a fault at every step."""
    tasks = Submit(PLAIN, 0.2, 0.3, has_result=True), Submit(ONCE, 0.2, failures=1, size=100_000)
    return on_one_guest(1, *tasks, Submit(PLAIN, 0.2, guarantee="at-most-once"), absences_s=(3.0, 8.0))
