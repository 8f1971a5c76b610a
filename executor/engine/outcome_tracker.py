"""One outcome for each accepted task, from what runners report and from how they end. A core: values in, outcomes collected.

The scheduler knows which tasks are in a runner and names each only once, so a result that comes twice, or after a verdict, counts for
nothing. A cancelled task ends as it really ended: if it was done first, it is done.

An outcome is noted before anything is learnt from it, so that a fault in what learns costs no task its outcome.

The outcome of a task with a lease says that nothing of it runs any more, so that it can run elsewhere. When its runner abandons a thread
or coroutine that does not stop, the outcome is held back until that has stopped after all, or the runner is gone.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from operator import itemgetter
from typing import Any, NamedTuple

from quorate.executor.engine.check_outcome import check_outcome
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Source
from quorate.executor.labels.label_rows import HandlerKind
from quorate.executor.runners.messages import ResultRow
from quorate.executor.runners.verdicts import KillReason
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.task import Fault, Outcome, Sample, Status, Task

_FAILURES = (Status.FAILED, Status.TIMED_OUT)
DEATHS_MAX = 100
LONG_S = 0.001  # whoever looks wants to know how long it ran
_DEATHS = (Status.DIED, Status.TIMED_OUT)
_NOT_BEGUN = (Status.RETURNED, Status.EXPIRED)

# The hot path: an outcome that says nothing but "done", made without going through the class's own constructor (0.1 us instead of 0.3).
_new = tuple.__new__
_DONE = Outcome(0, 0, Status.DONE)[2:]
_SEQ = itemgetter(Task._fields.index("seq"))
_HANDLER_KIND = itemgetter(*(Task._fields.index(name) for name in ("handler", "kind")))


class RunReport(NamedTuple):
    """Handlers of which runs in a runner of this source went well, and failed; each as often as it did."""

    source: Source
    well: Collection[str]
    badly: Collection[str]


class Death(NamedTuple):
    """A run whose process ended before it could say how; `source`: of that process."""

    source: Source
    task: Task
    status: Status
    why: str


class OutcomeTracker:
    """`splits`: tasks that returned None and printed nothing are reported apart, by their seqs. `counts`: outcomes since the start.
    `is_stopping`: what never began is not run any more, but RETURNED. `is_watching`: runs that went well are reported in `reports` too.
    `deaths`: not told to another worker yet; the oldest are left out while there is none. `run_times`: seq and seconds of those that are
    reported by their seqs and ran for `LONG_S` or more."""

    def __init__(self, scheduler: Scheduler, *, splits: bool = False) -> None:
        self.outcomes: list[Outcome] = []  # not reported yet
        self._done: list[int] = []  # the same, by seq
        self.run_times: list[tuple[int, float]] = []
        self._splits = splits
        self.counts = dict.fromkeys(Status, 0)
        self.is_stopping = False
        self.asked = 0  # checks, ever
        self.is_watching = False
        self.reports: list[RunReport] = []
        self.deaths: deque[Death] = deque(maxlen=DEATHS_MAX)
        self._checks: dict[int, tuple[str, Handler | None]] = {}  # seq -> of this handler, declared so
        self._scheduler = scheduler
        # Number of a task that is taken back -> its runner, and how it ends if it had not begun.
        self._taken_back: dict[int, tuple[int, Status]] = {}
        self._kill_at_s: dict[int, float] = {}  # of these, those that may be killed for it
        self._displaced: dict[int, Task] = {}  # by seq
        self._held_back: dict[int, dict[int, Outcome]] = {}  # runner -> number

    def end(self, task: Task, status: Status, error: str | None = None) -> None:
        """It ends without a runner."""
        self._add(Outcome(task.seq, task.key, status, None, error))

    def displaced(self, tasks: Sequence[Task]) -> None:
        """These wait, and the scheduler may not know them any more, because of a fault of its own."""
        self._displaced.update((task.seq, task) for task in tasks)

    def stop(self) -> None:
        """What waits is RETURNED, and what turns out not to have begun will be."""
        self.is_stopping = True
        waiting, self._displaced = self._displaced, {}
        waiting.update((task.seq, task) for task in self._scheduler.take_all())
        for task in waiting.values():
            self.end(task, Status.RETURNED)

    def expect_check(self, seq: int, handler: str, declared: Handler | None) -> None:
        """What ends under this number is the check of `handler`."""
        self._checks[seq] = handler, declared

    def take(self) -> tuple[list[Outcome], list[int]]:
        """What is not reported yet: outcomes, and seqs of those reported apart. Of checks they are the answers, and count for nothing
        else."""
        outcomes, self.outcomes = self.outcomes, []
        done, self._done = self._done, []
        if self._checks:
            for at, outcome in enumerate(outcomes):
                check = self._checks.pop(outcome.seq, None)
                if check is not None:
                    outcomes[at] = check_outcome(outcome, *check)
                    self.counts[outcome.status] -= 1
                    self.asked += 1
        return outcomes, done

    def _add(self, outcome: Outcome) -> None:
        self.counts[outcome.status] += 1
        self.outcomes.append(outcome)

    # Tasks that are taken back.

    def take_back(
        self, seqs: Collection[int], unbegun: Status, now: float, kill_after_s: float | None
    ) -> tuple[list[Task], list[tuple[int, int]]]:
        """Those that waited have ended as `unbegun`. Of the others runner and number: interrupt them; one that had not begun ends so
        too."""
        waiting = self._scheduler.backlog.withdraw(lambda task: task.seq in seqs, now)
        for task in waiting:
            self.end(task, unbegun)
        sent = self._scheduler.find(seqs) if len(waiting) < len(seqs) else []
        for runner, number in sent:
            self._taken_back[number] = runner, unbegun
            if kill_after_s is not None:
                self._kill_at_s[number] = now + kill_after_s
        return waiting, sent

    def hold(self, lease: int, now: float) -> None:
        """No other lease is held: what waits for one is returned."""
        for task in self._scheduler.backlog.withdraw(lambda task: task.lease not in (0, lease), now):
            self.end(task, Status.RETURNED)

    def overdue(self, now: float) -> list[tuple[int, int]]:
        """Runner and number of interrupted tasks that may be killed now; each once."""
        due = [number for number, at_s in self._kill_at_s.items() if now >= at_s]
        for number in due:
            del self._kill_at_s[number]
        return [(self._taken_back[number][0], number) for number in due]

    def _forget(self, number: int) -> Status | None:
        """How it ends if it had not begun, if it was taken back."""
        self._kill_at_s.pop(number, None)
        return self._taken_back.pop(number, (0, None))[1]

    # What runners report.

    def done(self, runner: int, numbers: Sequence[int], samples: Sequence[Sequence[Any]], now: float) -> None:
        """These returned None and printed nothing; `samples`: number and fields of some of them."""
        found = self._scheduler.ended(runner, numbers, now)
        tasks = [task for task in found if task is not None]
        if self._splits and not self._checks:
            self._done += map(_SEQ, tasks)
            for number, wall_s, *_ in samples:
                if wall_s >= LONG_S and (task := found[_place(numbers, number)]) is not None:
                    self.run_times.append((task.seq, wall_s))
        else:
            self.outcomes += self._outcomes(tasks, numbers, samples)
        if self.is_watching:
            self._report(runner, {task.handler for task in tasks}, ())
        self.counts[Status.DONE] += len(tasks)
        kinds = set(map(_HANDLER_KIND, tasks))
        if len(kinds) == 1:
            ((handler, kind),) = kinds
            taken = [Sample(*row[1:]) for row in samples]
            self._scheduler.tally.done(handler, len(tasks))
            self._scheduler.measured(handler, kind, taken, len(tasks), now)
        else:
            by_number = dict(zip(numbers, found, strict=True))
            counts = Counter((task.handler, task.kind) for task in tasks)
            for (handler, _), count in counts.items():
                self._scheduler.tally.done(handler, count)
            self._measure(counts, [(by_number[row[0]], row[1:]) for row in samples], {}, now)
        if self._taken_back:
            for number in numbers:
                self._forget(number)

    @staticmethod
    def _outcomes(tasks: Sequence[Task], numbers: Sequence[int], samples: Sequence[Sequence[Any]]) -> list[Outcome]:
        outcomes = [_new(Outcome, (task[0], task[1], *_DONE)) for task in tasks]
        if len(tasks) == len(numbers):
            for number, wall_s, cpu_s, *_ in samples:
                at = _place(numbers, number)
                outcomes[at] = outcomes[at]._replace(wall_s=wall_s, cpu_s=cpu_s)
        return outcomes

    def ended(self, runner: int, rows: Sequence[ResultRow], now: float) -> None:
        self._take_in(runner, rows, now, is_abandoned=False)

    def abandoned(self, runner: int, rows: Sequence[ResultRow], now: float) -> bool:
        """It is known how these ended, but their code still runs. True: one of them had a lease, so its outcome has to wait."""
        return self._take_in(runner, rows, now, is_abandoned=True)

    def _take_in(self, runner: int, rows: Sequence[ResultRow], now: float, *, is_abandoned: bool) -> bool:
        """True: some outcome is held back."""
        tasks = self._scheduler.ended(runner, [row[0] for row in rows], now)
        counts: Counter[HandlerKind] = Counter()
        timed_out: Counter[HandlerKind] = Counter()
        samples: list[tuple[Task | None, Sequence[Any]]] = []
        badly: list[str] = []
        stopped: Counter[str] = Counter()  # neither done nor failed
        is_any_held = False
        for task, row in zip(tasks, rows, strict=True):
            if task is None:
                continue
            number, sample = row[0], row[5]
            outcome = _outcome(task, row)
            if outcome.status not in _NOT_BEGUN:
                counts[task.handler, task.kind] += 1
                timed_out[task.handler, task.kind] += outcome.status is Status.TIMED_OUT
                if outcome.status in _FAILURES:
                    badly.append(task.handler)
                elif outcome.status is not Status.DONE:
                    stopped[task.handler] += 1
                if sample:
                    samples.append((task, sample))
            if is_abandoned and task.lease:
                is_any_held = True
                self._held_back.setdefault(runner, {})[number] = outcome
                continue
            unbegun = self._forget(number) if self._taken_back else None
            if unbegun is not None and outcome.status is Status.RETURNED:
                outcome = outcome._replace(status=unbegun)
            self._add(outcome)
        if badly or self.is_watching:
            self._report(runner, {handler for handler, _ in counts} - set(badly), badly)
        self._tally(counts, Counter(badly), stopped)
        self._measure(counts, samples, timed_out, now)
        return is_any_held

    def _tally(self, counts: Mapping[HandlerKind, int], badly: Counter[str], stopped: Counter[str]) -> None:
        tally = self._scheduler.tally
        for (handler, _), count in counts.items():
            tally.done(handler, count)
        for handler, count in (badly + stopped).items():
            tally.done(handler, -count)
        for handler, count in badly.items():
            tally.failed(handler, count)

    def abandoned_stopped(self, runner: int, numbers: Sequence[int]) -> None:
        """The code of these that were abandoned has ended after all."""
        held = self._held_back.get(runner, {})
        for number in numbers:
            outcome = held.pop(number, None)
            if outcome is not None:
                self._forget(number)
                self._add(outcome)

    def _report(self, runner: int, well: Collection[str], badly: Collection[str]) -> None:
        source = self._scheduler.source(runner)
        if source is not None:
            self.reports.append(RunReport(source, well, badly))

    def _measure(
        self,
        counts: Mapping[HandlerKind, int],
        samples: Sequence[tuple[Task | None, Sequence[Any]]],
        timed_out: Mapping[HandlerKind, int],
        now: float,
    ) -> None:
        by_kind: dict[HandlerKind, list[Sample]] = {each: [] for each in counts}
        for task, fields in samples:
            if task is not None:
                by_kind[task.handler, task.kind].append(Sample(*fields))
        for each, taken in by_kind.items():
            self._scheduler.measured(*each, taken, counts[each], now, timed_out=timed_out.get(each, 0))

    def unsendable(self, runner: int, number: int, why: str, now: float) -> None:
        """A value in it cannot be sent to a runner."""
        (task,) = self._scheduler.ended(runner, [number], now)
        if task is not None:
            text = f"task {task.seq} of {task.handler!r} cannot be sent to a worker: {why}"
            self.end(task, Status.FAILED, text)

    def recalled(self, runner: int, numbers: Sequence[int], now: float) -> None:
        """These never began."""
        back: list[int] = []
        for number in numbers:
            unbegun = self._forget(number) or (Status.RETURNED if self.is_stopping else None)
            if unbegun is None:
                back.append(number)
                continue
            (task,) = self._scheduler.ended(runner, [number], now)
            if task is not None:
                self.end(task, unbegun)
        if back:
            self.displaced(self._scheduler.returned(runner, back, now))

    def runner_ended(
        self,
        runner: int,
        verdicts: Sequence[tuple[int, Status]],
        *,
        name: str,
        how: str,
        killed: KillReason | None,
        now: float,
    ) -> None:
        """`name` of the runner and `how` it ended are for people."""
        self.recalled(runner, [number for number, status in verdicts if status is Status.RETURNED], now)
        for number, status in verdicts:
            if status is Status.RETURNED:
                continue
            (task,) = self._scheduler.ended(runner, [number], now)
            self._forget(number)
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
            self._report(runner, (), [task.handler])
            if status in _DEATHS:
                self._scheduler.tally.failed(task.handler)
            self.end(task, status, text)
            source = self._scheduler.source(runner)
            if source is not None and status in _DEATHS:
                self.deaths.append(Death(source, task, status, text))
        self.abandoned_stopped(runner, tuple(self._held_back.get(runner, ())))
        self._held_back.pop(runner, None)


def _place(numbers: Sequence[int], number: int) -> int:
    at = number - numbers[0]  # mostly they ended in order
    return at if 0 <= at < len(numbers) and numbers[at] == number else numbers.index(number)


def _outcome(task: Task, row: ResultRow) -> Outcome:
    _, status, result, error, trace, sample, output, fault = row
    wall_s, cpu_s = sample[:2] if sample else (0.0, 0.0)
    fault = fault and Fault(*fault)
    return Outcome(task.seq, task.key, Status(status), result, error, trace, wall_s, cpu_s, output, fault)
