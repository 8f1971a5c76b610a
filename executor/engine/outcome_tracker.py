"""Produces exactly one outcome per accepted task, from the reports and exits of runners.

When a runner reports that tasks have ended, or exits, the tracker removes those tasks from the scheduler and records
their outcomes. A task can be removed only once, so duplicate and late results are ignored. Outcomes are recorded before
statistics are updated, so that a bug in the statistics cannot lose an outcome.

Three cases need more care:

- The executor's caller *takes back* a task, for example to cancel it. A queued task ends immediately. If the task is
  already in a runner, the tracker notes the request and waits for the runner's report: the task may never have started,
  or it may have finished first, and then gets its actual outcome.
- A runner *abandons* a task: it reports an outcome, such as a timeout, but cannot stop the task's thread or coroutine.
  The task counts as running, and its outcome is held back, until the code stops or the runner exits. Reporting it would
  start its retry or its successor. Only a task without a `lease` does not wait for a runner that cannot be killed.
- A shutdown interrupts a task. If the task then fails, it ends as LOST, so that it does not use an attempt.

The caller identifies a run by its `seq`. The scheduler and the runners identify it by its `number`. The task's `key` is
only copied into the outcome.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Any, NamedTuple

from quorate.executor.engine.check_outcome import check_outcome
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Source
from quorate.executor.retries import as_shared, is_shared
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.scheduling.labels.label_rows import HandlerKind
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.values.task import Outcome, Sample, Status, Task

_FAILURES = (Status.FAILED, Status.TIMED_OUT)
_FATAL_STATUSES = (Status.DIED, Status.TIMED_OUT)  # of a run that ended its runner
_NOT_STARTED = (Status.RETURNED, Status.EXPIRED)
WHY_STOPPED = "its node was stopped, and the grace period expired"
DEATHS_MAX = 100  # maximum length of `OutcomeTracker.deaths`
RUN_TIME_MIN_S = 0.001  # minimum run time that is reported in `run_times`

# The hot path builds a plain "done" outcome without the named tuple's constructor (0.1 us instead of 0.3).
_new_tuple = tuple.__new__
_DONE_FIELDS = Outcome(0, 0, Status.DONE)[2:]  # all fields after `seq` and `key`
_SEQ = itemgetter(Task._fields.index("seq"))
_HANDLER_KIND = itemgetter(*(Task._fields.index(name) for name in ("handler", "kind")))


class RunReport(NamedTuple):
    """The handlers whose runs succeeded or failed in one runner.

    `source` is the handler code that the runner has loaded, such as a plugin. `failed` has one entry per failure.
    """

    source: Source
    succeeded: Collection[str]
    failed: Collection[str]


class Death(NamedTuple):
    """A run whose process, a runner of `source`, exited before it reported an outcome."""

    source: Source
    task: Task
    status: Status
    why: str


class OutcomeTracker:
    """Collects outcomes until the executor's main loop takes them.

    Many tasks succeed without a result or printed output. With `separate_done`, the tracker saves the cost of an
    `Outcome` for these, and collects only their seqs in a separate list.

    A check runs like a task, and `take` converts its outcome into that answer.

    Attributes:
        finished_checks: Number of checks that have finished since the start.
        counts: Number of outcomes by status since the start.
        is_stopping: Whether unstarted tasks end as RETURNED (never started) instead of being requeued.
        interrupted_by_shutdown: The numbers of the unfinished tasks that a shutdown has interrupted.
        reports: Recent successes and failures, which decide whether a new version of the handlers is rolled back.
        needs_successes: Whether `reports` includes successful runs as well as failed ones.
        deaths: The latest runs that died with their process. A live worker has yet to call their `on_failure` hooks.
        run_times: `(seq, seconds)` for the tasks in the separate list that ran for at least `RUN_TIME_MIN_S`.
    """

    def __init__(self, scheduler: Scheduler, *, separate_done: bool = False) -> None:
        self.outcomes: list[Outcome] = []  # not reported yet
        self._done: list[int] = []  # seqs that are not reported yet
        self.run_times: list[tuple[int, float]] = []
        self._reports_done_separately = separate_done
        self.counts = dict.fromkeys(Status, 0)
        self.is_stopping = False
        self.interrupted_by_shutdown: set[int] = set()
        self.finished_checks = 0
        self.needs_successes = False
        self.reports: list[RunReport] = []
        self.deaths: deque[Death] = deque(maxlen=DEATHS_MAX)
        self._checks: dict[int, tuple[str, Handler | None]] = {}  # seq -> handler name, declaration of its check
        self._scheduler = scheduler
        # Number of a task that is being taken back -> its runner, and its status if it has not started.
        self._taken_back: dict[int, tuple[int, Status]] = {}
        self._kill_at_s: dict[int, float] = {}  # task number -> time at which its runner is killed
        self._displaced: dict[int, Task] = {}  # by seq: tasks that an internal error may have kept out of the queue
        self._held_back: dict[int, dict[int, ResultRow]] = {}  # by runner and task number

    def end(self, task: Task, status: Status, error: str | None = None) -> None:
        """Record an outcome that no runner reported."""
        self._add(Outcome(task.seq, task.key, status, None, error))

    def remember_displaced(self, tasks: Sequence[Task]) -> None:
        """Remember tasks that an internal error may have kept out of the scheduler's queue.

        They would otherwise never get an outcome. `stop` ends them as RETURNED, together with the queued tasks.
        """
        self._displaced.update((task.seq, task) for task in tasks)

    def stop(self) -> None:
        """End all queued tasks as RETURNED, and from now on also the tasks that runners give back unstarted."""
        self.is_stopping = True
        queued, self._displaced = self._displaced, {}
        queued.update((task.seq, task) for task in self._scheduler.take_all())
        for task in queued.values():
            self.end(task, Status.RETURNED)

    def expect_check(self, seq: int, handler: str, declared: Handler | None) -> None:
        """Record that the task `seq` runs the check of `handler` instead of the handler itself."""
        self._checks[seq] = handler, declared

    def take(self) -> tuple[list[Outcome], list[int]]:
        """Remove and return the collected outcomes, and the separate list of seqs (see `separate_done`).

        Outcomes of checks are converted to answers and excluded from `counts`.
        """
        outcomes, self.outcomes = self.outcomes, []
        done, self._done = self._done, []
        if self._checks:
            for index, outcome in enumerate(outcomes):
                check = self._checks.pop(outcome.seq, None)
                if check is not None:
                    outcomes[index] = check_outcome(outcome, *check)
                    self.counts[outcome.status] -= 1
                    self.finished_checks += 1
        return outcomes, done

    def _add(self, outcome: Outcome) -> None:
        self.counts[outcome.status] += 1
        self.outcomes.append(outcome)

    # Tasks that the caller cancels or withdraws.

    def take_back(
        self, seqs: Collection[int], unstarted_status: Status, now: float, kill_after_s: float | None
    ) -> tuple[list[Task], list[tuple[int, int]]]:
        """End the matching queued tasks with the status `unstarted_status`.

        Return two lists: those queued tasks, and `(runner, number)` for each matching task that is already in a runner.
        The executor must ask the runner to give that task back or interrupt it. If it has not started, it also ends as
        `unstarted_status`. If it is still running after `kill_after_s`, `overdue` lists it.
        """
        queued = self._scheduler.backlog.withdraw(lambda task: task.seq in seqs, now)
        for task in queued:
            self.end(task, unstarted_status)
        sent = self._scheduler.runners.find(seqs) if len(queued) < len(seqs) else []
        for runner, number in sent:
            self._taken_back[number] = runner, unstarted_status
            if kill_after_s is not None:
                self._kill_at_s[number] = now + kill_after_s
        return queued, sent

    def set_lease(self, lease: int, now: float) -> None:
        """React to the node now holding `lease`: queued tasks that need a different lease end as RETURNED."""
        # A task's `lease` is 0 if it needs none.
        for task in self._scheduler.backlog.withdraw(lambda task: task.lease not in (0, lease), now):
            self.end(task, Status.RETURNED)

    def overdue(self, now: float) -> list[tuple[int, int]]:
        """Return `(runner, number)` for interrupted tasks whose kill deadline has passed, each only once."""
        due = [number for number, at_s in self._kill_at_s.items() if now >= at_s]
        for number in due:
            del self._kill_at_s[number]
        return [(self._taken_back[number][0], number) for number in due]

    def _pop_taken_back(self, number: int) -> Status | None:
        """Forget the request to take a task back. Return its `unstarted_status`, or `None` if there was no request."""
        self._kill_at_s.pop(number, None)
        _, unstarted_status = self._taken_back.pop(number, (0, None))
        if number in self.interrupted_by_shutdown:
            self.interrupted_by_shutdown.remove(number)
            return unstarted_status or Status.RETURNED
        return unstarted_status

    # Reports from runners.

    def done(self, runner: int, numbers: Sequence[int], samples: Sequence[Sequence[Any]], now: float) -> None:
        """Record tasks that returned `None` and printed nothing.

        `samples` covers only the runs that were measured. Each row is a task number followed by the fields of a
        `Sample`, the measurements of one run.
        """
        tasks_or_none = self._scheduler.ended(runner, numbers, now)  # None for a task that has already ended
        tasks = [task for task in tasks_or_none if task is not None]
        # Report only seqs if possible. While a check is pending, `take` needs whole outcomes to convert.
        if self._reports_done_separately and not self._checks:
            self._done += map(_SEQ, tasks)
            for number, wall_s, *_ in samples:
                if wall_s >= RUN_TIME_MIN_S and (task := tasks_or_none[_index_of(numbers, number)]) is not None:
                    self.run_times.append((task.seq, wall_s))
        else:
            self.outcomes += self._done_outcomes(tasks, numbers, samples)
        if self.needs_successes:
            self._report_runs(runner, {task.handler for task in tasks}, ())
        self.counts[Status.DONE] += len(tasks)
        # Statistics are kept by handler and kind. The first branch is a shortcut for tasks that all have the same
        # handler and kind.
        kinds = set(map(_HANDLER_KIND, tasks))
        if len(kinds) == 1:
            ((handler, kind),) = kinds
            measured = [Sample(*row[1:]) for row in samples]
            self._scheduler.tally.done(handler, len(tasks))
            self._scheduler.feedback.measured(handler, kind, measured, len(tasks), now)
        else:
            by_number = dict(zip(numbers, tasks_or_none, strict=True))
            counts = Counter((task.handler, task.kind) for task in tasks)
            for (handler, _), count in counts.items():
                self._scheduler.tally.done(handler, count)
            self._record_samples(counts, [(by_number[row[0]], Sample(*row[1:])) for row in samples], {}, now)
        if self._taken_back or self.interrupted_by_shutdown:
            for number in numbers:
                self._pop_taken_back(number)

    @staticmethod
    def _done_outcomes(
        tasks: Sequence[Task], numbers: Sequence[int], samples: Sequence[Sequence[Any]]
    ) -> list[Outcome]:
        """Build a DONE outcome for each task, with its run times if it was measured."""
        # Indexes are faster than attributes: 0 is `seq` and 1 is `key`.
        outcomes = [_new_tuple(Outcome, (task[0], task[1], *_DONE_FIELDS)) for task in tasks]
        if len(tasks) == len(numbers):  # otherwise the positions in the two lists do not correspond
            for number, wall_s, cpu_s, *_ in samples:
                index = _index_of(numbers, number)
                outcomes[index] = outcomes[index]._replace(wall_s=wall_s, cpu_s=cpu_s)
        return outcomes

    def abandoned(self, runner: int, rows: Sequence[ResultRow], now: float, *, can_be_killed: bool) -> bool:
        """Record tasks whose code could not be stopped. Return whether an outcome is held back."""
        tasks = ((row, self._scheduler.runners.task(row.number)) for row in rows)
        held = {row.number: row for row, task in tasks if task and (can_be_killed or task.lease)}
        self._held_back.setdefault(runner, {}).update(held)
        self.ended(runner, [row for row in rows if row.number not in held], now)
        return bool(held)

    def held_back(self, runner: int) -> Collection[int]:
        """Return the numbers of the runner's abandoned tasks whose code may still be running."""
        return self._held_back.get(runner, {}).keys()

    def ended(self, runner: int, rows: Sequence[ResultRow], now: float) -> None:
        """Record tasks that ended with a result, printed output, an error or any status other than DONE."""
        tasks = self._scheduler.ended(runner, [row.number for row in rows], now)
        started: Counter[HandlerKind] = Counter()
        unsuccessful: Counter[HandlerKind] = Counter()
        samples: list[tuple[Task | None, Sample]] = []
        failed: list[str] = []  # the handler of each task that failed
        interrupted: Counter[str] = Counter()  # by handler: tasks that started, but neither succeeded nor failed
        is_batch_failure = False  # whether the failures come from one call of a batch handler
        for task, row in zip(tasks, rows, strict=True):
            if task is None:
                continue
            number, sample = row.number, row.sample
            outcome = _outcome_from_row(task, row)
            is_shutdown = number in self.interrupted_by_shutdown
            unstarted_status = self._pop_taken_back(number)
            if unstarted_status is not None and outcome.status is Status.RETURNED:
                self._add(outcome._replace(status=unstarted_status))  # the status that the caller requested
                continue
            if is_shutdown and unstarted_status is not Status.CANCELLED:
                outcome = _after_shutdown(outcome, task)
            # Collect statistics for the tasks that ran.
            if outcome.status not in _NOT_STARTED:
                started[task.handler, task.kind] += 1
                unsuccessful[task.handler, task.kind] += outcome.status is not Status.DONE
                if outcome.status in _FAILURES:
                    failed.append(task.handler)
                    is_batch_failure = outcome.fault is not None and is_shared(outcome.fault)
                elif outcome.status is not Status.DONE:
                    interrupted[task.handler] += 1
                if sample:
                    samples.append((task, sample))
            self._add(outcome)
        if failed or self.needs_successes:
            # A batch handler runs many tasks in one call, so the failure of a whole call is one failed run.
            failed_runs = failed[:1] if is_batch_failure else failed
            self._report_runs(runner, {handler for handler, _ in started} - set(failed), failed_runs)
        self._tally(started, Counter(failed), interrupted)
        self._record_samples(started, samples, unsuccessful, now)
        if is_batch_failure:
            self._scheduler.feedback.batch_failed(failed[0], now)

    def _tally(self, counts: Mapping[HandlerKind, int], failed: Counter[str], stopped: Counter[str]) -> None:
        """Update the scheduler's numbers of successful and failed runs.

        The successful runs are all runs that ended (`counts`), less those that `failed` and those that were interrupted
        (`stopped`), for example by a cancellation.
        """
        tally = self._scheduler.tally
        for (handler, _), count in counts.items():
            tally.done(handler, count)
        for handler, count in (failed + stopped).items():
            tally.done(handler, -count)
        for handler, count in failed.items():
            tally.failed(handler, count)

    def abandoned_stopped(self, runner: int, numbers: Iterable[int], now: float) -> None:
        """Release the held outcomes of abandoned tasks whose code has now stopped."""
        held = self._held_back.get(runner, {})
        self.ended(runner, [held.pop(number) for number in numbers if number in held], now)

    def _report_runs(self, runner: int, succeeded: Collection[str], failed: Collection[str]) -> None:
        """Add to `reports` the names of handlers that succeeded or failed in this runner."""
        source = self._scheduler.runners.source(runner)
        if source is not None:
            self.reports.append(RunReport(source, succeeded, failed))

    def _record_samples(
        self,
        counts: Mapping[HandlerKind, int],
        samples: Sequence[tuple[Task | None, Sample]],
        unsuccessful: Mapping[HandlerKind, int],
        now: float,
    ) -> None:
        """Pass the measurements to the scheduler, grouped by handler and kind."""
        by_kind: dict[HandlerKind, list[Sample]] = {handler_kind: [] for handler_kind in counts}
        for task, sample in samples:
            if task is not None:
                by_kind[task.handler, task.kind].append(sample)
        for handler_kind, measured in by_kind.items():
            failures = unsuccessful.get(handler_kind, 0)
            self._scheduler.feedback.measured(*handler_kind, measured, counts[handler_kind], now, unsuccessful=failures)

    def unsendable(self, runner: int, number: int, why: str, now: float) -> None:
        """Fail a task that cannot be serialized for its runner."""
        (task,) = self._scheduler.ended(runner, [number], now)
        if task is not None:
            text = f"task {task.seq} of {task.handler!r} cannot be sent to a worker: {why}"
            self.end(task, Status.FAILED, text)

    def recalled(self, runner: int, numbers: Sequence[int], now: float) -> None:
        """Requeue tasks that a runner never started, or end them if they were taken back or the executor stops."""
        requeued: list[int] = []
        for number in numbers:
            unstarted_status = self._pop_taken_back(number) or (Status.RETURNED if self.is_stopping else None)
            if unstarted_status is None:
                requeued.append(number)
                continue
            (task,) = self._scheduler.ended(runner, [number], now)
            if task is not None:
                self.end(task, unstarted_status)
        if requeued:
            not_requeued = self._scheduler.returned(runner, requeued, now)  # empty, except after an internal error
            self.remember_displaced(not_requeued)

    def runner_ended(
        self,
        runner: int,
        statuses: Sequence[tuple[int, Status]],
        *,
        name: str,
        how: str,
        killed: KillReason | None,
        now: float,
    ) -> None:
        """End or requeue the tasks of a runner that has exited.

        `statuses` has `(number, status)` for each task. The error messages include the runner's `name`, `how` it
        exited, and the reason why it was `killed`, if it was.
        """
        held = self._held_back.pop(runner, {})  # the exit has also stopped any abandoned code
        if held:
            self.ended(runner, list(held.values()), now)
            statuses = [(number, status) for number, status in statuses if number not in held]
        self.recalled(runner, [number for number, status in statuses if status is Status.RETURNED], now)
        started = [(number, status) for number, status in statuses if status is not Status.RETURNED]
        fatal_status = next((status for _, status in started if status in _FATAL_STATUSES), None)
        if fatal_status is not None and len(started) > 1 and self._scheduler.runners.runs_batch_handler(runner):
            why = f"{name} ended ({how})" if killed is None else killed.why
            self._batch_died(runner, [number for number, _ in started], fatal_status, why, now)
            return
        for number, status in started:
            (task,) = self._scheduler.ended(runner, [number], now)
            self._pop_taken_back(number)
            if task is None:
                continue
            if status is Status.LOST and killed is not None:
                text = f"{killed.why}; {name} was killed before {task.handler!r} finished, so the task may have run"
            elif status is Status.LOST:
                text = f"{name} ended ({how}) before it reported the outcome of {task.handler!r}; the task may have run"
            elif killed is not None and killed.number == number:
                text = f"handler {task.handler!r}: {killed.why}; {name} was killed"
            else:
                text = f"{name} ended ({how}) while running {task.handler!r}"
            self._report_runs(runner, (), [task.handler])
            if status in _FATAL_STATUSES:
                self._scheduler.tally.failed(task.handler)
            self.end(task, status, text)
            source = self._scheduler.runners.source(runner)
            if source is not None and status in _FATAL_STATUSES:
                self.deaths.append(Death(source, task, status, text))

    def _batch_died(self, runner: int, numbers: Sequence[int], status: Status, why: str, now: float) -> None:
        """End the tasks of a batch handler's call that took its process down. This counts as one failed run."""
        ended = zip(numbers, self._scheduler.ended(runner, numbers, now), strict=True)
        tasks = {number: task for number, task in ended if task is not None}
        # Any one of the tasks may be the cause. `as_shared` notes that in the outcome's `fault` (the input to the retry
        # policy), so that the tasks may run again.
        template = as_shared(Outcome(0, 0, status, error=why), len(tasks))
        for number, task in tasks.items():
            # A task that was taken back must not rerun, so it gets no `fault`.
            fault = template.fault if self._pop_taken_back(number) is None else None
            self._add(template._replace(seq=task.seq, key=task.key, fault=fault))
        first = next(iter(tasks.values()))
        self._scheduler.tally.failed(first.handler, len(tasks))
        self._scheduler.feedback.batch_failed(first.handler, now)
        self._report_runs(runner, (), [first.handler])
        if (source := self._scheduler.runners.source(runner)) is not None:
            self.deaths.append(Death(source, first, status, template.error or why))


def _after_shutdown(outcome: Outcome, task: Task) -> Outcome:
    """Return the outcome of a run that a shutdown has interrupted. A result and a `RetryLater` request stay valid."""
    is_postponed = outcome.fault is not None and outcome.fault.after_s is not None
    if outcome.status not in (Status.CANCELLED, Status.FAILED) or is_postponed:
        return outcome
    error = f"{WHY_STOPPED}; {task.handler!r} was interrupted, so the task may have run in part"
    return outcome._replace(status=Status.LOST, error=error, fault=None)


def _index_of(numbers: Sequence[int], number: int) -> int:
    index = number - numbers[0]  # tasks usually end in order
    return index if 0 <= index < len(numbers) and numbers[index] == number else numbers.index(number)


def _outcome_from_row(task: Task, row: ResultRow) -> Outcome:
    _, status, result, error, trace, sample, output, fault = row
    wall_s, cpu_s = (sample.wall_s, sample.cpu_s) if sample else (0.0, 0.0)
    if status == Status.RETURNED:
        error = error or None
    return Outcome(task.seq, task.key, Status(status), result, error, trace, wall_s, cpu_s, output, fault)
