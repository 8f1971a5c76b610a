"""Tasks that run after others, and the hooks of dead tasks: their scenarios and mutants."""

from __future__ import annotations

import math
import random
from dataclasses import replace
from itertools import count
from typing import Any
from unittest.mock import patch

from quorate.cluster.node.dependencies import dead_hooks, links, losses, verdict
from quorate.cluster.node.dispatch import dependents
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.recovery import ledger_rebuild
from quorate.consensus import KeySet
from quorate.executor import Retry
from quorate.executor.internal_api import unpack_keys
from tests.dispatch.mutant import Mutant
from tests.dispatch.restores import DOWN_S, Searcher
from tests.dispatch.scenario import FAULTS, GARBAGE, LIMITED, ONCE, PLAIN, RENAMED, SPECIAL, Change, Scenario, Submit

RUN_IFS = ("succeeded", "succeeded", "finished", "failed")
LARGE_BYTES = 880_000
MANY_KEYS = 40_000  # in no order, which takes 80 kB


def with_dependencies(base: Scenario) -> Scenario:
    """Add dependencies to half of the scenarios, and hooks to a third. A task depends only on lower keys."""
    chance = random.Random(f"dependencies {base.seed}")
    share, has_hooks = chance.choice((0.0, 0.0, 0.2, 0.7)), chance.random() < 1 / 3
    submits, keys = list(base.submits), list[int]()
    for key, task in enumerate(base.submits, 1):
        is_free = task.handler != GARBAGE and not task.order and task.prompt_s == math.inf
        if keys and is_free and chance.random() < share:
            after = tuple(chance.choices(keys, k=chance.choice((1, 1, 3, 20))))
            run_if = chance.choice(RUN_IFS)
            submits[key - 1] = task._replace(after=after, run_if=run_if)
        keys += [key] * (task.handler != GARBAGE and task.last_step != "append")
    hooks = {PLAIN: ONCE, SPECIAL: PLAIN, LIMITED: SPECIAL} if has_hooks else {}
    handlers = {name: {**base.handlers.get(name, {}), "on_dead": hook} for name, hook in hooks.items()}
    return replace(
        base, submits=_with_duplicates(base, submits) if share else submits, handlers={**base.handlers, **handlers}
    )


def _with_duplicates(base: Scenario, submits: list[Submit], share: float = 0.1) -> list[Submit]:
    """Turn some tasks into duplicates from the outbox, and let some others replace themselves."""
    chance, keys, changed = random.Random(f"duplicates {base.seed}"), list[int](), list[Submit]()
    for key, task in enumerate(submits, 1):
        is_free = keys and task.handler in (PLAIN, ONCE) and not task.order and task.prompt_s == math.inf
        if is_free and (luck := chance.random()) < share:
            changed.append(Submit(PLAIN, task.at_s, duplicate_of=chance.choice(keys)))
        elif is_free and luck < 2 * share and "batch" not in base.handlers.get(task.handler, ()):
            changed.append(task._replace(replaced_by=tuple(chance.choices(keys, k=chance.choice((1, 3))))))
        else:
            changed.append(task)
        keys += [key] * (task.handler not in (GARBAGE, RENAMED) and task.last_step != "append")
    return changed


def jobs(seed: int, *, is_restored: bool | None = None) -> Scenario:
    """Return jobs with failing parts and records of real sizes, which an operator repairs, cancels or restores.

    Tasks are submitted in the order of their keys. The last ones have keys from before a restore, and come after it.
    """
    chance, submits = random.Random(f"jobs {seed}"), list[Submit]()
    is_restored = chance.random() < 0.5 if is_restored is None else is_restored
    fault_s, tasks = chance.uniform(0.7, 4.0), chance.choice((8, 24))
    for key in range(1, tasks + 1):
        after = chance.choices(range(1, key), k=chance.choice((1, 2, 5))) if key > 3 and chance.random() < 0.7 else ()
        submits.append(
            Submit(
                chance.choice((PLAIN, PLAIN, ONCE)),
                at_s=key / 100 + (fault_s + DOWN_S) * (key > tasks - 3),
                run_s=chance.choice((0.001, 0.05, 0.05, 3.0)),
                failures=chance.choice((0, 0, 0, 1, 2)),
                has_result=chance.random() < 0.3,
                size=LARGE_BYTES if chance.random() < 0.03 else 10,
                after=tuple(after),
                run_if=chance.choice(RUN_IFS) if after else "succeeded",
            )
        )
    if chance.random() < 0.15:  # each is within its limit, but they do not fit into one record
        many = tuple(chance.choices((1, 3), k=MANY_KEYS))
        submits[4] = Submit(
            PLAIN, submits[4].at_s, replaced_by=many, next_size=chance.choice((10, LARGE_BYTES + 19_000))
        )
    actions = chance.choices(("drain", "restart", "join", *FAULTS), k=chance.choice((0, 0, 1, 2)))
    changes = [Change(chance.uniform(0, fault_s), action, chance.randrange(2)) for action in actions]
    changes.append(Change(fault_s if is_restored else fault_s / 4, "restore" if is_restored else "cancel_job"))
    retry = chance.choice((None, None, Retry(max_attempts=2)))
    base = Scenario(
        seed=seed,
        submits=(),
        changes=changes,
        nodes=chance.choice((2, 3)),
        partitions=chance.choice((1, 3)),
        cache_bytes=chance.choice((0, 8 << 20)),
        lag_s=chance.choice((0.002, 0.02, 0.15)),
        handlers={PLAIN: {"retry": retry, "on_dead": chance.choice((ONCE, ""))}, ONCE: {"retry": retry}},
        key_holders=[(PLAIN, 4)] * is_restored,
        retries_dead=True,
        discards=chance.choice((0.001, 0.3)),
    )
    return replace(base, submits=_with_duplicates(base, submits))


def restored(seed: int) -> Scenario:
    return jobs(seed, is_restored=True)


def repaired(seed: int) -> Scenario:
    return jobs(seed, is_restored=False)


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


def _any_binding(key: int, ledger: Any) -> int:
    return binding.key if (binding := ledger.binding(links.link_value(key))) else 0


def _links_only_if_succeeded(found: Any, **reads: Any) -> Any:
    result = _judge(found, **reads)
    if isinstance(result, verdict.Replace) and found.run_if != "succeeded":
        with patch.object(verdict, "replacements", lambda *_: ()):
            return _judge(found._replace(retryable=b""), **reads)
    return result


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
    "links-need-run-if-succeeded": Mutant(
        (dependents, "judge", _links_only_if_succeeded), "link not followed", repaired
    ),
    "an-unconfirmed-link-counts": Mutant((links, "linked_key", _any_binding), "never drained", repaired),
    "a-discard-is-not-noticed": Mutant((losses.LossSearch, "_discarded", lambda *_: {}), "never drained", repaired),
    "a-lost-outcome-is-awaited": Mutant((losses.LossSearch, "_vanished", lambda *_: {}), "never drained", restored),
    "a-queued-task-counts-as-lost": Mutant((Searcher, "live_keys", lambda _: ()), "wrong outcome", restored),
    "links-are-not-rebuilt": Mutant((ledger_rebuild, "links_in", lambda _: ()), "wrong outcome", restored),
    "a-hook-is-not-bound": Mutant((dead_hooks, "HOOK_VALUE", _UniqueValue()), "two hooks", dying),
    "a-hook-does-not-wait": Mutant((dependents, "judge", lambda *_, **__: verdict.Start()), NOT_MET, dying),
}
