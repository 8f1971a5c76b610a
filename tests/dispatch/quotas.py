"""Scenarios with the limits that users choose: quotas per hour and day, many tenants, and dedicated worker nodes.

The operator lifts the limits after `LIFTED_S`, so that a run need not last for a day.
"""

from __future__ import annotations

import random
from dataclasses import replace

from quorate.executor import Batch, Limit
from quorate.executor.handlers.guarantee import CheckTerms
from tests.dispatch.limit_pausing import ACME
from tests.dispatch.limits import HELD_TENANT, PURGED_TENANT
from tests.dispatch.scenario import FAULTS, ONCE, PLAIN, SPECIAL, Change, Scenario, Submit

LIFTED_S = 16.0
HOURLY = Limit("hourly", rate=1000, per="hour", weighted=True)
DAILY = Limit("daily", rate=1000, per="day", weighted=True, scope="tenant")
FEW_CALLS = Limit("few-calls", rate=12, per="hour")
ONE_CALL = Limit("one-call", rate=1, per="hour", scope="tenant")
BANK = Limit("bank", concurrency=1)
MEMORY = Limit("memory", concurrency=1000, weighted=True, scope="node")
ACTIONS = ("cancel", "cancel_expensive", "drain", "pause_tenant", "purge_tenant", "pause_limit", "step_clock")
LIFT = Change(LIFTED_S, "lift_limits")


def quotas(seed: int) -> Scenario:
    """Return cheap tasks and a few that cost nearly a whole quota, while operators act late and retries settle long."""
    chance, names = random.Random(f"quotas {seed}"), (PLAIN, ONCE, SPECIAL)
    chosen = chance.sample((HOURLY, HOURLY, DAILY, FEW_CALLS, BANK, MEMORY), 2)
    submits = [
        Submit(
            chance.choice(names),
            at_s=chance.choice((0.3, 1.0, 5.0, 8.0)) + 0.2 * chance.random(),
            run_s=chance.choice((0.005, 0.05, 0.05, 3.0)) * chance.random(),
            failures=chance.choice((0, 0, 1)),
            records=chance.choice((1, 1, 2)),
            tenant=chance.choice(("", "a", ACME, HELD_TENANT, PURGED_TENANT)),
            cost=chance.choice((1, 1, 1, 1, 1, 20, 200, 600, 990)),
            expires_s=chance.choice((0.0,) * 9 + (3.0,)),
            unknown=chance.choice((0.0,) * 7 + (0.5,)),
        )
        for _ in range(chance.choice((6, 12, 24)))
    ]
    actions = chance.choices(ACTIONS, k=4)
    actions += chance.choices((*FAULTS, "restart"), k=chance.choice((0, 0, 1)))
    handlers = {name: {"limits": list(dict.fromkeys(chance.sample(chosen, chance.randint(1, 2))))} for name in names}
    handlers[ONCE]["check"] = CheckTerms(settle_s=chance.choice((1.0, 6.0, 20.0)))
    return Scenario(
        seed=seed,
        submits=submits,
        changes=[*(Change(chance.uniform(1, 9), action, chance.randrange(3)) for action in actions), LIFT],
        handlers=handlers,
        non_voters=chance.choice((0, 1, 2)),
        slots=chance.choice((2, 6)),
        lag_s=chance.choice((0.002, 0.05)),
    )


