"""Scenarios and mutants for the short cuts between tasks: early successors, reused units, unhurried turns and refunds."""

from __future__ import annotations

from typing import Any

from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.lifecycle.run_rules import RunRules
from quorate.cluster.node.permits import account
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.executor import Capacity, Lane, Limit
from tests.dispatch.mutant import Mutant
from tests.dispatch.quotas import BANK, HOURLY, LIFT
from tests.dispatch.scenario import PLAIN, SPECIAL, Change, Scenario, Submit, Trap

_take, _ended, _correct = Ordering.take, RunRules.ended_without_claim, TaskPermits.correct


def chain(seed: int, tasks: int = 30) -> Scenario:
    """Return short tasks with one order key, whose marks and claims may overtake each other."""
    submits = [Submit(PLAIN, 0.5 + number / 1000, order=1) for number in range(tasks)]
    return Scenario(seed=seed, submits=submits, nodes=1, partitions=1, lag_s=0.1, returns=0.0)


def chain_on_a_drained_owner(seed: int) -> Scenario:
    """Return an order whose owner is drained while it runs the first task, and a node that can borrow the second."""
    submits, changes = (
        [Submit(PLAIN, 3.0 + number / 50, run_s=2.0, order=1) for number in range(2)],
        [Change(4.5, "drain")],
    )
    return Scenario(seed=seed, submits=submits, changes=changes, nodes=2, non_voters=1, lag_s=0.5, returns=0.0)


def limited_backlog(seed: int, *others: Submit, nodes: int = 1, limit: Limit = BANK) -> Scenario:
    """Return four seconds of short tasks under a concurrency limit."""
    submits = [*[Submit(PLAIN, 0.5, run_s=0.02)] * 200 * limit.size, *others]
    handlers = {name: {"limits": [limit]} for name in (PLAIN, SPECIAL)}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=nodes, partitions=1, returns=0.0)


def sharing_one_unit(seed: int) -> Scenario:
    """Return a task that only another node can run, and that needs the unit which a backlog keeps reusing."""
    return limited_backlog(seed, *[Submit(SPECIAL, 1.0, run_s=0.02, prompt_s=1.5)] * 3, nodes=2)


def waiting_beside_its_own_run(seed: int) -> Scenario:
    """Return a node that holds one unit for long and needs two more, while the other node's backlog uses those."""
    limit = Limit("three", concurrency=3, weighted=True)
    submits = [Submit(SPECIAL, 0.2, run_s=6.0), Submit(SPECIAL, 1.0, cost=2, prompt_s=1.5)]
    submits += [Submit(PLAIN, 0.5, run_s=0.02 + number % 5 / 200) for number in range(300)]
    handlers = {PLAIN: {"limits": [limit]}, SPECIAL: {"limits": [limit]}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=2, non_voters=1, returns=0.0)


def cut_off_under_a_limit(seed: int) -> Scenario:
    """Return a long task without a claim that has the only unit of a limit, and whose node is cut off."""
    submits, traps = [Submit(PLAIN, 0.5, run_s=12.0), Submit(PLAIN, 2.0)], [Trap("begun", "cut")]
    handlers = {PLAIN: {"limits": [BANK]}}
    return Scenario(
        seed=seed, submits=submits, handlers=handlers, traps=traps, partitions=1, absences_s=[15.0], returns=0.0
    )


def briefly_without_a_lease(seed: int) -> Scenario:
    """Return the same on a single node, which stops the run shortly before its lease ends and then renews it."""
    submits, traps = [Submit(PLAIN, 0.5, run_s=6.0)], [Trap("begun", "cut")]
    handlers = {PLAIN: {"limits": [BANK]}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, traps=traps, nodes=1, absences_s=[3.5], returns=0.0)


def short_backlog(seed: int, run_s: float = 0.02) -> Scenario:
    """Return three seconds of tasks that finish one at a time, on two slots. They must keep those 90% busy."""
    submits = [Submit(PLAIN, 0.5, run_s=run_s * (0.85 + number % 7 / 20)) for number in range(round(6 / run_s))]
    handlers = {PLAIN: {"lane": Lane.IO_SHORT, "max_running": 2}}
    return Scenario(seed=seed, submits=submits, handlers=handlers, nodes=1, slots=2, returns=0.0, called_by_s=3.85)


def overestimated(seed: int) -> Scenario:
    """Return tasks of which the third gets half of its cost back after it was spent. Only the fourth fits then."""
    submits = [Submit(PLAIN, 0.3), Submit(PLAIN, 0.3), Submit(PLAIN, 0.3, run_s=4.0, cost=900)]
    submits += [Submit(PLAIN, 1.0, cost=400), Submit(PLAIN, 2.0, cost=400)]
    return Scenario(seed=seed, submits=submits, handlers={PLAIN: {"limits": [HOURLY]}}, changes=[LIFT], nodes=1)


def _lend_early_successors(self: Ordering, *arguments: Any, is_lending: bool = False, **options: Any) -> Any:
    return _take(self, *arguments, **options)


def _forget_the_stop(self: RunRules, task: Any, ended: Any) -> None:
    task.is_stopped = False
    _ended(self, task, ended)


OUT_OF_ORDER, EXCEEDED, LATE = "out of order", "limit exceeded", "started late"
HAND_ON_MUTANTS = {
    "a-successor-starts-before-the-mark": Mutant(
        (TasksInFlight, "_delay_successors", lambda _, runs, returned: runs), OUT_OF_ORDER, chain
    ),
    "an-early-successor-is-lent": Mutant(
        (Ordering, "take", _lend_early_successors), OUT_OF_ORDER, chain_on_a_drained_owner
    ),
    "a-limited-run-has-no-lease": Mutant(
        (TaskPermits, "needs_lease", lambda *_: False), EXCEEDED, cut_off_under_a_limit
    ),
    "a-stopped-run-counts-as-cancelled": Mutant(
        (RunRules, "ended_without_claim", _forget_the_stop), "wrong outcome", briefly_without_a_lease
    ),
    "a-time-slice-never-ends": Mutant((account, "TIME_SLICE_S", 60.0), LATE, sharing_one_unit),
    "free-units-count-as-spare": Mutant(
        [(Account, "reusable", Account.grantable), (Account, "reuse", lambda self, take: self._reused.append(take))],
        EXCEEDED,
        sharing_one_unit,
    ),
    "a-place-is-never-listed": Mutant((account, "LISTED_AFTER_MS", 60_000), LATE, waiting_beside_its_own_run),
    "a-success-waits-while-workers-are-idle": Mutant(
        (Capacity, "is_stocked", lambda *_: True), "too slow", lambda seed: short_backlog(seed, 0.005)
    ),
    "a-refund-is-lost": Mutant((TaskPermits, "correct", lambda *_, **__: None), "idle wait", overestimated),
    "a-refund-returns-everything": Mutant(
        (TaskPermits, "correct", lambda self, key, _, **options: _correct(self, key, 0, **options)),
        EXCEEDED,
        overestimated,
    ),
}
