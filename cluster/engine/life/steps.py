"""The steps that take a claimed task from its Kafka record to its final outcome.

The *ledger*, the state that Raft replicates, knows each task by its integer `key`. A task normally takes these steps:

1. `claim`: Ask the ledger for a *claim*, the exclusive right to run the task.
2. `run`: Pass the task to the executor.
3. `store_result`: Write the result to Kafka.
4. `mark`: Record the outcome in the ledger.
5. `finish`: Let the record's offset be committed, and forget the task.

The other steps deal with failures and interruptions. Steps do no I/O, but add instructions to `Steps.out`. Each leaves
the task waiting for exactly one event, or removes it. `run_rules.py` and `task_life.py` choose the next step.

One task can have several Kafka records, because each retry is a new record and Kafka may deliver a record twice. Only
one is handled at a time, and the others wait in `task.duplicates`. A record leaves in one of two ways: it is
*completed*, so that its offset may be committed, or it is *given back* to its queue, to be dispatched again.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.engine.life.claimed_task import SUSPECT_DEATHS, ClaimedTask, Record, State
from quorate.cluster.engine.life.instructions import Doubt, GiveBack, InstructionBuffer, StoreDead, StoreRetry
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.consensus import Outcome
from quorate.executor import Task

_new = tuple.__new__  # builds a `Task` five times as fast as `Task._replace` does


class Steps:
    """Changes the state of tasks, and collects the instructions for the current event in `out`."""

    def __init__(self, store: TaskStore) -> None:
        self._store = store
        self.out = InstructionBuffer()

    # -- ledger steps

    def claim(self, task: ClaimedTask) -> None:
        """Ask the ledger for a claim on the task.

        A *suspect* is a task that was in flight during repeated node deaths. It could kill this node too, so it first
        waits for its turn (see `isolation.py`). A suspect that is being cancelled will not run, and so need not wait.
        """
        isolation = self._store.isolation
        if task.record.is_suspect and task.key not in isolation.admitted and not task.is_being_cancelled:
            task.state = State.SUSPECTED
            isolation.add(task.key, self._store.now, needs_isolation=task.record.needs_isolation)
            return
        task.state = State.CLAIMING
        self.out.claims.append((task.key, task.record.failed_attempt))

    def claim_again(self, task: ClaimedTask) -> None:
        """Claim an unfinished task that has lost its claim.

        If the node is stopping or has lost the task's partition, give the task back instead.
        """
        task.unknown_answers = 0  # forget what was learned under the lost claim
        task.is_recovered = task.is_resolved = False
        if self._store.is_leaving(task):
            self.drop(task)
        else:
            self.claim(task)

    def release(self, task: ClaimedTask) -> None:
        """Give up the claim, so that the task can be claimed again. The current attempt must not have started.

        There is one special case. Suppose that node A died while it held the task, and this node has taken it over
        (`is_recovered`). After a plain release, the ledger would report the next claim as a takeover too, so the task
        would be blamed for two node deaths instead of one. The attempt therefore ends with a retry record, which
        carries the count of deaths and does not count toward the retry limit.
        """
        # The claim is still held if it was granted to the current *session*, this node's membership in the ledger.
        if task.is_recovered and not task.record.is_suspect and task.session == self._store.session:
            deaths = min(SUSPECT_DEATHS, task.record.deaths + task.lost_attempts)
            self.store_retry(
                task, 0.0, "its node died, and the node that recovered it could not start it", rule=None, deaths=deaths
            )
            return
        task.state = State.RELEASING
        self.out.releases.append((task.key, task.attempt))

    def fail(self, task: ClaimedTask) -> None:
        """End the claim of a failed attempt, so that its retry can be claimed."""
        task.state = State.FAILING
        self.out.fails.append((task.key, task.attempt))

    def mark(self, task: ClaimedTask, outcome: str) -> None:
        """Record the task's final outcome in the ledger."""
        task.state, task.outcome = State.MARKING, outcome
        if task.attempt:  # 0 if the task has no claim
            self.out.claimed_marks.setdefault(outcome, []).append((task.key, task.attempt))
        else:
            self.out.unclaimed_marks.setdefault(outcome, []).append(task.key)

    def doubt(self, task: ClaimedTask, why: str) -> None:
        """Put the task in doubt: an operator must decide whether it took effect."""
        task.state, task.error = State.DOUBTING, why
        self.out.unbatched.append(Doubt(key=task.key, why=why))

    # -- executor steps

    def run(self, task: ClaimedTask) -> None:
        """Pass the task to the executor, or mark it as cancelled if a cancellation is pending.

        The caller must already have decided that the task may run: this step does not call `check`.
        """
        if task.is_being_cancelled:
            self.mark(task, Outcome.CANCELLED)
            return
        task.state, task.is_stopped = State.RUNNING, False
        self.out.runs.append(_executor_task(task, lease=task.session, expires_ms=task.record.task.expires_ms))

    def stop(self, task: ClaimedTask) -> None:
        """Stop the run, unless it has already been told to stop or has ended."""
        # A run can end before the ledger has answered its claim. Its result or failure then waits in `pending`.
        has_ended = task.pending is not None
        if not (task.is_stopped or has_ended):
            task.is_stopped = True
            self.out.stops.append(task.key)

    def check_after(self, task: ClaimedTask, wait_s: float) -> None:
        """Call `check` after `wait_s`, the time that an earlier attempt's effect may need to become visible."""
        task.unknown_answers, task.checking_since = 0, self._store.now
        if wait_s > 0:
            self._store.wait(task, State.SETTLING, self._store.now + wait_s)
        else:
            self.check(task)

    def check(self, task: ClaimedTask) -> None:
        """Run the handler's *check*, a function that reports whether an earlier attempt took effect.

        The check is given the key under which that attempt ran. For example, an operator retries the dead-lettered
        task 7 as task 9. Until an attempt of task 9 may have run, the check asks about key 7 (`record.retry_of`).
        """
        task.state = State.CHECKING
        run = _executor_task(task, lease=0, expires_ms=0)
        if not task.may_have_run and task.record.retry_of:
            run = run._replace(key=task.record.retry_of)
        self.out.checks.append(run)

    # -- Kafka steps

    def store_result(self, task: ClaimedTask, result: bytes) -> None:
        task.state = State.STORING_RESULT
        self.out.results.append((task.key, result))

    def store_retry(
        self,
        task: ClaimedTask,
        after_s: float,
        error: str,
        *,
        rule: str | None,
        next_arguments: bytes | None = None,
        deaths: int = 0,
    ) -> None:
        """Write the record of the next attempt, which is due in `after_s`.

        `rule` is the retry rule under which the failure counts toward the retry limit, or None if it does not count. A
        run without a claim has no attempt number, and is recorded as attempt 1.
        """
        task.state = State.STORING_RETRY
        self.out.unbatched.append(
            StoreRetry(
                key=task.key,
                attempt=task.attempt or 1,
                after_s=after_s,
                is_counted=rule is not None,
                error=error,
                rule=rule or "",
                deaths=deaths,
                next_arguments=next_arguments,
            )
        )

    def store_dead(
        self,
        task: ClaimedTask,
        reason: str,
        *,
        error: str = "",
        classes: Sequence[str] = (),
        outcome: Outcome = Outcome.DEAD,
    ) -> None:
        """Write the task to the dead-letter queue. It is marked with `outcome` once Kafka has the record."""
        task.state, task.outcome = State.STORING_DEAD, outcome
        attempt = task.attempt or 1
        self.out.unbatched.append(
            StoreDead(
                key=task.key, attempt=attempt, reason=reason, error=error or reason, classes=classes, outcome=outcome
            )
        )

    # -- final steps

    def complete(self, record: Record) -> None:
        """Allow the record's offset to be committed."""
        self.out.completed.setdefault(record.origin, []).append(record.offset)

    def finish(self, task: ClaimedTask, *, is_final: bool) -> None:
        """Complete the task's record, and forget the task.

        `is_final` means that the task has its final outcome, so all its other records are completed too.
        """
        self.complete(task.record)
        self._store.remove(task)
        if task.duplicates:
            # Records for the same attempt are done too. One for another attempt still needs its own claim.
            settled = [
                each for each in task.duplicates if is_final or each.failed_attempt == task.record.failed_attempt
            ]
            for record in settled:
                self.complete(record)
            self._claim_next_duplicate([each for each in task.duplicates if each not in settled])

    def give_back(self, record: Record) -> None:
        """Return the record to its queue, to be dispatched again."""
        self.out.unbatched.append(GiveBack(origin=record.origin, offsets=[record.offset]))

    def drop(self, task: ClaimedTask) -> None:
        """Forget the task and give its record back. The task must have no step in progress, and no claim to end."""
        self.give_back(task.record)
        self._store.remove(task)
        if self._store.is_stopping:
            for record in task.duplicates:
                self.give_back(record)
        else:
            self._claim_next_duplicate(task.duplicates)

    def requeue(self, task: ClaimedTask) -> None:
        """Like `drop`, except that a task that is being cancelled is claimed, so that it can be marked as cancelled."""
        if task.is_being_cancelled:
            self.claim_again(task)
        else:
            self.drop(task)

    def _claim_next_duplicate(self, duplicates: list[Record]) -> None:
        """Continue with the next record of the same key, if there is one."""
        if duplicates:
            task = ClaimedTask(record=duplicates[0], duplicates=duplicates[1:])
            self._store.add(task)
            self.claim(task)


def _executor_task(task: ClaimedTask, lease: int, expires_ms: int) -> Task:
    """Return the task for the executor, with the current attempt number."""
    template = task.record.task
    return _new(
        Task,
        (
            template.seq,
            template.key,
            task.attempt,
            template.handler,
            template.arguments,
            template.kind,
            template.level,
            lease,
            expires_ms,
            template.stored_s,
            template.answered,
            template.trace,
            template.metadata,
        ),
    )
