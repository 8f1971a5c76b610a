"""Decides whether a claimed task may run, and what happens after a run ends.

A node can die after a task has taken effect but before it is marked. What the next node does with the task depends on
the task's guarantee:

- An at-least-once task runs again.
- An at-most-once task is abandoned: it is dead-lettered without another run.
- An exactly-once task runs again only if its check reports that no earlier attempt took effect.

A run that its worker has *acknowledged* is never repeated either, whatever the guarantee. Unlike an at-most-once task,
the task may still be retried if that run reports a failure.
"""

from __future__ import annotations

from typing import assert_never

from quorate.cluster.node.lifecycle.events import CheckAnswered
from quorate.cluster.node.lifecycle.live_task import Ending, LiveTask, RunEnd
from quorate.cluster.node.lifecycle.steps import Steps
from quorate.cluster.node.lifecycle.suspects import Verdict, judge
from quorate.cluster.node.lifecycle.task_store import TaskStore
from quorate.cluster.node.lifecycle.timers import check_again_s
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.timings import Timings
from quorate.consensus import Outcome
from quorate.executor import Answer, Guarantee

# The prefix of an abandoned task's dead-letter reason. When the ledger is rebuilt, the prefix identifies the outcome.
ABANDONED = "abandoned: "
LOST = "its outcome is unknown"
ACKNOWLEDGED = "had been acknowledged when it started"
SUSPECTED = "its node died repeatedly while it was in flight, so it is suspected of causing the deaths"
_DONE = Outcome.DONE  # every task needs it, and a member of an enum is slow to look up


