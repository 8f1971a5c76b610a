"""Decides whether a claimed task may start, and what follows from the end of its run.

This includes the recovery of a task whose node died between the effect and the mark. Under a claim of the current
session, a task starts immediately, after a check, or not at all. A run is reported as ended only once it has stopped,
so the next attempt may start as soon as the ledger grants it.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. A *check* is a handler's function that reports whether an earlier attempt took effect. A task is *unwanted*
while it is being cancelled, and a *suspect* if it may have killed its node (`isolation.py`).
"""

from __future__ import annotations

from typing import assert_never

from quorate.cluster.engine.life.claimed_task import SUSPECT_DEATHS, ClaimedTask, RunEnd, State
from quorate.cluster.engine.life.events import CheckAnswered
from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.cluster.engine.life.timers import CHECK_FOR_S, check_again_s
from quorate.consensus import Outcome
from quorate.executor import Answer, Guarantee

ABANDONED = "abandoned: "  # starts the reason in a dead record; a rebuilt ledger reads the outcome from it
LOST = "its outcome is unknown"
SUSPECTED = "its node died repeatedly while it was in flight, so it is suspected of causing the deaths"


class RunRules:
    """Chooses the next step for a task of the state machine in `task_life.py`. `steps` carries it out."""

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def begin(self, task: ClaimedTask) -> None:
        """Run, check or abandon a task whose claim has just been granted."""
        terms, steps, may_have_run = task.record.terms, self._steps, task.may_have_run
        is_from_lost_ledger = task.key < self._store.lost_below
        match terms.guarantee:
            case _ if task.is_resolved:  # an operator has confirmed that no earlier attempt took effect
                steps.run(task)
            case Guarantee.AT_MOST_ONCE if may_have_run:
                self._abandon(task, f"attempt {task.attempt} was not started, because an earlier attempt may have run")
            case Guarantee.EXACTLY_ONCE if may_have_run or is_from_lost_ledger or task.record.retry_of:
                steps.check_after(task, terms.settle_s)
            case Guarantee.EXACTLY_ONCE if terms.is_always_checked:
                steps.check_after(task, 0.0)
            case _:
                self._run_unless_poison(task)

    def checked(self, task: ClaimedTask, event: CheckAnswered) -> None:
        """Act on the check's answer to whether an earlier attempt took effect."""
        store, steps = self._store, self._steps
        match event.answer:
            case Answer.DONE:
                steps.mark(task, Outcome.DONE)
            case _ if task.session != store.session:
                steps.claim_again(task)
            case _ if store.is_leaving(task):
                steps.release(task)
            case Answer.NOT_DONE if not store.is_leased:
                steps.release(task)
            case Answer.NOT_DONE:
                self._run_unless_poison(task)
            case Answer.UNKNOWN if store.now - task.checking_since >= CHECK_FOR_S:
                steps.doubt(task, event.why or "the check could not determine whether the task took effect")
            case Answer.UNKNOWN:
                store.wait(task, State.SETTLING, store.now + check_again_s(task.unknown_answers))
                task.unknown_answers += 1
            case _:
                assert_never(event.answer)

    def succeeded(self, task: ClaimedTask, result: bytes | None) -> None:
        """Store the result, if any, or mark the task. If its claim is still unanswered, keep the result until then."""
        if task.is_claiming:
            task.pending = result or b""
        elif result is None:
            self._steps.mark(task, Outcome.DONE)
        else:
            self._steps.store_result(task, result)

    def ended(self, task: ClaimedTask, ended: RunEnd) -> None:
        """Handle a run that did not succeed."""
        steps, terms = self._steps, task.record.terms
        if task.is_claiming:
            task.pending = ended
        elif not task.attempt:  # it ran without a claim
            self._ended_without_claim(task, ended)
        elif ended.ending in (Ending.RETURNED, Ending.MISSING):  # it never started
            steps.release(task)
        elif task.session != self._store.session:
            # The claim was lost with its session. If this process recovers it, that does not count as a node death.
            task.is_recovered = task.is_resolved = False
            (steps.drop if self._store.is_stopping else steps.claim)(task)
        elif ended.ending is Ending.EXPIRED:
            self._expire(task, ended.error)
        elif task.is_unwanted:
            self._ended_unwanted(task, ended)
        elif task.is_stopped or ended.ending is Ending.LOST:
            if terms.guarantee is Guarantee.AT_MOST_ONCE:
                self._abandon(task, f"attempt {task.attempt}: {ended.error or LOST}")
            else:
                steps.store_retry(task, 0.0, ended.error or LOST, rule=None)
        elif ended.ending is Ending.CANCELLED:
            steps.mark(task, Outcome.CANCELLED)
        elif ended.retry_after_s is None or terms.guarantee is Guarantee.AT_MOST_ONCE:
            steps.store_dead(task, ended.why or ended.error, error=ended.error, classes=ended.classes)
        else:
            steps.store_retry(
                task, ended.retry_after_s, ended.error, rule=ended.rule, next_arguments=ended.next_arguments
            )

    def _run_unless_poison(self, task: ClaimedTask) -> None:
        """Run the task, unless it may have killed the nodes that claimed it before.

        After `SUSPECT_DEATHS` deaths, it is stored again as a suspect. Only a death while it ran in isolation
        dead-letters it. `rule=None` means that a retry uses no attempt.
        """
        record, steps = task.record, self._steps
        if not task.lost_attempts or task.is_unwanted:
            steps.run(task)
        elif record.needs_isolation:
            steps.store_dead(
                task, f"its node died {record.deaths + 1} times, the last time while the task ran in isolation"
            )
        elif record.is_suspect:
            steps.store_retry(task, 0.0, SUSPECTED, rule=None, deaths=record.deaths + 1)
        elif record.deaths + task.lost_attempts >= SUSPECT_DEATHS:
            steps.store_retry(task, 0.0, SUSPECTED, rule=None, deaths=SUSPECT_DEATHS)
        else:
            steps.run(task)

    def _abandon(self, task: ClaimedTask, reason: str) -> None:
        """Dead-letter an at-most-once task that may have run, because it must never run again."""
        self._steps.store_dead(task, f"{ABANDONED}{reason}", outcome=Outcome.ABANDONED)

    def _expire(self, task: ClaimedTask, error: str) -> None:
        """Mark the task as expired. That outcome means it never ran, so dead-letter it after an earlier attempt."""
        if task.record.after or task.is_recovered:
            self._steps.store_dead(task, f"attempt {task.attempt} expired: {error}")
        else:
            self._steps.mark(task, Outcome.EXPIRED)

    def _ended_unwanted(self, task: ClaimedTask, ended: RunEnd) -> None:
        """Handle a cancelled run that did not succeed. An exactly-once task is checked at its next claim."""
        if task.record.terms.guarantee is Guarantee.EXACTLY_ONCE:
            self._steps.store_retry(task, 0.0, ended.error or "cancelled", rule=None)
        else:
            self._steps.mark(task, Outcome.CANCELLED)

    def _ended_without_claim(self, task: ClaimedTask, ended: RunEnd) -> None:
        steps = self._steps
        if task.is_superseded:  # the session that now holds the key also has its record
            steps.drop(task)
            return
        match ended.ending:
            case Ending.RETURNED | Ending.LOST | Ending.MISSING:
                steps.requeue(task)
            case Ending.CANCELLED:
                steps.mark(task, Outcome.CANCELLED)
            case Ending.EXPIRED:
                steps.mark(task, Outcome.EXPIRED)
            case Ending.FAILED | Ending.DIED if ended.retry_after_s is None:
                steps.store_dead(task, ended.why or ended.error, error=ended.error, classes=ended.classes)
            case Ending.FAILED | Ending.DIED:
                task.pending = ended  # claim first, because the ledger may know of attempts that this node does not
                steps.claim(task)
            case _:
                assert_never(ended.ending)
