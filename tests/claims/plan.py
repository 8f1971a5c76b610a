"""Plans for the task lifecycle simulation. A plan sets the tasks, delays and faults of one run, drawn from its seed."""

from __future__ import annotations

import enum
import random
from collections.abc import Mapping
from dataclasses import dataclass, replace

from quorate.cluster.engine.life.claimed_task import Terms
from quorate.executor import Guarantee

FAULTS_S = 60.0
GUARANTEES = tuple(Guarantee)


class FaultKind(enum.Enum):
    KILL = "kill"
    PAUSE = "pause"  # SIGSTOP; its runners continue until the lease ends
    CUT = "cut"  # cut off from the network
    MOVE = "move"  # one of its partitions is given to another node
    STOP = "stop"  # SIGTERM


FAULT_KINDS = tuple(FaultKind)
FAULT_MIXES = (  # (weight of each fault kind, maximum durations of pauses and cuts)
    ((30, 22, 18, 25, 5), (1.0, 5.0, 15.0, 40.0)),
    ((5, 60, 15, 15, 5), (15.0, 40.0, 40.0)),
    ((5, 15, 10, 70, 0), (1.0, 40.0)),
    ((60, 5, 5, 30, 0), (1.0, 5.0)),
    ((40, 45, 5, 10, 0), (20.0,)),
)
FATES = ((90, 5, 3, 2), (60, 22, 10, 8), (20, 50, 15, 15))  # weights of a run's outcomes: done, failed, died, lost


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of one run.

    - `blind`: keys whose check always answers unknown.
    - `unsure`: the probability that any other check answers unknown.
    - `window`: the number of records that are claimed after a partition takeover.
    - `slow_s`, `queue_s`, `long_s`: the maximum event delay, queueing time and run time.
    - `sudden`: the probability of a fault just before a step.
    - `at_step`: the step number and kind of the run's only fault.
    - `cancels`: (time, key, is forced) of each cancellation.
    - `poison`: keys whose runs kill their node.
    """

    seed: int
    terms: Mapping[int, Terms]
    blind: frozenset[int]
    unsure: float
    window: int
    partitions: int
    slow_s: float
    queue_s: float
    long_s: float
    fates: tuple[int, ...]
    fault_every_s: float
    sudden: float
    fault_weights: tuple[int, ...]
    lasts_s: tuple[float, ...]
    submits_s: float = 0.6 * FAULTS_S
    at_step: tuple[int, FaultKind] | None = None
    cancels: tuple[tuple[float, int, bool], ...] = ()
    poison: frozenset[int] = frozenset()


def draw_plan(seed: int) -> Plan:
    rng = random.Random(f"plan {seed}")
    keys = range(1, 1 + rng.choice((1, 1, 2, 3, 6)))
    fault_weights, lasts_s = rng.choice(FAULT_MIXES)
    return Plan(
        seed=seed,
        terms={key: draw_terms(rng, rng.choice(GUARANTEES)) for key in keys},
        blind=frozenset(key for key in keys if rng.random() < 0.1),
        unsure=rng.choice((0.0, 0.1, 0.4)),
        window=rng.choice((0, 2, 500)),
        partitions=rng.choice((1, 1, 2, 3)),
        slow_s=rng.choice((0.05, 0.05, 0.5, 3.0)),
        queue_s=rng.choice((0.05, 0.05, 15.0)),
        long_s=rng.choice((0.1, 2.0, 25.0)),
        fates=rng.choice(FATES),
        fault_every_s=rng.choice((2.0, 6.0, 20.0)),
        sudden=rng.choice((0.0, 0.02, 0.06)),
        fault_weights=fault_weights,
        lasts_s=lasts_s,
    )


def harsh_plan(seed: int) -> Plan:
    """Draw a plan with long runs, slow messages and pauses longer than a lease, which are rare in other plans."""
    rng = random.Random(f"harsh {seed}")
    fault_weights, lasts_s = rng.choice((FAULT_MIXES[1], FAULT_MIXES[4]))
    return replace(
        draw_plan(seed),
        blind=frozenset(),
        unsure=0.0,
        partitions=1,
        slow_s=rng.choice((0.5, 3.0)),
        queue_s=rng.choice((0.05, 15.0)),
        long_s=25.0,
        fates=FATES[0],
        fault_every_s=rng.choice((6.0, 20.0)),
        sudden=rng.choice((0.02, 0.06)),
        fault_weights=fault_weights,
        lasts_s=lasts_s,
    )


def cancelling_plan(seed: int) -> Plan:
    """Draw a plan that cancels most keys, some repeatedly, and favors long unclaimed runs.

    The window is large, so records that a previous owner may have started are claimed, as on real nodes. Otherwise two
    unclaimed runs of a key could be unaware of each other.
    """
    rng = random.Random(f"cancelling {seed}")
    if seed % 4 == 3:
        return interrupting_plan(seed)
    plan = rng.choice((draw_plan, harsh_plan))(seed)
    cancels = [
        (rng.uniform(0, FAULTS_S), key, rng.random() < 0.4)
        for key in plan.terms
        for _ in range(rng.choice((0, 1, 1, 1, 3)))
    ]
    plain = draw_terms(rng, Guarantee.AT_LEAST_ONCE)
    return replace(
        plan,
        cancels=tuple(sorted(cancels)),
        terms={key: plain if rng.random() < 0.4 else terms for key, terms in plan.terms.items()},
        window=500,
        long_s=rng.choice((plan.long_s, 25.0)),
    )


def interrupting_plan(seed: int) -> Plan:
    """Tasks are cancelled while they run without a claim, which is rare in the other plans."""
    rng = random.Random(f"interrupting {seed}")
    keys = range(1, 7)
    return replace(
        draw_plan(seed),
        terms=dict.fromkeys(keys, Terms(guarantee=Guarantee.AT_LEAST_ONCE)),
        cancels=tuple(sorted((rng.uniform(2, 10), key, rng.random() < 0.4) for key in keys)),
        window=500,
        slow_s=0.05,
        queue_s=0.05,
        long_s=25.0,
        fault_every_s=20.0,
        sudden=0.0,
        submits_s=4.0,
    )


def poison_plan(seed: int) -> Plan:
    """One or two tasks kill their node each time they run. Nothing else goes wrong."""
    rng = random.Random(f"poison {seed}")
    keys = range(1, 9)
    return replace(
        single_fault(seed, Guarantee.AT_LEAST_ONCE, 0, FaultKind.KILL),  # no step has the number 0
        terms={key: draw_terms(rng, rng.choice((Guarantee.AT_LEAST_ONCE, *GUARANTEES))) for key in keys},
        poison=frozenset(rng.sample(keys, rng.choice((1, 2)))),
        window=500,
        partitions=rng.choice((1, 2)),
        fates=(1, 0, 0, 0),
        submits_s=rng.choice((0.0, 2.0, 40.0)),
    )


def draw_terms(rng: random.Random, guarantee: Guarantee) -> Terms:
    return Terms(guarantee=guarantee, is_always_checked=rng.random() < 0.2, settle_s=rng.choice((0.0, 0.0, 2.0)))


def single_fault(seed: int, guarantee: Guarantee, step: int, fault_kind: FaultKind) -> Plan:
    """Return a plan with one key and one fault, which hits the node that is about to take this step."""
    rng = random.Random(f"single {seed}")
    return Plan(
        seed=seed,
        terms={1: draw_terms(rng, guarantee)},
        blind=frozenset(),
        unsure=0.0,
        window=500 if seed % 2 else 0,
        partitions=1,
        slow_s=0.05,
        queue_s=0.05,
        long_s=2.0,
        fates=FATES[seed % len(FATES)],
        fault_every_s=1e9,
        sudden=0.0,
        fault_weights=FAULT_MIXES[0][0],
        lasts_s=(40.0,),
        submits_s=0.0,
        at_step=(step, fault_kind),
    )