def crowded(seed: int, tenants: int = 0) -> Scenario:
    """Return tenants that have used their quota and have another task, and new tenants. Only a non-voter may run them."""
    chance = random.Random(f"crowd {seed}")
    tenants = tenants or chance.choices((40, 200, 2000), (24, 6, 1))[0]
    handler = chance.choice((SPECIAL, SPECIAL, PLAIN)) if seed else SPECIAL
    spent_s = 1.0 + tenants / 400
    submits = [Submit(PLAIN, 0.3, run_s=0.001, tenant=f"t{number}") for number in range(tenants)]
    submits += [Submit(handler, spent_s, run_s=0.001, tenant=f"t{number}") for number in range(tenants)]
    submits += [Submit(handler, spent_s + number / 2, tenant=f"new{number}") for number in range(1, 4)]
    return Scenario(
        seed=seed,
        submits=submits,
        changes=[Change(spent_s + 4.5, "lift_limits")],
        handlers={name: {"limits": [ONE_CALL]} for name in (PLAIN, SPECIAL)},
        nodes=2,
        non_voters=1,
        partitions=chance.choice((1, 2)),
        slots=6,
        returns=0.0,
        has_real_thresholds=tenants > 40,
    )


def abandoned_reservation(action: str, **options: float) -> Scenario:
    """Return a task that waits for most of a quota until `action` takes it out, and cheap tasks that come later."""
    tenant = {"pause_tenant": HELD_TENANT, "purge_tenant": PURGED_TENANT}.get(action, "a")
    submits = [Submit(PLAIN, 0.3, cost=200), Submit(PLAIN, 1.0, cost=900, tenant=tenant, **options)]
    submits += [Submit(PLAIN, 1.5, tenant=tenant, **dict.fromkeys(options, 99.0)), *[Submit(ONCE, 2.1)] * 3]
    changes = [Change(2.0, action)] if action else []
    handlers = {name: {"limits": [HOURLY]} for name in (PLAIN, ONCE)}
    return Scenario(seed=1, submits=submits, changes=[*changes, LIFT], handlers=handlers, nodes=1, returns=0.0)


def handed_over(seed: int) -> Scenario:
    """Return a running task whose partition changes owners, and cheap tasks that fit beside it."""
    submits = [Submit(PLAIN, 0.5, run_s=12.0, cost=600), *(Submit(ONCE, 6.0) for _ in range(3))]
    changes = [Change(1.0, "drain", 0), Change(3.0, "drain", 1), LIFT]
    handlers = {name: {"limits": [HOURLY]} for name in (PLAIN, ONCE)}
    return Scenario(seed=seed, submits=submits, changes=changes, handlers=handlers, nodes=2, partitions=1, returns=0.0)


def settling(seed: int) -> Scenario:
    """Return payments that fail once and wait for `settle_s` under a limit of one call, and another handler's tasks."""
    submits = [*(Submit(ONCE, 0.3, 0.4, failures=1) for _ in range(5)), Submit(PLAIN, 4.0, prompt_s=0.5)]
    handlers = {PLAIN: {"limits": [BANK]}, ONCE: {"limits": [BANK], "check": CheckTerms(settle_s=6.0)}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=1 + seed % 2, returns=0.0, called_by_s=12.0)


def unsure(seed: int) -> Scenario:
    """Return a payment whose check cannot tell for a while, under a limit that another handler needs."""
    base = settling(seed)
    submits = [Submit(ONCE, 0.3, failures=1, unknown=1.0), Submit(PLAIN, 1.8, prompt_s=0.4)]
    handlers = {**base.handlers, ONCE: {"limits": [BANK], "check": CheckTerms(settle_s=0.0)}}
    return replace(base, submits=submits, handlers=handlers, called_by_s=float("inf"))


def purged_while_settling(seed: int) -> Scenario:
    """Return a payment that has failed, and whose tenant is purged while the retry waits for `settle_s`."""
    submits, handlers = [Submit(ONCE, 0.3, failures=1, tenant=PURGED_TENANT)], {ONCE: {"check": CheckTerms(settle_s=6)}}
    return Scenario(seed=seed, submits=submits, changes=[Change(3.0, "purge_tenant")], handlers=handlers, returns=0.0)


