"""The generator that combines features: each seed switches on a random subset of options, actions and faults.

`test_seeds.py` fails if a handler option or a task option is in none of the tables below.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Any

from quorate.executor import Batch, CheckWhen, Guarantee, Lane, Retry
from quorate.executor.handlers.guarantee import CheckTerms
from tests.dispatch.debouncing_scenarios import with_edits
from tests.dispatch.dependencies import jobs, with_dependencies
from tests.dispatch.guest_scenarios import restless, with_guests, with_one_loss
from tests.dispatch.key_holders import holding
from tests.dispatch.limits import HELD_TENANT, LIMITS, PURGED_TENANT, sharing
from tests.dispatch.quotas import crowded, quotas
from tests.dispatch.scenario import (
    CLUSTER_FAULTS,
    FAULTS,
    GARBAGE,
    LIMITED,
    ONCE,
    ONE_WAY_CUTS,
    PLAIN,
    POISON,
    RENAMED,
    SPECIAL,
    Change,
    Scenario,
    Submit,
    Trap,
    draw,
)
from tests.dispatch.sites import SITES

Draw = Callable[[random.Random], Any]
GUEST_SHARE = 0.25
LOG_SHARES = (0.0, 0.0, 0.3, 1.0)
SUBMITS_MAX = 150  # in a scenario with guests


def _one_of(*values: Any) -> Draw:
    return lambda chance: chance.choice(values)


HANDLER_OPTIONS: dict[str, Draw] = {
    "lane": _one_of(None, *Lane),
    "guarantee": _one_of(Guarantee.AT_MOST_ONCE, Guarantee.EXACTLY_ONCE),
    "timeout_s": _one_of(2.0),
    "is_async": _one_of(True),
    "isolate": _one_of(True),
    "threads": _one_of(True),
    "max_running": _one_of(1, 3),
    "max_rate": _one_of(20.0, 200.0),
    "recycle_after": _one_of(1, 10),
    "retry": _one_of(None, Retry(max_attempts=2), Retry(on={"TaskDied": Retry(max_attempts=9)})),
    "check": _one_of(
        CheckTerms(settle_s=0.2), CheckTerms(settle_s=5.0), CheckTerms(when=CheckWhen.ALWAYS, is_fencing=True)
    ),
    "finishes_when_cancelled": _one_of(True),
    "batch": lambda chance: Batch(size=chance.choice((4, 16)), wait_s=chance.choice((0.0, 0.05, 0.5))),
    "has_own_workers": _one_of(True),
    "limits": lambda chance: chance.sample(LIMITS, chance.randint(1, 2)),
}
TASK_OPTIONS: dict[str, Draw] = {
    "priority": _one_of("high", "low"),
    "kind": _one_of("x", "y"),
    "guarantee": _one_of("at-most-once"),
    "delay_s": _one_of(0.3, 1.0),
    "when_due": _one_of("requeue"),
    "expires_s": _one_of(0.1, 2.0),
    "order": _one_of(1, 2, 3),
    "has_result": _one_of(True),
    "fails_by": _one_of("crash", "hang", "raise late"),
    "is_stubborn": _one_of(True),
    "unknown": _one_of(0.4, 1.0),
    "cost": _one_of(3, 9),
    "tenant": _one_of(HELD_TENANT, PURGED_TENANT),
}
ACTIONS = ("cancel", "kill", "limit", "crash_worker", "outage", "raise_limit", "pause_tenant", "purge_tenant")
ACTIONS += ("step_clock", "pause_limit", "break_workers", "fill_memory")
# The options that `Submit` has under another name, or that another function varies.
ALSO_DRAWN = {"order_key": "order", "at_ms": "delay_s", "unique": "records"}
ALSO_DRAWN |= dict.fromkeys(("debounce_key", "max_delay_s"), "Scenario.edits")
ALSO_DRAWN |= dict.fromkeys(("after", "run_if", "on_dead"), "with_dependencies")
NOT_SIMULATED = {
    **dict.fromkeys(("name", "version", "module", "returns_none"), "it only describes the handler"),
    "parameters": "tests/integration/dispatch covers nodes whose versions of a handler differ",
    "source": "`Scenario.remote` makes workers remote, and tests/contracts covers the other kinds",
    **dict.fromkeys(("tags", "hidden"), "only searches and lists read it"),
    "unique_for_s": "it acts before a task is stored",
    "alias": "dispatch does not read it, and `quorate chaos` submits and finds aliases",
}


def combined(seed: int) -> Scenario:
    """Return `scenario.draw(seed)` with further options, actions and faults."""
    chance, base = random.Random(f"combined {seed}"), draw(seed)
    handlers = {name: _handler_options(chance, name) for name in (PLAIN, ONCE, SPECIAL, LIMITED)}
    chosen = [name for name in TASK_OPTIONS if chance.random() < 0.4]
    submits = [_with_options(chance, submit, chosen, handlers) for submit in base.submits[: chance.choice((15, 60))]]
    actions = [action for action in ACTIONS for _ in range(chance.choice((0, 0, 1, 3)))]
    changes = [Change(chance.uniform(0, 3), action, chance.randrange(base.nodes)) for action in actions]
    return replace(
        base,
        submits=submits,
        changes=[*base.changes, *changes],
        handlers=handlers,
        remote=[f"n{number}" for number in range(base.nodes) if chance.random() < 0.25],
        retries_dead=chance.random() < 0.5,
    )


def harsh(seed: int) -> Scenario:
    """Return a few long tasks with further options, under faults that overlap and outlast leases."""
    chance, base = random.Random(f"harsh {seed}"), combined(seed)
    submits = [
        Submit(
            handler := chance.choice((PLAIN, ONCE)),
            at_s=chance.uniform(0, 3),
            run_s=chance.choice((0.01, 1.0, 8.0)) * chance.random(),
            failures=chance.choice((0, 0, 1, 2)),
            records=chance.choice((1, 1, 2)),
            guarantee=chance.choice(("", "at-most-once")) * (handler == PLAIN),
        )
        for _ in range(chance.choice((1, 3, 6)))
    ]
    handlers = {name: _handler_options(chance, name, without=("guarantee", "timeout_s")) for name in (PLAIN, ONCE)}
    chosen = [name for name in TASK_OPTIONS if chance.random() < 0.4]
    actions = chance.choices((*FAULTS, *FAULTS, *CLUSTER_FAULTS, *ACTIONS, "drain", "restart"), k=chance.randint(1, 6))
    return replace(
        base,
        submits=[_with_options(chance, one, chosen, handlers)._replace(run_s=one.run_s) for one in submits],
        changes=[Change(chance.uniform(0, 7), action, chance.randrange(2)) for action in actions],
        handlers=handlers,
        nodes=2,
        non_voters=0,
        lag_s=chance.choice((0.02, 0.5)),
        loss=chance.choice((0.0, 0.2)),
    )


def ambushed(seed: int) -> Scenario:
    """Return a harsh scenario whose faults hit between two steps of a task."""
    chance, base = random.Random(f"ambushed {seed}"), harsh(seed)
    actions = *FAULTS, *FAULTS, "pause", *CLUSTER_FAULTS, "crash_worker", "kill", "drain", "restart"
    traps = [Trap(chance.choice(list(SITES)), chance.choice(actions)) for _ in range(3)]
    return replace(base, traps=traps, changes=base.changes[:1])


def recovering(seed: int) -> Scenario:
    """Return a harsh scenario, after which the cluster must regain its normal rate."""
    return replace(harsh(seed), checks_recovery=True)


def bystander(seed: int) -> Scenario:
    """Return a handler with random options and a backlog that is in trouble, beside short tasks that must not wait."""
    chance = random.Random(f"bystander {seed}")
    handlers = {PLAIN: _handler_options(chance, PLAIN, without=("timeout_s",)), ONCE: {"lane": Lane.CPU_SHORT}}
    chosen = [name for name in TASK_OPTIONS if chance.random() < 0.4 and name not in ("priority", "delay_s")]
    task = Submit(PLAIN, 0.5, run_s=0.1, size=chance.choice((10, 100_000)))
    backlog = [task._replace(failures=chance.choice((0, 0, 0, 2))) for _ in range(24)]
    return Scenario(
        seed=seed,
        submits=[
            *(_with_options(chance, each, chosen, handlers) for each in backlog),
            *(Submit(ONCE, 0.4 * number, prompt_s=0.6) for number in range(1, 7)),
        ],
        changes=[Change(chance.uniform(0, 1.5), action) for action in ("outage", "limit") if chance.random() < 0.5],
        handlers=handlers,
        nodes=chance.choice((1, 2)),
        slots=chance.choice((1, 3)),
        returns=0.0,
    )


def outlasting(seed: int) -> Scenario:
    """Return claimed tasks that are running or queued while their nodes are away for longer than their sessions."""
    chance = random.Random(f"outlasting {seed}")
    submits = [
        Submit(
            chance.choice((ONCE, ONCE, PLAIN)),
            at_s=chance.uniform(0.3, 0.6),
            run_s=chance.choice((0.01, 0.5, 5.0, 14.0)) * chance.uniform(0.5, 1.0),
            failures=chance.choice((0, 0, 1)),
            records=chance.choice((1, 2)),
            guarantee=chance.choice(("", "at-most-once")),
        )
        for _ in range(chance.choice((2, 4)))
    ]
    faults = [Change(chance.uniform(0.6, 2.0), chance.choice(FAULTS), chance.randrange(2))]
    faults += [Change(chance.uniform(6, 10), chance.choice(FAULTS), chance.randrange(2)) for _ in range(seed % 3)]
    return Scenario(
        seed=seed,
        submits=[one._replace(guarantee="") if one.handler == ONCE else one for one in submits],
        changes=faults,
        nodes=2,
        partitions=1,
        slots=chance.choice((1, 4)),
        lag_s=chance.choice((0.02, 0.5)),
        absences_s=(8.0, 12.0),
        remote=chance.choice(((), ("n0", "n1"))),
        handlers={name: {"lane": chance.choice((Lane.CPU_LONG, Lane.CPU_SHORT))} for name in (PLAIN, ONCE)},
    )


def retrying(seed: int) -> Scenario:
    """Return a harsh scenario whose tasks fail repeatedly, often after their effect, and are retried when dead."""
    chance, base = random.Random(f"retrying {seed}"), harsh(seed)
    submits = [
        Submit(
            chance.choice((ONCE, ONCE, PLAIN)),
            run_s=0.1,
            failures=chance.choice((1, 2, 3)),
            fails_by=chance.choice(("raise", "raise late")),
            order=chance.choice((0, 1)),
        )
        for _ in range(6)
    ]
    retry = chance.choice((None, None, Retry(max_attempts=2)))
    handlers = {
        PLAIN: {"retry": retry},
        ONCE: {"retry": retry, "check": CheckTerms(settle_s=chance.choice((0.1, 1.0)))},
    }
    return replace(base, submits=submits, handlers=handlers, retries_dead=True)


def cancelling(seed: int) -> Scenario:
    """Return a harsh scenario with many cancellations, of tasks that mostly run without a claim."""
    chance, base = random.Random(f"cancelling {seed}"), harsh(seed)
    plain = [Submit(PLAIN, chance.uniform(0, 2), run_s=3 * chance.random(), is_stubborn=True) for _ in range(3)]
    plain += [Submit(PLAIN, chance.uniform(0, 2), run_s=3 * chance.random()) for _ in range(3)]
    changes = [Change(chance.uniform(0, 3), chance.choice(("cancel", "kill"))) for _ in range(3)]
    handlers = {**base.handlers, PLAIN: {}}
    submits = [*plain, *(one for one in base.submits if one.handler == ONCE)]
    return replace(base, submits=submits, changes=[*base.changes[: seed % 3], *changes], handlers=handlers)


def cancelling_while_cut(seed: int) -> Scenario:
    """Return delayed tasks that are cancelled while a node is away, and become due as it leaves or returns."""
    chance = random.Random(f"cancelling while cut {seed}")
    absence_s = chance.choice((1.0, 3.0, 4.0, 8.0))
    submits = [
        Submit(
            chance.choice((PLAIN, PLAIN, PLAIN, ONCE)),
            run_s=chance.choice((0.001, 0.001, 0.1, 1.0)),
            failures=chance.choice((0, 0, 0, 1)),
            records=chance.choice((1, 2)),
            has_result=chance.random() < 0.3,
            delay_s=1.0 + chance.choice((chance.uniform(0.1, 1.0), absence_s + chance.uniform(-0.3, 0.1))),
        )
        for _ in range(10)
    ]
    fault = Change(1.0, chance.choice((*ONE_WAY_CUTS, *ONE_WAY_CUTS, *FAULTS)), chance.randrange(3))
    return Scenario(
        seed=seed,
        submits=submits,
        changes=[fault, Change(chance.uniform(0.9, 1.5), "cancel_delayed"), Change(chance.uniform(1, 3), "cancel")],
        lag_s=chance.choice((0.02, 0.3)),
        absences_s=[absence_s],
        cancel_timeout_s=30.0,
        has_duplicate_due_tasks=True,
    )


def cancelling_at_takeover(seed: int) -> Scenario:
    """Return tasks that succeed on a node that is cut off, and are cancelled while the next owner claims them."""
    chance = random.Random(f"cancelling at takeover {seed}")
    submits = [Submit(PLAIN, 0.9, run_s=0.3) for _ in range(3)]
    changes = [Change(1.0, chance.choice(("cut", "mute"))), Change(chance.uniform(1.25, 1.6), "cancel")]
    return replace(cancelling_while_cut(seed), submits=submits, changes=changes, lag_s=0.3, absences_s=[3.0])


def poisoned(seed: int) -> Scenario:
    """Return a task that kills its node whenever it runs, at once or after a while, beside harmless ones."""
    chance = random.Random(f"poisoned {seed}")
    harmless_s = chance.choice((0.3, 0.3, 12.0))
    submits = [Submit(chance.choice((PLAIN, ONCE)), chance.random(), run_s=harmless_s) for _ in range(5)]
    submits.insert(chance.randrange(6), Submit(POISON, chance.random(), run_s=chance.choice((0.01, 0.2, 3.0))))
    return Scenario(seed=seed, submits=submits, nodes=chance.choice((1, 2)), partitions=1, slots=6, returns=0.0)


def any_scenario(seed: int) -> Scenario:
    """Return the scenario that the simulation plays for a seed."""
    base = on_guests(seed) if random.Random(f"layout {seed}").random() < GUEST_SHARE else on_nodes(seed)
    return base if _is_timed(base) else replace(base, logs=random.Random(f"logs {seed}").choice(LOG_SHARES))


def _is_timed(base: Scenario) -> bool:
    return base.checks_recovery or any(each.prompt_s < math.inf for each in base.submits)


def on_guests(seed: int) -> Scenario:
    """Return a scenario with guests. Those that time a layout of nodes give way to many moves, or to one loss."""
    base = on_nodes(seed)
    if _is_timed(base) or base.key_holders or len(base.submits) > SUBMITS_MAX or base.has_real_thresholds:
        if random.Random(f"moves {seed}").random() < 0.5:
            return restless((harsh, retrying, cancelling, outlasting)[seed % 4](seed))
        return with_one_loss(combined(seed - seed % 2) if seed % 3 else outlasting(seed), seed)
    return with_guests(base)


def on_nodes(seed: int) -> Scenario:
    shapes = combined, harsh, retrying, outlasting, combined, cancelling, ambushed, poisoned
    shapes += recovering, ambushed, bystander, sharing, quotas, crowded
    shape = shapes[seed % len(shapes)]
    if shape in (combined, ambushed) and seed // len(shapes) % 3 == 2:
        return jobs(seed)
    if shape is bystander and seed // len(shapes) % 2:
        return holding(seed)
    if shape is cancelling and seed // len(shapes) % 2:
        return cancelling_while_cut(seed) if seed % 3 else cancelling_at_takeover(seed)
    return (
        shape(seed)
        if shape in (poisoned, recovering, bystander, crowded)
        else with_dependencies(with_edits(shape(seed)))
    )


def _handler_options(chance: random.Random, handler: str, without: Collection[str] = ()) -> dict[str, Any]:
    options = {
        name: pick(chance) for name, pick in HANDLER_OPTIONS.items() if chance.random() < 0.3 and name not in without
    }
    if options.keys() & {"batch", "isolate"}:
        options.pop("threads", None)
    if "has_own_workers" in options:
        options.setdefault("max_running", 2)
    if handler == ONCE:
        options.pop("guarantee", None)
    elif options.get("guarantee") is Guarantee.EXACTLY_ONCE:
        options.setdefault("check", CheckTerms())
    elif options.get("guarantee") is Guarantee.AT_MOST_ONCE:
        options.pop("check", None)
    return options


def _with_options(chance: random.Random, submit: Submit, names: list[str], handlers: dict[str, Any]) -> Submit:
    if submit.handler in (GARBAGE, RENAMED):
        return submit
    options = {name: TASK_OPTIONS[name](chance) for name in names if chance.random() < 0.4}
    if submit.handler == ONCE or "guarantee" in handlers.get(submit.handler, ()):
        options.pop("guarantee", None)
    if "order" in options:  # a node refuses an order key together with a delay
        options.pop("delay_s", None)
    return submit._replace(run_s=min(submit.run_s, 0.3), **options)
