"""Deliberate faults in the lifecycle of a task: claims, leases, checks, cancellations and the search for poison tasks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from quorate.cluster.node.cancels.cancel_answer import LedgerFacts, SessionLookup
from quorate.cluster.node.cancels.cancel_reporter import CancelReporter
from quorate.cluster.node.cancels.cancelled_tasks import CancelledTasks, CancelReport
from quorate.cluster.node.cancels.recent_runs import RecentRuns
from quorate.cluster.node.flow.node_state import LiveNodeState
from quorate.cluster.node.lifecycle import life_driver, run_rules, suspects
from quorate.cluster.node.lifecycle.live_task import LiveTask, State
from quorate.cluster.node.lifecycle.node_events import NodeEvents
from quorate.cluster.node.lifecycle.steps import Steps
from quorate.cluster.node.lifecycle.suspects import Evidence, Interruption
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.retries.retry_record import Suspicion
from quorate.consensus import Claim, ClaimKind
from quorate.consensus.ledger import claims as ledger_claims
from quorate.executor import Task
from tests.dispatch import operator
from tests.dispatch.changes import Changes
from tests.dispatch.mutant import Mutant, Replacement
from tests.dispatch.options import (
    cancelling,
    cancelling_at_takeover,
    cancelling_while_cut,
    harsh,
    outlasting,
    poisoned,
    retrying,
)
from tests.dispatch.scenario import ONCE, PLAIN, Scenario, Submit, contended, retried_twice, silent_borrower, trapped
from tests.dispatch.workers import Worker

_retry, _mark, _finish, _run = Steps.store_retry, Steps.mark, Steps.finish, Steps.run
_judge, _interruption = ledger_claims.decide_claim, Evidence.interruption


def _nothing(*_: Any, **__: Any) -> None:
    return None


def _fail_first() -> list[Replacement]:
    """Send `fail` before the retry record is stored, and then complete the offset."""
    retries: dict[tuple[int, int], Callable[[], None]] = {}

    def retry(self: Steps, task: LiveTask, after_s: float, error: str, **options: Any) -> None:
        retries[id(self), task.key] = lambda: _retry(self, task, after_s, error, **options)
        self.fail(task)

    def failed(self: TaskLife, task: LiveTask, is_own: bool) -> None:
        retries.pop((id(self._steps), task.key), lambda: self._steps.claim_again(task))()

    def stored(self: TaskLife, task: LiveTask, answer: None) -> None:
        self._steps.finish(task, is_final=False)

    return [(Steps, "store_retry", retry), (TaskLife, "_failed", failed), (TaskLife, "_retry_stored", stored)]


def _dying_after_the_effect(seed: int) -> Scenario:
    base, task = retrying(seed), Submit(ONCE, run_s=0.1, failures=1, fails_by="raise late")
    return replace(base, submits=[task] * 6, handlers={ONCE: {**base.handlers[ONCE], "retry": None}})


def _checks_only(choose: Callable[[LiveTask], Sequence[int]]) -> Replacement:
    def check(self: Steps, task: LiveTask) -> None:
        task.unchecked, task.unknown_why = (*choose(task), task.key), None
        self.check_next_key(task)

    return Steps, "check", check


def _ask_the_check_again(entry: Any, after: int, session_open: bool) -> ClaimKind:
    kind = _judge(entry, after, session_open)
    return ClaimKind.GO if kind is ClaimKind.RESOLVED else kind


def _unchecked(self: Steps, task: LiveTask, wait_s: float) -> None:
    self.run(task)


def _complete_before_the_mark(self: Steps, task: LiveTask, outcome: str) -> None:
    _mark(self, task, outcome)
    self.out.completed.append(task.record)


def _doubles_end_with_the_first(self: Steps, task: LiveTask, *, is_final: bool) -> None:
    _finish(self, task, is_final=True)


def _after_a_lost_run(step: Callable[[Steps, LiveTask], None]) -> Replacement:
    def retry(self: Steps, task: LiveTask, after_s: float, error: str, *, rule: str | None, **options: Any) -> None:
        if rule is not None or options.get("suspicion"):
            _retry(self, task, after_s, error, rule=rule, **options)
        else:
            step(self, task)

    return Steps, "store_retry", retry


def _complete_before_the_retry(self: Steps, task: LiveTask, after_s: float, error: str, **options: Any) -> None:
    _retry(self, task, after_s, error, **options)
    self.out.completed.append(task.record)


def _completes_on_any_answer(step: str, *, is_final: bool) -> Replacement:
    return TaskLife, step, lambda self, task, answer: self._steps.finish(task, is_final=is_final)


def _start_under_any_session(self: Worker, task: Task) -> bool:
    return self._is_leased(task._replace(lease=task.lease and self._workers.supervisor.lease))


def _run_though_cancelled(self: Steps, task: LiveTask) -> None:
    task.is_being_cancelled = False
    _run(self, task)


def _complete_unfinished(self: Steps, task: LiveTask) -> None:
    _finish(self, task, is_final=False)


def _forget_doubles(self: NodeEvents, task: LiveTask, assignment_id: object) -> None:
    task.duplicates = tuple(each for each in task.duplicates if assignment_id not in (None, each.origin.assignment_id))


def _claims_of_closed_sessions(self: NodeEvents, session: int) -> None:
    """Ignore every session after the first."""
    if not self._store.session:
        self._store.session = session


def _mark_whatever_has_no_claim(known: LedgerFacts, begun: Mapping[int, int], whose: SessionLookup) -> bool:
    return known.outcome is None and (known.claim is None or not known.claim.standing())


def _guess_a_death(self: Evidence, claim: Claim, suspicion: Suspicion) -> Interruption:
    found = _interruption(self, claim, suspicion)
    return found if suspicion.deaths else found._replace(deaths=found.deaths + 1)


def _overlook_clearances(self: Evidence, claim: Claim, suspicion: Suspicion) -> Interruption:
    return _interruption(self, claim, suspicion)._replace(was_cleared=False)


def _claim_suspects_together(self: Steps, task: LiveTask) -> None:
    task.state = State.CLAIMING
    self.out.claims.append((task.key, task.record.failed_attempt))


_RUNS_ON = Worker, "watch_lease", _nothing
_CLAIMED = Submit(PLAIN, order=1)  # an order key makes an at-least-once task need a claim
EARLY = "completed too early"
LIFECYCLE_MUTANTS = {
    "recovery-from-an-open-session": Mutant(
        (ledger_claims, "decide_claim", lambda entry, after, _: _judge(entry, after, False)),
        "two claimed runs",
        silent_borrower,
    ),
    "only-the-newest-dead-key": Mutant(
        _checks_only(lambda task: task.record.retry_of[:1]), "exactly-once effect repeated", retried_twice
    ),
    "offset-before-the-retry": Mutant((Steps, "store_retry", _complete_before_the_retry), EARLY, harsh),
    "overtaken-completes": Mutant(
        _completes_on_any_answer("_marked", is_final=True), EARLY, trapped("after-result", "pause", _CLAIMED)
    ),
    "unowned-fail-completes": Mutant(
        _completes_on_any_answer("_failed", is_final=False),
        EARLY,
        trapped("before-retry", "pause", Submit(ONCE, failures=1)),
    ),
    "begins-after-the-lease": Mutant(
        (Worker, "may_start", lambda *_: True), "two claimed runs", trapped("before-run", "pause", Submit(ONCE))
    ),
    "begins-under-the-next-session": Mutant(
        (Worker, "may_start", _start_under_any_session),
        "two claimed runs",
        trapped("before-run", "pause", Submit(ONCE)),
    ),
    "lost-is-released": Mutant(
        _after_a_lost_run(Steps.release), "exactly-once effect repeated", trapped("begun", "cut", Submit(ONCE), 3.5)
    ),
    "unwanted-begins": Mutant((Steps, "run", _run_though_cancelled), "cancelled task offered", cancelling),
    "fail-before-the-retry": Mutant(_fail_first(), "committed too early", retrying),
    "resolved-is-checked": Mutant((ledger_claims, "decide_claim", _ask_the_check_again), "never drained", harsh),
    "skipped-check": Mutant((Steps, "check_after", _unchecked), "exactly-once effect repeated", harsh),
    "recovery-forgets-the-dead-keys": Mutant(
        _checks_only(lambda task: () if task.may_have_run else task.record.retry_of),
        "exactly-once effect repeated",
        _dying_after_the_effect,
    ),
    "dead-letters-lose-their-order": Mutant((life_driver, "ORDERED_PARTITION", None), "out of order", retrying),
    "offset-before-the-mark": Mutant((Steps, "mark", _complete_before_the_mark), EARLY, harsh),
    "retry-ends-with-the-first": Mutant((Steps, "finish", _doubles_end_with_the_first), EARLY, harsh),
    "lost-claims-run-on": Mutant([(Steps, "stop", _nothing), _RUNS_ON], "two claimed runs", outlasting),
    "runners-outlive-the-lease": Mutant(_RUNS_ON, "two claimed runs", outlasting),
    "a-remote-worker-outlives-its-claim": Mutant(
        (Changes, "outwaits_its_lease", lambda *_: False), "two claimed runs", outlasting
    ),
    "lost-runs-again": Mutant(_after_a_lost_run(Steps.run), "attempt started twice", outlasting),
    "completed-instead-of-given-back": Mutant((Steps, "drop", _complete_unfinished), EARLY, harsh),
    "revoked-doubles-are-forgotten": Mutant(
        (NodeEvents, "_give_back_duplicates", _forget_doubles), "never settled", contended
    ),
    "claims-of-closed-sessions": Mutant(
        (NodeEvents, "session_opened", _claims_of_closed_sessions), "inconsistent tasks", outlasting
    ),
    "marked-before-all-have-looked": Mutant(
        (operator, "unacknowledged_sessions", lambda *_: []), "cancelled task runs", cancelling
    ),
    "looked-while-it-runs": Mutant(
        (CancelledTasks, "report", lambda self: CancelReport(self._number, ())), "cancelled task runs", cancelling
    ),
    "marked-though-it-had-begun": Mutant(
        (operator, "can_mark_cancelled", _mark_whatever_has_no_claim), "cancelled task runs", cancelling
    ),
    "interrupted-and-not-named": Mutant((CancelReporter, "ended", _nothing), "start not reported", cancelling),
    "a-finished-run-is-not-named": Mutant(
        (RecentRuns, "add", _nothing), "success not reported", cancelling_at_takeover
    ),
    "a-duplicate-is-marked-before-all-have-looked": Mutant(
        (LiveNodeState, "unacknowledged_cancels", lambda *_: set()), "success overridden", cancelling_while_cut
    ),
    "a-claim-to-mark-is-a-run": Mutant(
        (operator, "is_about_to_mark", lambda *_: False), "reported as running", cancelling_while_cut
    ),
    "deaths-are-not-counted": Mutant((run_rules, "judge", _nothing), "deaths not counted", poisoned),
    "suspects-run-together": Mutant((Steps, "claim", _claim_suspects_together), "wrong outcome", poisoned),
    "a-death-is-guessed": Mutant((Evidence, "interruption", _guess_a_death), "death guessed", poisoned),
    "suspects-are-never-cleared": Mutant((Steps, "clear", _nothing), "never cleared", poisoned),
    "cleared-suspects-are-blamed": Mutant((Evidence, "interruption", _overlook_clearances), "wrong outcome", poisoned),
    "probation-never-grows": Mutant((suspects, "PROBATION_GROWTH", 1), "deaths not counted", poisoned),
}
