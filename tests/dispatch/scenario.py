"""What happens in one simulated run: the nodes, the tasks, and a schedule of changes and faults."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from quorate.executor import Batch, Guarantee, Handler, Lane
from quorate.executor.handlers.guarantee import CheckTerms

# Each handler stands for one case.
PLAIN, ONCE = "plain", "once"  # at-least-once and exactly-once
BLOCKED = "blocked"  # paused until the change "resume"
PURGED = "purged"  # always paused, and ended by the change "purge"
RENAMED = "renamed"  # no node has it, and the change "rename" gives its tasks to PLAIN
SPECIAL = "special"  # only the last node has it
LIMITED = "limited"  # each of its tenants may run TENANT_LIMIT tasks
POISON = "poison"  # kills its node
GARBAGE = "garbage"  # the record is not a task
TENANT_LIMIT = 2
OUTAGE_S = 2.0
FAULTS = ("crash", "cut", "pause")  # of one node
ONE_WAY_CUTS = ("mute", "deafen")
RECOVERIES = ("restore", "roll_back", "roll_back_unnoticed", "roll_back_a_quorum")
LINK_FAULTS = ("move", "break_link", "stall_link", "lose_welcome", "slow_tickets")  # between a guest and its host
GUEST_FAULTS = ("crash_guest", "pause_guest", "cut_guest", "slow_answers")
CLUSTER_FAULTS = ("crash_all", "crash_leader", "crash_broker")


class Submit(NamedTuple):
    """One task. Its first `failures` runs fail, it is stored `records` times, and it must start within `prompt_s`.

    `order` stands for its order key. Its submitter may die after the step `last_step`, "append" or "store". A run
    `fails_by` "raise", "raise late" (after its effect), "crash" or "hang". It
    ignores interruptions if it `is_stubborn`. Its check cannot tell with the probability
    `unknown`. `retry_of` has the dead tasks before it. A row of the outbox that is a `duplicate_of` another task is never
    stored. With `replaced_by`, the first run waits for those tasks, as `Task.replace` does, and leaves arguments of
    `next_size` bytes. The fields from `priority` on are the options of `NewTask`.
    """

    handler: str
    at_s: float = 0.0
    run_s: float = 0.01
    failures: int = 0
    records: int = 1
    repeat_s: float = 0.3  # the longest time between those records
    tenant: str = ""
    size: int = 10
    prompt_s: float = float("inf")
    order: int = 0
    last_step: str = "confirm"
    fails_by: str = "raise"
    has_result: bool = False
    is_stubborn: bool = False
    unknown: float = 0.0
    retry_of: tuple[int, ...] = ()
    duplicate_of: int = 0
    replaced_by: tuple[int, ...] = ()
    next_size: int = 10
    priority: str = "normal"
    kind: str = ""
    guarantee: str = ""
    delay_s: float = 0.0
    when_due: str = "run"
    expires_s: float = 0.0
    cost: int = 1
    after: tuple[int, ...] = ()
    run_if: str = "succeeded"


class Edit(NamedTuple):
    """A debounced submit. It comes just `after` a "cancel" or a "purge", if any. Its submitter may die after a step."""

    task: Submit
    debounce_key: str
    max_delay_s: float = 0.0
    dies_after: str = ""
    after: str = ""
    start_by_s: float = float("inf")


class Change(NamedTuple):
    """`action` names a method of `Changes`, `GuestChanges` or `Operator`. `node` may be the number of a guest."""

    at_s: float
    action: str
    node: int = 0


class Trap(NamedTuple):
    """An action that hits the first node to reach `point`, which is a name in `sites.SITES`."""

    point: str
    action: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """The last `non_voters` nodes own no partitions, and those in `remote` have remote workers without sessions.

    `guests` is the number of workers with sessions. If the scenario `has_bare_nodes`, only they have handlers. They
    acknowledge the share `acknowledges` of their at-least-once runs.

    The action `step_fault` hits the node that is about to take the step `fault_step`. Each of the `traps` is set when
    the previous one has sprung. With `checks_recovery`, the cluster must finally regain its normal rate (`recovery.py`).

    `handlers` has the options that differ from `declarations`. The executor returns the share `returns` of its tasks
    unstarted. `calls_max` bounds the calls of all handlers, and `called_by_s` the time of the last one.
    A scenario with thousands of tasks `has_real_thresholds`, instead of the low ones in `run.py`.
    """

    seed: int
    submits: Sequence[Submit]
    edits: Sequence[Edit] = ()
    changes: Sequence[Change] = ()
    nodes: int = 3
    non_voters: int = 0
    guests: int = 0
    has_bare_nodes: bool = False
    acknowledges: float = 0.0
    guest_absences_s: Sequence[float] = (1.0, 5.0, 9.0, 14.0)  # 9 s outlast a guest's lease, and 14 s its session
    partitions: int = 3
    slots: int = 3
    cache_bytes: int = 1 << 20
    lag_s: float = 0.01
    loss: float = 0.0
    has_checkpoints: bool = True
    own_writes: float = 0.0  # the share of the records that the partition's owner has written itself
    lost_writes: float = 0.0  # the share of those whose offset was first acknowledged for a record that Kafka lost
    fault_step: int = 0
    step_fault: str = "crash"
    traps: Sequence[Trap] = ()
    checks_recovery: bool = False
    absences_s: Sequence[float] = (1.0, 3.0, 4.5, 8.0)  # of a cut or pause; 4.5 s outlast a lease, and 8 s a session
    cancel_timeout_s: float = 0.0  # how long a caller repeats a cancellation whose answer is "unsure"
    has_duplicate_due_tasks: bool = False  # whether both an evicted owner and the new one receive a due task
    key_holders: Sequence[tuple[str, int]] = ()  # the handler and the block size of each client that reserves keys
    remote: Collection[str] = ()
    retries_dead: bool = False
    logs: float = 0.0  # the share of the tasks that emit values
    discards: float = 0.0  # if not 0, dead tasks are settled one by one in any order, and this share is discarded
    handlers: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    returns: float = 0.04
    calls_max: float = float("inf")
    called_by_s: float = float("inf")
    has_real_thresholds: bool = False

    def declarations(self) -> dict[str, Handler]:
        """Return the handlers. By default they are long, so that they compete for exactly `slots` slots."""
        names = PLAIN, ONCE, BLOCKED, PURGED, SPECIAL, LIMITED, POISON
        options: dict[str, dict[str, Any]] = {name: {"lane": Lane.CPU_LONG} for name in names}
        options[ONCE] |= {"guarantee": Guarantee.EXACTLY_ONCE, "check": CheckTerms(is_fencing=True)}
        return {name: Handler(name=name, **{**options[name], **self.handlers.get(name, {})}) for name in names}

    @property
    def has_only_poison(self) -> bool:
        """Whether nodes die only of poison tasks, so that no harmless task may be blamed."""
        faults = *FAULTS, *ONE_WAY_CUTS, *CLUSTER_FAULTS, *RECOVERIES, *GUEST_FAULTS, *LINK_FAULTS
        return not (self.fault_step or self.lost_writes or self._has(*faults))

    @property
    def is_connected(self) -> bool:
        """Whether all living nodes always hear each other."""
        absences = "cut", "pause", *ONE_WAY_CUTS
        return not (self.loss or self.step_fault in absences or self._has(*absences, "crash_leader"))

    def _has(self, *actions: str) -> bool:
        return any(each.action in actions for each in (*self.changes, *self.traps))


def draw(seed: int) -> Scenario:
    """Return a random scenario. Those with even seeds have no faults, so that no task may start twice."""
    chance, has_faults = random.Random(seed), seed % 2 == 1
    nodes = chance.randint(2, 4)
    handlers = [PLAIN, PLAIN, ONCE, *chance.sample((BLOCKED, PURGED, RENAMED, SPECIAL, LIMITED, GARBAGE), 3)]
    bursts = [0.0, *(chance.uniform(0, 2.5) for _ in range(3))]
    submits = [
        Submit(
            handler := chance.choice(handlers),
            at_s=chance.choice(bursts) + chance.choice((0, 0.2)) * chance.random(),
            run_s=chance.choice((0.001, 0.001, 0.02, 0.1, 0.3, 1.5)) * chance.random(),
            failures=chance.choice((0, 0, 0, 0, 1, 2)) * (handler != RENAMED),
            records=chance.choice((1, 1, 1, 1, 2)),
            tenant=chance.choice("ab") if handler == LIMITED else chance.choice(("", "", "c")),
            size=chance.choice((10, 10, 300)) if chance.random() < 0.97 else 100_000,
        )
        for _ in range(chance.randint(30, 90))
    ]
    changes = [Change(chance.uniform(1, 4), action) for action in ("resume", "purge", "rename")]
    actions = chance.choices(("join", "drain", "restart"), k=chance.randint(1, 3))
    actions += chance.choices(FAULTS, k=2 * has_faults)
    changes += [Change(chance.choice(bursts) + chance.random(), action, chance.randrange(nodes)) for action in actions]
    return Scenario(
        seed=seed,
        submits=submits,
        changes=changes,
        nodes=nodes,
        non_voters=chance.choice((0, 1)),
        partitions=chance.choice((1, 2, 4)),
        slots=chance.choice((1, 3, 6)),
        cache_bytes=chance.choice((0, 3000, 1 << 20)),
        lag_s=chance.choice((0.002, 0.02, 0.15)),
        loss=chance.choice((0.0, 0.0, 0.2)) * has_faults,
        has_checkpoints=chance.random() < 0.7,
        own_writes=chance.choice((0.0, 0.7, 1.0)),
        lost_writes=chance.choice((0.0, 0.0, 0.03)) * has_faults,
    )


def ordered(seed: int) -> Scenario:
    """Return a random scenario in which most tasks have one of a few order keys, and some submitters die."""
    chance, base = random.Random(seed), draw(seed)
    submits = [
        submit._replace(
            order=chance.choice((0, 1, 2, 3, 4, 5)) * (submit.handler != GARBAGE),
            run_s=min(submit.run_s, 0.3),
            last_step=chance.choices(("confirm", "store", "append"), (30, 2, 1))[0],
        )
        for submit in base.submits
    ]
    return replace(base, submits=[one if one.order else one._replace(last_step="confirm") for one in submits])


def abandoned(seed: int) -> Scenario:
    """Return long ordered tasks whose submitters die before they confirm, so that they are skipped or confirmed late."""
    steps = {0.5: "store", 2.2: "confirm", 2.3: "append", 2.4: "confirm"}
    shift_s = seed % 4 / 4  # decides whether the owner's confirmation comes before or after the second submit
    submits = [Submit(PLAIN, at_s + shift_s, run_s=3.0, order=1, last_step=step) for at_s, step in steps.items()]
    return Scenario(seed=seed, submits=submits, nodes=2, partitions=2)


def short(name: str) -> Scenario:
    """Return one of the histories that are short enough for a fault at every step."""
    tasks = [Submit(PLAIN, run_s=0.4), Submit(ONCE, run_s=0.4), Submit(PLAIN, failures=1), Submit(ONCE, records=2)]
    base = Scenario(seed=1, submits=tasks, nodes=1, partitions=1)
    match name:
        case "handover":
            return replace(base, nodes=2, partitions=2, changes=[Change(0.3, "drain")])
        case "guarantees":
            tasks = [Submit(PLAIN, failures=1), Submit(ONCE, failures=1), Submit(PLAIN, guarantee="at-most-once")]
            return replace(base, submits=tasks, nodes=2, absences_s=(3.0, 8.0))
        case "loan":
            special = [Submit(SPECIAL, failures=1), Submit(SPECIAL, 0.2, size=100_000)]
            return replace(base, submits=[*tasks, *special], nodes=2, non_voters=1, slots=1)
        case "copy":
            waiting = [Submit(BLOCKED), Submit(RENAMED), Submit(PURGED), Submit(PLAIN, run_s=1.5)]
            changes = [Change(1.2, action) for action in ("purge", "rename", "resume")]
            return replace(base, submits=[*waiting, Submit(ONCE, size=70_000)], changes=changes)
    raise ValueError(name)


def trapped(point: str, action: str, task: Submit, absence_s: float = 8.0) -> Callable[[int], Scenario]:
    """Return scenarios of one task and one fault. Another node is still running the task when an absent one returns."""
    submits, traps = [task._replace(at_s=0.5, run_s=4.0)], [Trap(point, action)]
    return lambda seed: Scenario(seed=seed, submits=submits, traps=traps, partitions=1, absences_s=[absence_s])


def silent_borrower(seed: int) -> Scenario:
    """Return a borrower that claims its task only after the owner has taken the loan back and lent it again."""
    submits, traps = [Submit(PLAIN, at_s, run_s=6.0) for at_s in (0.3, 0.8)], [Trap("before-claim", "pause")]
    return Scenario(seed=seed, submits=submits, traps=traps, non_voters=2, partitions=1, slots=1, absences_s=[4.0])


def renamed_twice(seed: int) -> Scenario:
    """Return repeated submits for a renamed handler. The second arrives while the first is being retried."""
    task = Submit(RENAMED, failures=2, records=2, repeat_s=1.5)
    handlers = {PLAIN: {"guarantee": Guarantee.EXACTLY_ONCE, "check": CheckTerms(is_fencing=True)}}
    return Scenario(seed=seed, submits=[task] * 6, changes=[Change(0.0, "rename")], handlers=handlers, nodes=1)


def retried_twice(seed: int) -> Scenario:
    """Return the second retry of a dead task. The original had its effect, and the first retry had none."""
    dead = [Submit(ONCE, failures=1, fails_by="raise late"), Submit(ONCE, failures=1)]
    return Scenario(seed=seed, submits=[*dead, Submit(ONCE, 2.0, retry_of=(2, 1))], handlers={ONCE: {"retry": None}})


def contended(seed: int) -> Scenario:
    """Return a short history without faults, in which repeated submits, retries and loans meet handovers."""
    chance = random.Random(seed)
    submits = [
        Submit(
            PLAIN,
            at_s=0.4 + 0.3 * chance.random(),
            run_s=chance.choice((0.005, 0.005, 0.3)),
            failures=chance.choice((0, 0, 1)),
            records=chance.choice((1, 3)),
        )
        for _ in range(16)
    ]
    changes = [Change(chance.uniform(0.5, 0.9), "drain", node) for node in (0, 1)]
    lag_s = chance.choice((0.1, 0.3))
    return Scenario(seed=seed, submits=submits, changes=changes, partitions=2, slots=2, lag_s=lag_s)


def lending(seed: int) -> Scenario:
    """Return repeated submits that one owner shares with two borrowers, while the replicas lag."""
    submits = [Submit(PLAIN, 1.0 + number / 30, records=2) for number in range(30) for _ in range(2)]
    return Scenario(seed=seed, submits=submits, non_voters=2, partitions=1, slots=1, lag_s=0.4)


def lending_at_handover(seed: int) -> Scenario:
    """Return a handover while loans are on their way to the ledger."""
    submits = [Submit(PLAIN, 1.0, run_s=0.3) for _ in range(24)]
    changes = [Change(1.01 + seed % 5 * 0.02, "drain", seed % 2)]
    return Scenario(
        seed=seed, submits=submits, changes=changes, nodes=10, non_voters=8, partitions=1, slots=2, lag_s=0.4
    )


def rescanned(seed: int) -> Scenario:
    """Return a crash while retries wait, behind a blocked task and more failed attempts than are suspected."""
    submits = [Submit(BLOCKED), *(Submit(PLAIN, run_s=0.001, failures=2) for _ in range(60))]
    changes = [Change(0.2, "join"), Change(0.35, "crash"), Change(1.0, "resume")]
    return Scenario(seed=seed, submits=submits, changes=changes, nodes=1, partitions=1, slots=30, has_checkpoints=False)


def fleet() -> Scenario:
    """Return fifty nodes on six partitions, with enough work for all of them."""
    submits = [Submit(PLAIN if number % 4 else ONCE, 0.5, run_s=0.5, prompt_s=3.0) for number in range(200)]
    return Scenario(seed=1, submits=submits, nodes=50, partitions=6, slots=2)


def backlog(seed: int) -> Scenario:
    """Return unrelated tasks behind backlogs that are paused, limited and without a handler, and a tiny cache."""
    submits = [Submit(handler, size=300) for _ in range(300) for handler in (BLOCKED, PURGED, RENAMED)]
    submits += [Submit(LIMITED, run_s=0.2, tenant="a") for _ in range(20)]
    submits += [Submit(PLAIN, 0.3 + number / 7, prompt_s=0.25) for number in range(10)]
    submits += [Submit(LIMITED, 1.0, tenant="b", prompt_s=0.4), Submit(SPECIAL, 1.0, prompt_s=0.4)]
    changes = [Change(2.0, action) for action in ("purge", "rename", "resume")]
    return Scenario(seed=seed, submits=submits, changes=changes, nodes=2, slots=6, cache_bytes=5000)


def tenants(seed: int) -> Scenario:
    """Return more tenants than one offer has room for, of a handler that the owner does not have."""
    submits = [Submit(SPECIAL, tenant=f"t{number}", prompt_s=5.0) for number in range(48)]
    return Scenario(seed=seed, submits=submits, nodes=2, non_voters=1, partitions=1)


def limited_beside_long(seed: int) -> Scenario:
    """Return a task that needs a part of a tenant limit, behind long tasks that compete for the only slot."""
    submits = [*(Submit(PLAIN, run_s=3.0) for _ in range(4)), Submit(LIMITED, 1.0, tenant="a", prompt_s=5.5)]
    return Scenario(seed=seed, submits=submits, nodes=1, partitions=1, slots=1)


def poison(seed: int) -> Scenario:
    """Return a task that kills its node, behind a blocked backlog that is longer than the suspects of one queue."""
    submits = [*(Submit(BLOCKED) for _ in range(60)), Submit(POISON, 0.1), Submit(PLAIN, 0.1, run_s=0.2)]
    return Scenario(seed=seed, submits=submits, changes=[Change(12.0, "resume")], nodes=1 + seed % 2, partitions=1)


def outage(seed: int) -> Scenario:
    """Return 2,000 tasks for 80 calls of a batch handler, and an unrelated task during the outage of its database.

    Without the outage, the calls take 2 s. After it, they must be done at no less than 80% of that rate.
    """
    submits = [*(Submit(PLAIN, run_s=0.05) for _ in range(2000)), Submit(ONCE, 1.0, prompt_s=0.2)]
    return Scenario(
        seed=seed,
        submits=submits,
        changes=[Change(0.0, "outage")],
        nodes=1,
        slots=2,
        handlers={PLAIN: {"batch": Batch(size=25, wait_s=0.05)}},
        returns=0.0,
        called_by_s=OUTAGE_S + 2.0 / 0.8 + 1.5,  # 1.5 s to notice the recovery and for the retries' delay
    )


def released_batches(seed: int) -> Scenario:
    """Return exactly-once tasks of a batch handler, a third of which are released after their claim, but none fails."""
    handlers = {ONCE: {"batch": Batch(size=25, wait_s=0.3)}}
    submits = [Submit(ONCE, run_s=0.05) for _ in range(500)]
    return Scenario(seed=seed, submits=submits, nodes=1, slots=2, handlers=handlers, returns=0.3, calls_max=32)


def large_batch(seed: int) -> Scenario:
    """Return a batch of large at-most-once tasks that fills slowly, an unrelated task, and a crash meanwhile."""
    handlers = {PLAIN: {"batch": Batch(size=500, wait_s=4.0), "guarantee": Guarantee.AT_MOST_ONCE}}
    submits = [*(Submit(PLAIN, size=100_000) for _ in range(20)), Submit(ONCE, 1.0, prompt_s=0.2)]
    changes = [Change(2.0, "crash")]
    return Scenario(
        seed=seed, submits=submits, changes=changes, nodes=1, handlers=handlers, returns=0.0, cache_bytes=8 << 20
    )


def large_arguments(seed: int) -> Scenario:
    """Return long tasks whose arguments could take all bytes in flight, and an unrelated task."""
    handlers = {PLAIN: {"lane": Lane.IO_LONG, "is_async": True}}
    submits = [*(Submit(PLAIN, run_s=1.5, size=100_000) for _ in range(30)), Submit(ONCE, 1.0, prompt_s=0.2)]
    return Scenario(seed=seed, submits=submits, nodes=1, handlers=handlers, returns=0.0, cache_bytes=8 << 20)
