"""Mutants of the task lifecycle core. Each is a context manager that disables one rule, which a checker must detect."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from quorate.cluster.engine.cancels.cancel_answer import LedgerFacts, SessionLookup
from quorate.cluster.engine.cancels.cancelled_tasks import CancelledTasks, CancelReport
from quorate.cluster.engine.life.batches import Batches
from quorate.cluster.engine.life.claimed_task import ClaimedTask, State
from quorate.cluster.engine.life.node_events import NodeEvents
from quorate.cluster.engine.life.run_rules import RunRules
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.cluster.engine.tables.cancels import CancelsState
from quorate.consensus import ClaimKind
from quorate.consensus.ledger import claims as ledger_claims
from tests.claims import cancelling
from tests.claims.runners import Runners
from tests.claims.world import World

Mutant = Callable[[], AbstractContextManager[None]]


@contextmanager
def _patched(owner: Any, name: str, other: Any) -> Iterator[None]:
    before = owner.__dict__[name]
    setattr(owner, name, other)
    try:
        yield
    finally:
        setattr(owner, name, before)


def _mutant(owner: Any, name: str, other: Any) -> Mutant:
    return lambda: _patched(owner, name, other)


_retry, _mark, _finish, _run = Steps.store_retry, Steps.mark, Steps.finish, Steps.run
_judge, _mark_batch = ledger_claims.decide_claim, Batches.mark
_begin_world = World._begin


@contextmanager
def _fail_first() -> Iterator[None]:
    """Send `fail` before the retry record is stored, and then complete the offset."""
    retries: dict[tuple[int, int], Callable[[], None]] = {}

    def retry(self: Steps, task: ClaimedTask, after_s: float, error: str, **options: Any) -> None:
        if task.attempt:
            retries[id(self), task.key] = lambda: _retry(self, task, after_s, error, **options)
            self.fail(task)
        else:
            _retry(self, task, after_s, error, **options)

    def failed(self: TaskLife, task: ClaimedTask, is_own: bool) -> None:
        retries.pop((id(self._steps), task.key))()

    def stored(self: TaskLife, task: ClaimedTask, answer: None) -> None:
        self._steps.finish(task, is_final=False)

    with (
        _patched(Steps, "store_retry", retry),
        _patched(TaskLife, "_failed", failed),
        _patched(TaskLife, "_retry_stored", stored),
    ):
        yield


def _recover_from_open(entry: Any, after: int, session_open: bool) -> ClaimKind:
    return _judge(entry, after, False)


def _ask_the_check_again(entry: Any, after: int, session_open: bool) -> ClaimKind:
    kind = _judge(entry, after, session_open)
    return ClaimKind.GO if kind is ClaimKind.RESOLVED else kind


def _unchecked(self: Steps, task: ClaimedTask, wait_s: float) -> None:
    self.run(task)


@contextmanager
def _complete_before_the_mark() -> Iterator[None]:
    def mark(self: Steps, task: ClaimedTask, outcome: str) -> None:
        _mark(self, task, outcome)
        self.complete(task.record)

    def mark_batch(self: Batches, keys: Sequence[int]) -> None:
        _mark_batch(self, keys)
        for key in keys:
            self._steps.complete(self._store.records[key])

    with _patched(Steps, "mark", mark), _patched(Batches, "mark", mark_batch):
        yield


def _complete_overtaken(self: TaskLife, task: ClaimedTask, answer: Any) -> None:
    _finish(self._steps, task, is_final=True)


def _complete_unowned_fail(self: TaskLife, task: ClaimedTask, is_own: bool) -> None:
    _finish(self._steps, task, is_final=False)


def _doubles_end_with_the_first(self: Steps, task: ClaimedTask, *, is_final: bool) -> None:
    _finish(self, task, is_final=True)


def _complete_with_the_retry(self: Steps, task: ClaimedTask, after_s: float, error: str, **options: Any) -> None:
    _retry(self, task, after_s, error, **options)
    self.complete(task.record)


@contextmanager
def _lost_claims_run_on() -> Iterator[None]:
    """Disable both safeguards: the core stops no runs, and runners ignore the end of the lease."""

    def nothing(self: Any, *arguments: Any) -> None:
        pass

    with _patched(Steps, "stop", nothing), _patched(Runners, "lease_ends", nothing):
        yield


def _begin_late(self: Runners, run: Any) -> bool:
    return True


def _begin_under_any_session(self: Runners, run: Any) -> bool:
    return self.world.now < self.node.lease_until


def _ignore_lease_end(self: Runners) -> None:
    """Let runs continue after the lease has ended."""


def _same_attempt_again(
    self: Steps, task: ClaimedTask, after_s: float, error: str, *, rule: str | None, **options: Any
) -> None:
    if rule is not None or options.get("deaths"):
        _retry(self, task, after_s, error, rule=rule, **options)
    else:
        self.run(task)


def _release_what_ran(
    self: Steps, task: ClaimedTask, after_s: float, error: str, *, rule: str | None, **options: Any
) -> None:
    if rule is not None or options.get("deaths"):
        _retry(self, task, after_s, error, rule=rule, **options)
    else:
        self.release(task)


def _complete_unfinished(self: Steps, task: ClaimedTask) -> None:
    _finish(self, task, is_final=False)


def _forget_doubles(self: NodeEvents, task: ClaimedTask, assignment_id: object) -> None:
    task.duplicates = [record for record in task.duplicates if assignment_id not in (None, record.origin.assignment_id)]


def _claims_of_closed_sessions(self: NodeEvents, session: int) -> None:
    """Ignore every session after the first."""
    if not self._store.session:
        self._store.session = session


def _nobody_is_silent(state: CancelsState, number: int, open_sessions: Collection[int]) -> list[int]:
    return []


def _looked_at_once(self: CancelledTasks) -> CancelReport:
    return CancelReport(self._number, ())


def _mark_whatever_has_no_claim(known: LedgerFacts, begun: Mapping[int, int], whose: SessionLookup) -> bool:
    return known.outcome is None and (known.claim is None or not known.claim.standing())


def _begin_unwanted(self: Steps, task: ClaimedTask) -> None:
    task.is_being_cancelled = False
    _run(self, task)


def _forget_that_it_had_begun(self: CancelledTasks, key: int) -> None:
    pass


def _begin_with_former_owners(self: World) -> None:
    self.completes_for_others = True
    _begin_world(self)


def _deaths_are_not_counted(self: RunRules, task: ClaimedTask) -> None:
    self._steps.run(task)


def _claim_suspects_together(self: Steps, task: ClaimedTask) -> None:
    task.state = State.CLAIMING
    self.out.claims.append((task.key, task.record.failed_attempt))


MUTANTS: dict[str, Mutant] = {
    "fail-before-the-retry": _fail_first,
    "recovery-from-an-open-session": _mutant(ledger_claims, "decide_claim", _recover_from_open),
    "resolved-is-checked": _mutant(ledger_claims, "decide_claim", _ask_the_check_again),
    "skipped-check": _mutant(Steps, "check_after", _unchecked),
    "offset-before-the-mark": _complete_before_the_mark,
    "offset-before-the-retry": _mutant(Steps, "store_retry", _complete_with_the_retry),
    "former-owner-completes": _mutant(World, "_begin", _begin_with_former_owners),
    "overtaken-completes": _mutant(TaskLife, "_marked", _complete_overtaken),
    "unowned-fail-completes": _mutant(TaskLife, "_failed", _complete_unowned_fail),
    "retry-ends-with-the-first": _mutant(Steps, "finish", _doubles_end_with_the_first),
    "lost-claims-run-on": _lost_claims_run_on,
    "begins-after-the-lease": _mutant(Runners, "may_begin", _begin_late),
    "begins-under-the-next-session": _mutant(Runners, "may_begin", _begin_under_any_session),
    "runners-outlive-the-lease": _mutant(Runners, "lease_ends", _ignore_lease_end),
    "lost-runs-again": _mutant(Steps, "store_retry", _same_attempt_again),
    "lost-is-released": _mutant(Steps, "store_retry", _release_what_ran),
    "completed-instead-of-given-back": _mutant(Steps, "drop", _complete_unfinished),
    "revoked-doubles-are-forgotten": _mutant(NodeEvents, "_give_back_duplicates", _forget_doubles),
    "claims-of-closed-sessions": _mutant(NodeEvents, "session_opened", _claims_of_closed_sessions),
}
CANCELLATION_MUTANTS: dict[str, Mutant] = {
    "marked-before-all-have-looked": _mutant(cancelling, "unacknowledged_sessions", _nobody_is_silent),
    "looked-while-it-runs": _mutant(CancelledTasks, "report", _looked_at_once),
    "marked-though-it-had-begun": _mutant(cancelling, "can_mark_cancelled", _mark_whatever_has_no_claim),
    "unwanted-begins": _mutant(Steps, "run", _begin_unwanted),
    "interrupted-and-not-named": _mutant(CancelledTasks, "ended", _forget_that_it_had_begun),
}
POISON_MUTANTS: dict[str, Mutant] = {
    "deaths-are-not-counted": _mutant(RunRules, "_run_unless_poison", _deaths_are_not_counted),
    "suspects-run-together": _mutant(Steps, "claim", _claim_suspects_together),
    "others-run-beside-a-suspect": _mutant(TaskLife, "is_isolating", False),
}
