"""Tasks that run after others, and the hooks of dead tasks: their scenarios, invariants and mutants."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.dependencies import dead_hooks, verdict
from quorate.cluster.node.dispatch import dependents
from quorate.cluster.node.dispatch.index import Index
from quorate.cluster.values.dependencies import IF_DEAD, dependencies_of
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import KeySet, Outcome, operations
from quorate.executor.internal_api import unpack_keys
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import GARBAGE, LIMITED, ONCE, PLAIN, RENAMED, SPECIAL, Change, Scenario, Submit

if TYPE_CHECKING:
    from tests.dispatch.world import World

DEAD = (Outcome.DEAD, Outcome.ABANDONED)


class DependencyChecker:
    """Judges from the leader's ledger and the operator's actions. Its methods return what is wrong, or ""."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._retries: dict[int, int] = {}
        self._forgiven: dict[int, set[int]] = {}  # for each retry, the tasks that were dead when it was made
        self._hooks: dict[int, set[int]] = {}  # by dead key

    def _outcome(self, key: int) -> Outcome | None:
        return self._world.ledger.machine.executed.outcome(key)

    def _lineage(self, key: int) -> Iterator[int]:
        """Yield the key, and those of its retries in turn."""
        while key:
            yield key
            key = self._retries.get(key, 0)

    def retry(self, key: int, new_key: int, envelope: Envelope) -> Envelope:
        """Take the steps of `DeadTasks` for an operator's retry, and return the envelope from which it is made."""
        world = self._world
        if not any(task.after for task in world.submits.values()):
            return envelope
        self._forgiven[new_key] = {
            each for each in world.submits if self._outcome(each) in DEAD and not world.operator.is_discarded(each)
        }
        machine = world.ledger.machine
        reads = SimpleNamespace(
            executed_in=machine.executed.within, outcome=self._outcome, binding=machine.bindings.get
        )
        envelope = verdict.awaiting_retries(envelope, reads, self._retries.__contains__)
        self._retries[key] = new_key
        world.ledger.decide(operations.bind(f"{verdict.DEAD_VALUE}{key}", new_key, 1 << 50))
        return envelope

    def stored(self, key: int, queue: QueueId, envelope: Envelope) -> None:
        """Let the general invariants check a hook that a node has stored."""
        found = dependencies_of(envelope.options)
        if found is not None and found.run_if == IF_DEAD and key not in self._world.submits:
            after = unpack_keys(found.keys)
            self._hooks.setdefault(after[0], set()).add(key)
            hook = Submit(envelope.handler, self._world.now, tenant=queue.tenant, after=after, run_if=IF_DEAD)
            self._world.submits[key] = hook

    def is_held(self, task: Submit) -> bool:
        """Return whether the task's dependencies keep it from starting."""
        if task.run_if == "succeeded":
            return any(self._outcome([*self._lineage(key)][-1]) is not Outcome.DONE for key in task.after)
        return not self._is_met(task.run_if, task.after)

    def _is_met(self, run_if: str, keys: tuple[int, ...]) -> bool:
        outcomes = set(map(self._outcome, keys))
        is_met = {
            "succeeded": outcomes <= {Outcome.DONE},
            "failed": outcomes - {Outcome.DONE},
            IF_DEAD: outcomes & {*DEAD},
        }
        return None not in outcomes and bool(is_met.get(run_if, True))

    def fault_at_start(self, key: int, after: bytes) -> str:
        """`after` has the keys that the handler is given."""
        task, given = self._world.submits[key], unpack_keys(after)
        self._world.invariants.checks["dependent started"] += bool(given)
        self._world.invariants.checks["dependency replaced"] += given != task.after
        self._world.invariants.checks["hook started"] += task.run_if == IF_DEAD
        if len(given) != len(task.after) or any(
            new not in self._lineage(old) for old, new in zip(task.after, given, strict=True)
        ):
            return f"wrong dependencies: key {key} has {given} instead of {task.after}"
        if given and not self._is_met(task.run_if, given):
            return f"dependency not met: key {key} runs if {task.run_if}, after {list(map(self._outcome, given))}"
        return ""

    def outcomes_without_a_run(self, key: int) -> set[Outcome]:
        task = self._world.submits[key]
        if task.run_if != "succeeded":
            return set() if self._is_met(task.run_if, task.after) else {Outcome.CANCELLED}
        failed = {each for old in task.after for each in self._lineage(old) if self._outcome(each) is not Outcome.DONE}
        return {Outcome.DEAD} if failed - self._forgiven.get(key, set()) else set()

    def fault_at_end(self) -> str:
        world = self._world
        for key, task in world.submits.items():
            hooks = self._hooks.get(key, set())
            if len(hooks) > 1 and sum(world.invariants.starts[hook] > 0 for hook in hooks) > 1:
                return f"two hooks: key {key} has {hooks}"
            is_declared = task.handler not in (GARBAGE, RENAMED) and world.handlers[task.handler].on_dead
            if is_declared and self._outcome(key) in DEAD and not hooks:
                return f"no hook: key {key} of {task.handler} is dead"
        return ""