class RunRules:
    """Chooses the next step for a task of the state machine in `task_life.py`. `steps` carries it out.

    `steps.store_retry` and `steps.store_dead` write a retry or a dead-letter record to Kafka. `rule` names the rule of
    the retry policy that allows the retry. With `rule=None`, the retry does not count toward the limit of attempts.
    """

    def __init__(self, store: TaskStore, steps: Steps, timings: Timings) -> None:
        self._store = store
        self._steps = steps
        self._timings = timings

    def begin(self, task: LiveTask) -> None:
        """Run, check or abandon a task whose claim has just been granted."""
        record, steps, may_have_run = task.record, self._steps, task.may_have_run
        terms, verdict = record.terms, _verdict(task) if task.is_recovered else None
        # If the ledger that issued the task's key was lost, any earlier claims on the task are unknown.
        is_from_lost_ledger = task.key < self._store.loss.below
        match terms.guarantee:
            case _ if record.disposal is not None:
                steps.dispose(task, record.disposal)
            case _ if task.is_acknowledged:
                self._abandon(task, f"an earlier attempt {ACKNOWLEDGED}, and {LOST}")
            case _ if task.is_resolved:  # an operator has confirmed that no earlier attempt took effect
                steps.run(task)
            case Guarantee.AT_MOST_ONCE if may_have_run:
                self._abandon(task, f"attempt {task.attempt} was not started, because an earlier attempt may have run")
            case Guarantee.AT_MOST_ONCE if is_from_lost_ledger and self._store.loss.may_have_started(task.key):
                self._abandon(task, "the task was due when the ledger was lost or restored, so it may have run")
            case _ if verdict is not None and not verdict.is_poison:
                steps.store_retry(task, 0.0, SUSPECTED, rule=None, suspicion=verdict.suspicion)
            case Guarantee.EXACTLY_ONCE if may_have_run or is_from_lost_ledger or record.retry_of:
                # `retry_of` is set if an operator retried a dead task, which may have taken effect. The check waits for
                # `settle_s`, so that an earlier effect has become visible.
                steps.check_after(task, terms.settle_s)
            case Guarantee.EXACTLY_ONCE if terms.is_always_checked:
                steps.check_after(task, 0.0)
            case _:
                self._run_unless_poison(task)

    def checked(self, task: LiveTask, event: CheckAnswered) -> None:
        """Act on the check's answer for one key. The task may run only if no key of the round has had an effect."""
        store, steps = self._store, self._steps
        if event.answer is Answer.UNKNOWN:
            task.unknown_why = event.why
        answer = Answer.UNKNOWN if event.answer is Answer.NOT_DONE and task.unknown_why is not None else event.answer
        match answer:
            case Answer.DONE:
                self.succeeded(task, None if task.record.terms.returns_none else LOST_RESULT)
            case _ if task.session != store.session:  # the session has ended, so the claim is lost
                steps.claim_again(task)
            case _ if store.is_leaving(task):  # its partition was revoked, or the node is stopping
                steps.release(task)
            case _ if task.unchecked:
                steps.check_next_key(task)
            case Answer.NOT_DONE if not store.is_leased:  # the lease has lapsed, so the claim may be lost soon
                steps.release(task)
            case Answer.NOT_DONE:
                self._run_unless_poison(task)
            case Answer.UNKNOWN if store.now - task.checking_since >= self._timings.check_for_s:
                steps.doubt(task, task.unknown_why or "the check could not determine whether the task took effect")
            case Answer.UNKNOWN:
                steps.settle(task, check_again_s(task.unknown_answers))
                task.unknown_answers += 1
            case _:
                assert_never(answer)

    def permitted(self, task: LiveTask, _: None) -> None:
        """Run a task that has waited for its permit, if it still has its claim."""
        if task.session != self._store.session:
            self._steps.claim_again(task)
        elif not self._store.is_leased:
            self._steps.release(task)
        else:
            self._steps.run(task)

    def succeeded(self, task: LiveTask, result: bytes | None) -> None:
        """Store the result of a successful run, or mark the task if there is none."""
        if result is None:
            self._steps.mark(task, _DONE)
        else:
            self._steps.store_result(task, result)

    def ended(self, task: LiveTask, ended: RunEnd) -> None:
        """Handle a claimed run that did not succeed.

        The run has already stopped, so the next attempt may start as soon as it is claimed.
        """
        steps, terms = self._steps, task.record.terms
        is_returned = ended.ending in (Ending.RETURNED, Ending.MISSING)
        if is_returned and not task.is_acknowledged:  # the executor never started it
            steps.release(task)
        elif task.session != self._store.session:  # the session has ended, so the claim is lost
            # Claim it even if its partition is gone. The next owner would count the lost claim as a node's death.
            (steps.drop if self._store.is_stopping else steps.claim)(task)
        elif ended.ending is Ending.EXPIRED:
            self._expire(task, ended.error)
        elif task.is_being_cancelled:
            self._ended_while_cancelling(task, ended)
        elif task.is_stopped or ended.ending is Ending.LOST or is_returned:  # the run has no outcome
            if task.is_acknowledged:
                self._abandon(task, f"attempt {task.attempt} {ACKNOWLEDGED}: {ended.error or LOST}")
            elif terms.guarantee is Guarantee.AT_MOST_ONCE:
                self._abandon(task, f"attempt {task.attempt}: {ended.error or LOST}")
            else:
                steps.store_retry(task, 0.0, ended.error or LOST, rule=None)
        elif ended.ending is Ending.CANCELLED:
            steps.mark(task, Outcome.CANCELLED)
        elif ended.retry_after_s is None or terms.guarantee is Guarantee.AT_MOST_ONCE:
            steps.store_dead(task, ended.why or ended.error, error=ended.error, classes=ended.classes)
        else:
            steps.store_retry(
                task,
                ended.retry_after_s,
                ended.error,
                rule=ended.rule,
                next_arguments=ended.next_arguments,
                next_after=ended.next_after,
            )

    def _run_unless_poison(self, task: LiveTask) -> None:
        if task.is_recovered and (verdict := _verdict(task)) is not None:
            why = f"its node died {verdict.suspicion.deaths} times, the last time while the task ran in isolation"
            self._steps.store_dead(task, why)
        else:
            self._steps.run(task)

    def _abandon(self, task: LiveTask, reason: str) -> None:
        """Dead-letter a task that may have run, and must never run again."""
        self._steps.store_dead(task, f"{ABANDONED}{reason}", outcome=Outcome.ABANDONED)

    def _expire(self, task: LiveTask, error: str) -> None:
        """Mark the task as expired, or dead-letter it if it had an earlier attempt.

        The outcome "expired" is reserved for tasks that never ran.
        """
        if task.record.failed_attempt or task.is_recovered:  # an earlier attempt failed, or left no outcome
            self._steps.store_dead(task, f"attempt {task.attempt} expired: {error}")
        else:
            self._steps.mark(task, Outcome.EXPIRED)

    def _ended_while_cancelling(self, task: LiveTask, ended: RunEnd) -> None:
        """Handle an unsuccessful run of a task that is being cancelled.

        An exactly-once task may still have taken effect. It is retried, so that its next claim runs the check.
        """
        if task.record.terms.guarantee is Guarantee.EXACTLY_ONCE:
            self._steps.store_retry(task, 0.0, ended.error or "cancelled", rule=None)
        else:
            self._steps.mark(task, Outcome.CANCELLED)

    def ended_without_claim(self, task: LiveTask, ended: RunEnd) -> None:
        """Handle an unsuccessful run of a task that has no claim."""
        steps = self._steps
        match ended.ending:
            case _ if task.is_superseded:  # the node that holds the claim has a record of the task too
                steps.drop(task)
            case _ if task.is_stopped and not task.is_being_cancelled:  # it ran under a lease that has ended
                steps.drop(task)
            case _ if task.is_being_cancelled or ended.ending is Ending.CANCELLED:
                steps.mark(task, Outcome.CANCELLED)
            case Ending.RETURNED | Ending.LOST | Ending.MISSING:
                steps.drop(task)
            case Ending.EXPIRED:
                steps.mark(task, Outcome.EXPIRED)
            case _ if ended.retry_after_s is None:
                steps.store_dead(task, ended.why or ended.error, error=ended.error, classes=ended.classes)
            case _:
                task.pending = ended  # claim first, because the ledger may know of attempts that this node does not
                steps.claim(task)


def _verdict(task: LiveTask) -> Verdict | None:
    """Judge a recovered task by the node deaths that interrupted it. A task that is being cancelled will not run."""
    record = task.record
    return None if task.is_being_cancelled else judge(record.suspicion, record.interruption, record.terms.deaths_max)
