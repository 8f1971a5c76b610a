"""The mutants of a guest's move between hosts and of its death, each with the scenario in which it shows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from quorate.cluster.node.dispatch.feed import WorkerFeed
from quorate.cluster.node.flow import worker_flow
from quorate.cluster.node.flow.adoption import plan_adoption
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.lifecycle.steps import Steps
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.node.workers import connected_worker, hosted_workers
from quorate.cluster.worker import session, worker
from quorate.cluster.worker.held_runs import HeldRuns
from quorate.cluster.worker.session import WorkerSession
from quorate.consensus.ledger.claims import Claims
from tests.dispatch.guest_scenarios import on_one_guest
from tests.dispatch.mutant import Mutant
from tests.dispatch.quotas import BANK
from tests.dispatch.scenario import ONCE, PLAIN, POISON, Change, Scenario, Submit, Trap

_apply, _take_reports, _renew = WorkersTable.apply, HeldRuns.take_reports, WorkerSession._renew
_adopted, _acknowledge = HeldRuns.adopted, Steps.acknowledge


def _moving_at(point: str, action: str, run_s: float = 1.0, lag_s: float = 0.01) -> Callable[[int], Scenario]:
    return lambda seed: on_one_guest(seed, Submit(ONCE, 2.0, run_s), traps=[Trap(point, action)], lag_s=lag_s)


def _moving_before_the_mark(seed: int) -> Scenario:
    """Return an at-most-once task whose host dies when it has the outcome, and has not recorded it."""
    task = Submit(PLAIN, 0.5, guarantee="at-most-once")
    return on_one_guest(seed, task, traps=[Trap("after-result", "crash")])


def _moving_under_a_limit(seed: int) -> Scenario:
    tasks = Submit(PLAIN, 0.5, run_s=4.0), Submit(PLAIN, 1.0)
    return on_one_guest(seed, *tasks, changes=[Change(1.5, "move")], handlers={PLAIN: {"limits": [BANK]}})


def _outliving_its_session_under_a_limit(seed: int) -> Scenario:
    tasks = Submit(PLAIN, 0.5, run_s=15.0), Submit(PLAIN, 1.0, run_s=1.0)
    faults = {"changes": [Change(1.5, "pause_guest")], "guest_absences_s": [14.0]}
    return on_one_guest(seed, *tasks, handlers={PLAIN: {"limits": [BANK]}}, **faults)


def _sending_its_tickets_slowly(seed: int) -> Scenario:
    faults = {"changes": [Change(1.5, "slow_tickets")], "guest_absences_s": [14.0]}
    return on_one_guest(seed, Submit(ONCE, 0.5, run_s=20.0), **faults)


def _reading_its_lease_late(seed: int) -> Scenario:
    """Return guests of which one is paused with a renewal on its way, and is cut off as soon as it has read that."""
    paused_s = 2.0 + seed % 10 / 10
    changes = [Change(paused_s, "pause_guest"), *(Change(paused_s + at_s, "cut_guest") for at_s in (6.001, 12.0))]
    tasks = [Submit(PLAIN, 0.5, run_s=20.0, is_stubborn=True, order=order) for order in (1, 2)]
    return on_one_guest(seed, *tasks, guests=2, partitions=2, changes=changes, guest_absences_s=[6.0])


def _losing_the_host(seed: int) -> Scenario:
    return on_one_guest(seed, Submit(ONCE, 0.5, run_s=12.0), traps=[Trap("begun", "pause")], absences_s=[14.0])


def _losing_the_host_later(seed: int) -> Scenario:
    """Return a guest whose host is suspended under a long run."""
    changes = [Change(2.0, "pause", seed % 2)]
    return on_one_guest(seed, Submit(PLAIN, 0.5, run_s=12.0), changes=changes, absences_s=[14.0], guests=2)


def _moving_without_a_claim(seed: int) -> Scenario:
    return on_one_guest(seed, Submit(PLAIN, 2.0, run_s=3.0), traps=[Trap("begun", "move")])


def _cut_off_for_a_while(seed: int) -> Scenario:
    task = Submit(PLAIN, 0.5, run_s=20.0, guarantee="at-most-once")
    return on_one_guest(seed, task, changes=[Change(3.0, "cut_guest")], guest_absences_s=[9.0])


def _dying(seed: int) -> Scenario:
    """Return a guest that dies under a task, and more tasks when it has been silent for a while."""
    tasks = Submit(PLAIN, 0.5, run_s=1.0), *(Submit(PLAIN, 5.0 + n / 2, run_s=4.0, prompt_s=1.0) for n in range(4))
    return on_one_guest(seed, *tasks, nodes=1, slots=6, traps=[Trap("begun", "crash_guest")])


def _acknowledged(*changes: Change, traps: Sequence[Trap] = ()) -> Callable[[int], Scenario]:
    task = Submit(PLAIN, 0.5, run_s=20.0)
    return lambda seed: on_one_guest(seed, task, acknowledges=1.0, changes=changes, traps=traps, guest_absences_s=[9.0])


def _poisoned(seed: int) -> Scenario:
    return on_one_guest(seed, Submit(POISON, 0.5))


def _one_task_each(seed: int) -> Scenario:
    """Return a task for each of three guests on one host, which have one slot each."""
    tasks = [Submit(PLAIN, 0.5, run_s=5.0, prompt_s=0.4)] * 3
    return on_one_guest(seed, *tasks, nodes=1, guests=3, slots=1)


def _ignore_the_epoch(self: WorkersTable, command: list[Any], context: Any) -> Any:
    return context.apply(command[-1]) if command[1] == "as" else _apply(self, command, context)


def _release_nothing(*arguments: Any) -> Any:
    return plan_adoption(*arguments)._replace(to_release=[])


def _forget_when_reported(self: HeldRuns) -> Any:
    keys, reports = list(self._unreported), _take_reports(self)
    self.settled(keys)
    return reports


def _adopt_without_acknowledgments(self: HeldRuns, keys: Sequence[int]) -> list[int]:
    orphans, self._acknowledged = _adopted(self, keys), []
    return orphans


def _acknowledge_only_a_claim(self: Steps, task: Any, _: None) -> None:
    if task.attempt:
        _acknowledge(self, task, None)


def _acknowledge_only_in_the_ledger(self: Steps, task: Any, _: None) -> None:
    self.claim_run(task)
    self.out.acknowledgments.append((task.key, task.attempt or 1))


REPEATED = "acknowledged run repeated"
RESTARTED = "restarted on a healthy guest"
GUEST_MUTANTS = {
    "the-old-host-is-not-fenced": Mutant(
        (WorkersTable, "apply", _ignore_the_epoch), "idle wait", _moving_at("before-claim", "move", lag_s=0.5)
    ),
    "unreported-claims-are-not-released": Mutant(
        (hosted_workers, "plan_adoption", _release_nothing), "idle wait", _moving_at("before-run", "move")
    ),
    "a-held-run-is-released": Mutant(
        (hosted_workers, "plan_adoption", lambda _, *rest: plan_adoption({}, *rest)),
        RESTARTED,
        _moving_at("begun", "move"),
    ),
    "an-outcome-is-forgotten-before-it-is-settled": Mutant(
        (HeldRuns, "take_reports", _forget_when_reported), RESTARTED, _moving_before_the_mark
    ),
    "a-long-run-is-never-claimed": Mutant((worker_flow, "CLAIM_AFTER_S", 99.0), RESTARTED, _losing_the_host_later),
    "the-next-host-does-not-claim": Mutant(
        (hosted_workers, "missing_claims", lambda *_: []), RESTARTED, _moving_without_a_claim
    ),
    "an-acknowledgment-is-no-claim": Mutant(
        (Steps, "acknowledge", _acknowledge_only_a_claim), REPEATED, _acknowledged(Change(12.0, "crash_guest"))
    ),
    "a-lease-stops-every-run": Mutant(
        (Steps, "_needs_lease", lambda *_: True), "stopped without need", _cut_off_for_a_while
    ),
    "permits-are-not-taken-over": Mutant(
        (TaskPermits, "adopt", lambda *_: None), "limit exceeded", _moving_under_a_limit
    ),
    "an-adopted-task-runs-again-without-a-permit": Mutant(
        (TaskPermits, "defer", lambda *_: None), "limit exceeded", _outliving_its_session_under_a_limit
    ),
    "no-renewal-before-the-welcome": Mutant(
        (hosted_workers.HostedWorkers, "renew_attaching", lambda *_: None), RESTARTED, _sending_its_tickets_slowly
    ),
    "a-lease-counts-from-its-answer": Mutant(
        (WorkerSession, "_renew", lambda self, _: _renew(self, session.time.monotonic())),
        "two claimed runs",
        _reading_its_lease_late,
    ),
    "a-guest-stays-with-a-silent-host": Mutant((worker, "PATIENCE", 1.0), RESTARTED, _losing_the_host),
    "a-silent-guest-gets-tasks": Mutant((connected_worker, "SILENT_BEATS", 99), "started late", _dying),
    "a-dead-guest-keeps-its-records": Mutant(
        (WorkerFeed, "close", lambda *_: None),
        "idle wait",
        lambda seed: replace(_dying(seed), has_real_thresholds=True),
    ),
    "a-host-clears-the-task-that-killed-its-guest": Mutant(
        (TasksInFlight, "worker_heard", lambda *_: None), "deaths not counted", _poisoned
    ),
    "only-one-guest-is-tried": Mutant((WorkerFeed, "left_for_others", lambda *_: []), "started late", _one_task_each),
    "the-ledger-ignores-acknowledgments": Mutant(
        (Claims, "_acknowledge", lambda *_: None), REPEATED, _acknowledged(Change(3.0, "crash_guest"))
    ),
    "the-next-host-gets-no-acknowledgments": Mutant(
        (HeldRuns, "adopted", _adopt_without_acknowledgments),
        REPEATED,
        _acknowledged(Change(12.0, "crash_guest"), traps=[Trap("begun", "move")]),
    ),
    "an-interrupted-acknowledged-run-is-retried": Mutant(
        (Steps, "acknowledge", _acknowledge_only_in_the_ledger), REPEATED, _acknowledged(Change(3.0, "cut_guest"))
    ),
}
