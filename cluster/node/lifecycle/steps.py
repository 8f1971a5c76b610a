"""The steps that take a task from its Kafka record to its final outcome.

Steps do no I/O, but add instructions to `Steps.out`. Each leaves the task waiting for exactly one event, or removes it.
`run_rules.py` and `task_life.py` choose the next step.

One task can have several records, because each retry is a new record and Kafka may deliver a record twice. Only one is
handled at a time, and the others wait in `task.duplicates`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorate.cluster.node.lifecycle.events import RunAdopted
from quorate.cluster.node.lifecycle.instructions import (
    AwaitPermits,
    Clear,
    Doubt,
    InstructionBuffer,
    ReturnPermits,
    StoreDead,
    StoreRetry,
)
from quorate.cluster.node.lifecycle.live_task import Disposal, LiveTask, Record, State
from quorate.cluster.node.lifecycle.suspects import probation_s
from quorate.cluster.node.lifecycle.task_store import TaskStore
from quorate.cluster.node.retries.retry_record import NO_SUSPICION, Suspicion
from quorate.consensus import Outcome
from quorate.executor import Guarantee, Task
from quorate.executor.internal_api import ATTEMPTS_MAX

# Every task takes the steps that use these shortcuts. A member of an enum costs as much to look up as a call.
_CLAIMING, _RUNNING, _RUNNING_UNCLAIMED = State.CLAIMING, State.RUNNING, State.RUNNING_UNCLAIMED
_STORING_RESULT, _MARKING = State.STORING_RESULT, State.MARKING
_new = tuple.__new__  # builds a `Task` five times as fast as `Task._replace` does
_AT_MOST_ONCE, _EXACTLY_ONCE = Guarantee.AT_MOST_ONCE, Guarantee.EXACTLY_ONCE
_ATTEMPT, _LEASE, _FAILURES = map(Task._fields.index, ("attempt", "lease", "failures"))


class Steps:
    """Changes the state of tasks, and collects the instructions for the current event in `out`."""

    def __init__(self, store: TaskStore) -> None:
        self._store = store
        self.out = InstructionBuffer()

    def begin(self, records: Iterable[Record]) -> None:
        """Add tasks and take their first step. A record whose key is in flight waits until the earlier one has left.

        Such a duplicate may be the task's own retry, which can arrive before the failed attempt's claim has ended.
        """
        tasks, cancelling, runs = self._store.tasks, self._store.cancelling, self.out.unclaimed_runs
        permits = self._store.permits or None
        for record in records:
            key = record.task.key
            if key in tasks:
                tasks[key].duplicates += (record,)
                continue
            task = tasks[key] = LiveTask(key, record, _RUNNING_UNCLAIMED)
            if is_cancelled := key in cancelling:
                task.is_being_cancelled = True
            if record.needs_claim:
                self.claim(task)
            elif record.disposal is not None or is_cancelled:
                self.dispose(task, record.disposal or Disposal(Outcome.CANCELLED))
            elif permits is not None and permits.needs_lease(key):
                self._run_under_lease(task)
            else:
                runs.append(record.task)

    def adopt(self, run: RunAdopted) -> None:
        """Add a task that is already running. A suspect's probation starts again."""
        store, record, key = self._store, run.record, run.record.task.key
        task = store.tasks[key] = LiveTask(key, record, _RUNNING, run.attempt, run.session)
        task.is_recovered, task.is_stopped = run.is_recovered, run.is_stopped
        task.is_being_cancelled, task.needs_lease = key in store.cancelling, self._needs_lease(task)
        if record.suspicion.group:
            store.probation.admitted[key] = record.suspicion.group
        if record.suspicion.deaths:
            store.wait(task, _RUNNING, store.now + probation_s(record.suspicion))

    def _run_under_lease(self, task: LiveTask) -> None:
        """Start a run that needs no claim, but must end with this node's lease. Without a lease, wait for a claim."""
        if self._store.session and self._store.is_leased:
            task.session, task.needs_lease = self._store.session, True
            self.out.runs.append(task.record.task._replace(lease=task.session))
        else:
            self.claim(task)

    def _needs_lease(self, task: LiveTask) -> bool:
        """Return whether the run must end before another node can take over its claim or its permit."""
        record, permits = task.record, self._store.permits
        if record.terms.guarantee is _EXACTLY_ONCE or record.origin.queue.ordered:
            return True
        return permits is not None and permits.needs_lease(task.key)

    # -- ledger steps

    def claim(self, task: LiveTask) -> None:
        """Ask the ledger for a claim. A suspect first waits for its probation, unless it is being cancelled."""
        record, probation = task.record, self._store.probation
        if record.suspicion.group and task.key not in probation.admitted and not task.is_being_cancelled:
            task.state = State.SUSPECTED
            probation.add(task.key, record.suspicion)
            return
        task.state = _CLAIMING
        self.out.claims.append((task.key, record.failed_attempt))

    def claim_run(self, task: LiveTask) -> None:
        """Claim a run that started without a claim, so that the next owner of its partition does not start it too."""
        if task.state is _RUNNING_UNCLAIMED and not task.is_superseded:
            task.state = State.CLAIMING_RUN
            self.out.claims.append((task.key, task.record.failed_attempt))

    def claim_again(self, task: LiveTask) -> None:
        """Claim an unfinished task that has lost its claim.

        If the node is stopping or has lost the task's partition, give the task back instead.
        """
        if self._store.is_leaving(task):
            self.drop(task)
        else:
            self.claim(task)

    def acknowledge(self, task: LiveTask, _: None) -> None:
        """Record that a run must never be repeated. The run continues, and nothing waits for the ledger.

        A run without a claim is claimed now. Its claim is almost always attempt 1, so the two can share an entry.
        """
        task.is_acknowledged = True
        self.claim_run(task)
        if not task.is_superseded:
            self.out.acknowledgments.append((task.key, task.attempt or 1))

    def release(self, task: LiveTask) -> None:
        """Give up the claim, so that the task can be claimed again. The current attempt must not have started."""
        task.state = State.RELEASING
        self.out.releases.append((task.key, task.attempt))

    def fail(self, task: LiveTask) -> None:
        """End the claim of a failed attempt, so that its retry can be claimed."""
        task.state = State.FAILING
        self.out.fails.append((task.key, task.attempt))

    def mark(self, task: LiveTask, outcome: str) -> None:
        """Record the task's final outcome in the ledger."""
        task.state, task.outcome = _MARKING, outcome
        if task.attempt:
            self.out.claimed_marks[outcome].append((task.key, task.attempt))
        else:
            self.out.unclaimed_marks[outcome].append(task.key)

    def doubt(self, task: LiveTask, why: str) -> None:
        """Put the task in doubt: an operator must decide whether it took effect."""
        task.state = State.DOUBTING
        self.out.unbatched.append(Doubt(key=task.key, why=why))

    def clear(self, task: LiveTask) -> None:
        """Record that a suspect has survived its probation. Its run continues."""
        self.out.unbatched.append(Clear(key=task.key, attempt=task.attempt))

    # -- executor steps

    def run(self, task: LiveTask) -> None:
        """Pass a claimed task to the executor, or mark it as cancelled if a cancellation is pending.

        The caller must already have decided that the task may run: this step does not call `check`. A task that lacks
        its permit first waits for that.
        """
        if task.is_being_cancelled:
            self.mark(task, Outcome.CANCELLED)
            return
        if (permits := self._store.permits) and permits.is_missing(task.key):
            task.state = State.AWAITING_PERMIT
            self.out.unbatched.append(AwaitPermits(records=[task.record]))
            return
        task.state, task.is_stopped, task.needs_lease = _RUNNING, False, self._needs_lease(task)
        if task.record.suspicion.deaths:
            self._store.wait(task, _RUNNING, self._store.now + probation_s(task.record.suspicion))
        fields = list(task.record.task)
        fields[_ATTEMPT], fields[_LEASE] = task.attempt, task.session if task.needs_lease else 0
        if task.record.terms.guarantee is _AT_MOST_ONCE:
            fields[_FAILURES] = ATTEMPTS_MAX
        self.out.runs.append(_new(Task, fields))

    def stop(self, task: LiveTask) -> None:
        """Stop the run, unless it has already been told to stop or has ended."""
        # A run can end before the ledger has answered its claim. Its result or failure then waits in `pending`.
        has_ended = task.pending is not None
        if not (task.is_stopped or has_ended):
            task.is_stopped = True
            self.out.stops.append(task.key)

    def check_after(self, task: LiveTask, wait_s: float) -> None:
        """Call `check` after `wait_s`, the time that an earlier attempt's effect may need to become visible."""
        task.unknown_answers, task.checking_since = 0, self._store.now
        if wait_s > 0:
            self.settle(task, wait_s)
        else:
            self.check(task)

    def settle(self, task: LiveTask, wait_s: float) -> None:
        """Wait before the next check, without the task's permit. A suspect keeps it, as others wait behind a suspect."""
        store = self._store
        store.wait(task, State.SETTLING, store.now + wait_s)
        if store.permits and store.permits.is_held(task.key) and not task.record.suspicion.group:
            self.out.unbatched.append(ReturnPermits(keys=[task.key]))

    def check(self, task: LiveTask) -> None:
        """Start a round of the handler's check.

        An effect is recorded under the key of the attempt that caused it. If an operator has retried the dead task 7
        as task 9, the round therefore asks about both keys.
        """
        task.unchecked, task.unknown_why = (*task.record.retry_of, task.key), None
        self.check_next_key(task)

    def check_next_key(self, task: LiveTask) -> None:
        key, task.unchecked = task.unchecked[0], task.unchecked[1:]
        task.state, task.due = State.CHECKING, None
        self.out.checks.append(task.record.task._replace(key=key, attempt=task.attempt, expires_ms=0))

    # -- Kafka steps

    def store_result(self, task: LiveTask, result: bytes) -> None:
        task.state = _STORING_RESULT
        self.out.results.append((task.key, result))

    def store_retry(
        self,
        task: LiveTask,
        after_s: float,
        error: str,
        *,
        rule: str | None,
        next_arguments: bytes | None = None,
        next_after: bytes = b"",
        suspicion: Suspicion = NO_SUSPICION,
    ) -> None:
        """Write the record of a claimed task's next attempt, which is due in `after_s`.

        `rule` is the retry rule under which the failure counts toward the retry limit, or None if it does not count.
        """
        task.state = State.STORING_RETRY
        self.out.unbatched.append(
            StoreRetry(
                key=task.key,
                attempt=task.attempt,
                after_s=after_s,
                is_counted=rule is not None,
                error=error,
                rule=rule or "",
                suspicion=suspicion,
                next_arguments=next_arguments,
                next_after=next_after,
            )
        )

    def store_dead(
        self,
        task: LiveTask,
        reason: str,
        *,
        error: str = "",
        classes: Sequence[str] = (),
        outcome: Outcome = Outcome.DEAD,
    ) -> None:
        """Write the task to the dead-letter queue. It is marked with `outcome` once Kafka has the record."""
        task.state, task.outcome = State.STORING_DEAD, outcome
        attempt = task.attempt or task.record.failed_attempt + 1
        self.out.unbatched.append(
            StoreDead(
                key=task.key, attempt=attempt, reason=reason, error=error or reason, classes=classes, outcome=outcome
            )
        )

    def dispose(self, task: LiveTask, disposal: Disposal) -> None:
        """Give a task its outcome without running it."""
        if disposal.outcome is not Outcome.DEAD:
            self.mark(task, disposal.outcome)
        elif task.key in self._store.cancelling and not task.is_recovered:  # it was cancelled with its dependency
            self.mark(task, Outcome.CANCELLED)
        else:
            self.store_dead(task, disposal.reason)

    # -- final steps

    def finish(self, task: LiveTask, *, is_final: bool) -> None:
        """Complete the task's record, and forget the task.

        `is_final` means that the task has its final outcome, so all its other records are completed too.
        """
        record = task.record
        self.out.completed.append(record)
        del self._store.tasks[task.key]
        if record.suspicion.group:
            self._store.probation.remove(task.key)
        if task.duplicates:
            # Records for the same attempt are done too. One for another attempt still needs its own claim.
            others: list[Record] = []
            for each in task.duplicates:
                is_done = is_final or each.failed_attempt == record.failed_attempt
                (self.out.completed if is_done else others).append(each)
            if others:
                self.begin([others[0]._replace(needs_claim=True), *others[1:]])

    def give_back(self, record: Record) -> None:
        self.out.given_back.append(record)

    def drop(self, task: LiveTask) -> None:
        """Forget the task and give its records back. The task must have no step in progress, and no claim to end.

        Keeping a duplicate would keep the key in flight here, so that an idle node could never borrow the task.
        """
        self.out.given_back += (task.record, *task.duplicates)
        del self._store.tasks[task.key]
        self._store.probation.remove(task.key)

    def requeue(self, task: LiveTask) -> None:
        """Like `drop`, except that a task that is being cancelled is claimed, so that it can be marked as cancelled."""
        if task.is_being_cancelled:
            self.claim_again(task)
        else:
            self.drop(task)
