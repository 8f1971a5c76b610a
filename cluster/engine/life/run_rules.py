"""Decides whether a claimed task may start, and what happens after its run ends.

A node *claims* a task in the *ledger*, the state that Raft replicates, to get the right to run one attempt. The claim
belongs to the node's *session*, which lasts while the node renews its lease. Once the task has finished, with any
outcome, the node *marks* it as executed.

A node can die after a task has taken effect but before it is marked. What the next node does with the task depends on
the task's guarantee:

- An at-least-once task runs again.
- An at-most-once task is abandoned: it is dead-lettered without another run.
- For an exactly-once task, the node first calls the handler's *check*, a function that reports whether an earlier
  attempt took effect.

The first run of an at-least-once task usually starts without a claim. If the node loses the task's Kafka partition
during that run, it requests a claim while the task is running, so that the next owner does not start the task too.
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

# The prefix of an abandoned task's dead-letter reason. When the ledger is rebuilt, the prefix identifies the outcome.
ABANDONED = "abandoned: "
LOST = "its outcome is unknown"
SUSPECTED = "its node died repeatedly while it was in flight, so it is suspected of causing the deaths"


class RunRules:
    """Chooses the next step for a task of the state machine in `task_life.py`. `steps` carries it out.

    `steps.store_retry` and `steps.store_dead` write a retry or a dead-letter record to Kafka. `rule` names the rule of
    the retry policy that allows the retry. With `rule=None`, the retry does not count toward the limit of attempts.
    """

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def begin(self, task: ClaimedTask) -> None:
        """Run, check or abandon a task whose claim has just been granted."""
        terms, steps, may_have_run = task.record.terms, self._steps, task.may_have_run
        # If the ledger that issued the task's ID (`key`) was lost, any earlier claims on the task are unknown.
        is_from_lost_ledger = task.key < self._store.lost_below
        match terms.guarantee:
            case _ if task.is_resolved:  # an operator has confirmed that no earlier attempt took effect
                steps.run(task)
            case Guarantee.AT_MOST_ONCE if may_have_run:
                self._abandon(task, f"attempt {task.attempt} was not started, because an earlier attempt may have run")
            case Guarantee.EXACTLY_ONCE if may_have_run or is_from_lost_ledger or task.record.retry_of:
                # `retry_of` is set if an operator retried a dead task, which may have taken effect. The check waits for
                # `settle_s`, so that an earlier effect has become visible.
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
            case _ if task.session != store.session:  # the session has ended, so the claim is lost
                steps.claim_again(task)
            case _ if store.is_leaving(task):  # its partition was revoked, or the node is stopping
                steps.release(task)
            case Answer.NOT_DONE if not store.is_leased:  # the lease has lapsed, so the claim may be lost soon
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
        """Handle a successful run: store its result, or mark the task if there is none.

        If the run started without a claim and one is being requested, keep the result until the ledger answers.
        """
        if task.is_claiming:
            task.pending = result or b""
        elif result is None:
            self._steps.mark(task, Outcome.DONE)
        else:
            self._steps.store_result(task, result)

    def ended(self, task: ClaimedTask, ended: RunEnd) -> None:
        """Handle a run that did not succeed.

        The run has already stopped, so the next attempt may start as soon as it is claimed.
        """
        steps, terms = self._steps, task.record.terms
        if task.is_claiming:  # a claim was requested mid-run, so keep the failure until the ledger answers
            task.pending = ended
        elif not task.attempt:  # only a claim gives the task an attempt number
            self._ended_without_claim(task, ended)
        elif ended.ending in (Ending.RETURNED, Ending.MISSING):  # the executor never started it
            steps.release(task)
        elif task.session != self._store.session:
            # The session has ended, so the claim is lost. Forget what the ledger said about earlier attempts when it
            # granted that claim. The next claim sets these two flags again.
            task.is_recovered = task.is_resolved = False
            if self._store.is_stopping:
                steps.drop(task)
            else:
                steps.claim(task)
        elif ended.ending is Ending.EXPIRED:
            self._expire(task, ended.error)
        elif task.is_being_cancelled:
            self._ended_while_cancelling(task, ended)
        elif task.is_stopped or ended.ending is Ending.LOST:  # the node stopped the run or lost its outcome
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

        `record.deaths` is the number of node deaths that is stored in the task's Kafka record. `task.lost_attempts` is
        the number of nodes that have died since then while they had claimed the task. As deaths add up:

        1. Below `SUSPECT_DEATHS`, the task runs as usual.
        2. It then becomes a *suspect*: a retry record stores `SUSPECT_DEATHS` as its count, even if more nodes died.
        3. After each further death, another retry record raises the count by one.
        4. One death short of `terms.deaths_max`, it runs in isolation from other suspects (`isolation.py`). If its node
           dies even then, the task is dead-lettered.
        """
        record, steps = task.record, self._steps
        if not task.lost_attempts or task.is_being_cancelled:
            steps.run(task)
        elif record.needs_isolation:  # so the attempt that was lost ran in isolation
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
        """Mark the task as expired, or dead-letter it if it had an earlier attempt.

        The outcome "expired" is reserved for tasks that never ran.
        """
        if task.record.failed_attempt or task.is_recovered:  # an earlier attempt failed, or left no outcome
            self._steps.store_dead(task, f"attempt {task.attempt} expired: {error}")
        else:
            self._steps.mark(task, Outcome.EXPIRED)

    def _ended_while_cancelling(self, task: ClaimedTask, ended: RunEnd) -> None:
        """Handle an unsuccessful run of a task that is being cancelled.

        An exactly-once task may still have taken effect. It is retried, so that its next claim runs the check.
        """
        if task.record.terms.guarantee is Guarantee.EXACTLY_ONCE:
            self._steps.store_retry(task, 0.0, ended.error or "cancelled", rule=None)
        else:
            self._steps.mark(task, Outcome.CANCELLED)

    def _ended_without_claim(self, task: ClaimedTask, ended: RunEnd) -> None:
        """Handle an unsuccessful run of a task that has no claim."""
        steps = self._steps
        if task.is_superseded:
            # A claim requested mid-run was refused. The node that holds the claim has a record of the task too.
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