def with_dependencies(base: Scenario) -> Scenario:
    """Add dependencies to half of the scenarios, and hooks to a third. A task depends only on lower keys."""
    chance = random.Random(f"dependencies {base.seed}")
    share, has_hooks = chance.choice((0.0, 0.0, 0.2, 0.7)), chance.random() < 1 / 3
    submits, keys = list(base.submits), list[int]()
    for key, task in enumerate(base.submits, 1):
        is_free = task.handler != GARBAGE and not task.order and task.prompt_s == math.inf
        if keys and is_free and chance.random() < share:
            after = tuple(chance.choices(keys, k=chance.choice((1, 1, 3, 20))))
            run_if = chance.choice(("succeeded", "succeeded", "finished", "failed"))
            submits[key - 1] = task._replace(after=after, run_if=run_if)
        keys += [key] * (task.handler != GARBAGE and task.last_step != "append")
    hooks = {PLAIN: ONCE, SPECIAL: PLAIN, LIMITED: SPECIAL} if has_hooks else {}
    handlers = {name: {**base.handlers.get(name, {}), "on_dead": hook} for name, hook in hooks.items()}
    return replace(base, submits=submits, handlers={**base.handlers, **handlers})


def fan_in(seed: int) -> Scenario:
    """Return a part that fails once and is retried by the operator, and a chain that depends on it, with a handover."""
    parts = [Submit(PLAIN, run_s=0.2 * number, failures=int(number == 3)) for number in range(8)]
    chain = [Submit(SPECIAL, after=tuple(range(1, 9))), *(Submit(PLAIN, after=(key,)) for key in range(9, 12))]
    others = [Submit(ONCE, after=(1, 8), run_if="failed"), Submit(ONCE, after=(4,), run_if="failed")]
    return Scenario(
        seed=seed,
        submits=[*parts, *chain, *others],
        changes=[Change(0.8, "drain", seed % 2)],
        non_voters=1,
        cache_bytes=seed // 2 % 2 << 20,
        handlers={PLAIN: {"retry": None}, SPECIAL: {"on_dead": ONCE}},
        retries_dead=True,
    )


def dying(step: int, failures: int = 2) -> Scenario:
    """Return a task with a hook, and a crash before one step. After one of its `failures`, it may yet succeed."""
    submits, handlers = [Submit(PLAIN, failures=failures)], {PLAIN: {"retry": None, "on_dead": ONCE}}
    return Scenario(seed=1, submits=submits, handlers=handlers, nodes=1, partitions=1, fault_step=step, returns=0.0)


def chain(seed: int) -> Scenario:
    """Return a chain on busy nodes. Each link takes a few steps of the ledger, and none waits for a timer."""
    links = [Submit(PLAIN, run_s=0.001, after=(key,) * (key > 0), prompt_s=0.3 + 0.015 * key) for key in range(60)]
    return Scenario(seed=seed, submits=[*links, *[Submit(ONCE, run_s=2.0)] * 3], lag_s=0.004, returns=0.0)


_judge, _open = dependents.judge, Index.open
_numbers = count()


def _ignoring_failures(found: Any, **reads: Any) -> Any:
    return _judge(found._replace(run_if="finished") if found.run_if == "succeeded" else found, **reads)


def _any_is_enough(found: Any, **reads: Any) -> Any:
    result = _judge(found, **reads)
    is_partial = isinstance(result, verdict.Wait) and len(result.unfinished) < len(unpack_keys(found.keys))
    return verdict.Start() if is_partial else result


def _open_without_gates(self: Index, opened: Any, now: float) -> None:
    _open(self, opened, now)
    for subqueue in list(self.partitions[opened.partition.assignment].subqueues.values()):
        if subqueue.gate is not None:
            taken = self.take_waiting(subqueue, subqueue.open)
            subqueue.gate.closed.clear()
            self.give_back(subqueue.origin, taken)


class _UniqueValue:
    def __format__(self, _: str) -> str:
        return f"{next(_numbers)}:"


NOT_MET = "dependency not met"
DEPENDENCY_MUTANTS = {
    "one-dependency-is-enough": Mutant((dependents, "judge", _any_is_enough), NOT_MET, fan_in),
    "a-failed-dependency-is-ignored": Mutant((dependents, "judge", _ignoring_failures), NOT_MET, fan_in),
    "a-checkpoint-opens-the-gate": Mutant((Index, "open", _open_without_gates), NOT_MET, fan_in),
    "a-dependent-is-not-woken": Mutant((KeySet, "add", lambda *_: None), "idle wait", fan_in),
    "a-chain-waits-for-ticks": Mutant((dependents.Dependents, "has_news", lambda _: False), "started late", chain),
    "a-retry-does-not-wait": Mutant((verdict, "awaiting_retries", lambda task, *_: task), "wrong outcome", fan_in),
    "a-hook-is-not-bound": Mutant((dead_hooks, "HOOK_VALUE", _UniqueValue()), "two hooks", dying),
    "a-hook-does-not-wait": Mutant((dependents, "judge", lambda *_, **__: verdict.Start()), NOT_MET, dying),
}