def expensive_on_a_worker_node(seed: int) -> Scenario:
    """Return more tenants than one offer lists, and a task that needs their whole limit. Only a non-voter runs them."""
    chance, limit = random.Random(f"expensive {seed}"), Limit("pool", concurrency=4, weighted=True)
    submits = [Submit(SPECIAL, 0.3, chance.uniform(0.05, 0.6), tenant=f"t{number % 80}") for number in range(320)]
    submits += [Submit(SPECIAL, 2.0, cost=4, tenant="big", prompt_s=12.0)]  # one turn of every tenant takes 8 s
    handlers = {SPECIAL: {"limits": [limit]}}
    return Scenario(
        seed=seed,
        submits=submits,
        handlers=handlers,
        nodes=2,
        non_voters=1,
        slots=6,
        returns=0.0,
        has_real_thresholds=True,
    )


def expensive_for_its_tenant(seed: int) -> Scenario:
    """Return a task on a non-voter that needs its tenant's whole limit, which cheap tasks on the voter keep in use."""
    limit = Limit("seats", concurrency=4, weighted=True, scope="tenant")
    submits = [Submit(PLAIN, number / 10, run_s=0.2 + number % 4 / 10, tenant="a") for number in range(80)]
    submits += [Submit(SPECIAL, 1.5, cost=4, tenant="a", prompt_s=2.5)]
    handlers = {name: {"limits": [limit]} for name in (PLAIN, SPECIAL)}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=2, non_voters=1, slots=6, returns=0.0)


def resumed(seed: int) -> Scenario:
    """Return a task that arrives while its tenant is paused."""
    submits, changes = [Submit(PLAIN, 1.0, tenant=HELD_TENANT)], [Change(0.5, "pause_tenant")]
    return Scenario(seed=seed, submits=submits, changes=changes, nodes=1, returns=0.0)


def troubled(action: str) -> Scenario:
    """Return tasks that arrive while the only node is in trouble. The last come after its next reading of memory use."""
    submits = [Submit(PLAIN, 0.3), *[Submit(PLAIN, 1.2)] * 9, *[Submit(PLAIN, 5.7)] * 3]
    return Scenario(seed=1, submits=submits, changes=[Change(0.6, action)], nodes=1)


def failing_checks(nodes: int) -> Scenario:
    """Return payments that fail once, on a node where their own workers survive but those for checks cannot start."""
    submits = [Submit(ONCE, 0.3, run_s=1.0, failures=1), Submit(ONCE, 0.3, run_s=0.5, failures=1), Submit(ONCE, 3.0)]
    handlers = {ONCE: {"has_own_workers": True, "max_running": 2}}
    changes = [Change(0.6, "break_workers")]
    return Scenario(seed=1, submits=submits, changes=changes, handlers=handlers, nodes=nodes, partitions=1, returns=0.0)


def isolated_retries() -> Scenario:
    """Return a batch of long tasks whose worker crashes, so that each retry waits in the executor for the others."""
    submits, handlers = [Submit(PLAIN, 0.3, run_s=7.0)] * 2, {PLAIN: {"batch": Batch(size=2, wait_s=0.05)}}
    changes = [Change(1.0, "crash_worker")]
    return Scenario(seed=1, submits=submits, changes=changes, handlers=handlers, nodes=1, partitions=1, returns=0.0)


def isolated_without_workers(seed: int) -> Scenario:
    """Return isolated retries on two nodes, one of which can start no worker from just before they arrive."""
    changes = [Change(1.0, "crash_worker", 0), Change(1.0, "crash_worker", 1), Change(1.001, "break_workers", seed % 2)]
    base = replace(isolated_retries(), seed=seed, nodes=2, changes=changes)
    return replace(base, submits=[Submit(PLAIN, 0.3, run_s=1.0)] * 2)


def paced(seed: int) -> Scenario:
    """Return tasks that wait for `max_rate` on a node whose workers are idle."""
    return Scenario(seed=seed, submits=[Submit(PLAIN)] * 40, handlers={PLAIN: {"max_rate": 5.0}}, nodes=1, returns=0.0)
