"""The runs that a worker holds, from their arrival until the ledger has recorded their outcomes.

A host can disappear at any moment. The worker therefore keeps each run's ticket and outcome until it is `Settled`. It
shows the tickets to its next host, which *adopts* the runs whose claims still stand and gets their outcomes again.
The others are dropped. One that is dropped before it has ended is an *orphan*, and is stopped.

A host reports that a cancelled task had started only after it has recorded the outcome, and can disappear in between.
The worker therefore remembers the keys of its interrupted runs beyond `Settled`, and shows them to each new host.

This module does no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from quorate.cluster.values.workers.protocol import INTERRUPTED_MAX, Held, Report, parts
from quorate.cluster.worker.recent_logs import RecentLogs
from quorate.executor import Answer, CheckResult, LogPart, Outcome, Status, Task
from quorate.executor.internal_api import part_bytes

LEASE_LOST = "the worker could not renew its lease"
_NEVER_STARTED = (Status.RETURNED, Status.EXPIRED, Status.UNKNOWN_HANDLER)
_NOT_CHECKED = CheckResult(Answer.UNKNOWN)
_OUTCOME_BYTES = 100  # without its result and texts


@dataclass(slots=True)
class _Run:
    """`ticket` is empty for a check. `end` is the outcome, or only the run time if the handler has returned None."""

    ticket: bytes
    handler: str
    kind: str
    needs_lease: bool
    end: Outcome | float | None = None
    is_stopped: bool = False
    has_lost_lease: bool = False
    is_acknowledged: bool = False
    log_run: int = 0  # the `LogPart.run` of its log

    @property
    def was_interrupted(self) -> bool:
        """Whether a host has stopped this run, and its outcome shows that it had started."""
        has_started = isinstance(self.end, Outcome) and self.end.status not in _NEVER_STARTED
        return has_started and bool(self.ticket) and self.is_stopped and not self.has_lost_lease


class HeldRuns:
    """The runs and checks, by `Task.seq`, which is the claimed key.

    Attributes:
        active: The handlers and kinds whose runs have arrived or ended. The caller clears it.
        interrupted: See `Hello.interrupted`.
        host_takes_logs: False for a host of 0.7, which needs the output in the outcomes.
    """

    def __init__(self) -> None:
        self.active: set[tuple[str, str]] = set()
        self.interrupted = deque[int](maxlen=INTERRUPTED_MAX)
        self.host_takes_logs = True
        self._logs = RecentLogs()
        self._runs: dict[int, _Run] = {}
        self._unfinished: set[int] = set()  # those that the executor has, including orphans
        self._unreported: dict[int, None] = {}  # in the order in which they ended
        self._refused: list[Outcome] = []
        self._acknowledged: list[int] = []  # those that have not been reported on this connection

    @property
    def has_unfinished(self) -> bool:
        return bool(self._unfinished)

    @property
    def has_unreported(self) -> bool:
        return bool(self._unreported or self._refused or self._acknowledged or self._logs)

    def __len__(self) -> int:
        return len(self._runs)

    def unrecorded(self) -> list[int]:
        """Return the keys of the runs that have started and ended, and that are not `Settled`."""
        ends = ((key, run.end) for key, run in self._runs.items() if run.ticket and run.end is not None)
        return [key for key, end in ends if not (isinstance(end, Outcome) and end.status in _NEVER_STARTED)]

    def handler_of(self, key: int) -> str:
        return self._runs[key].handler if key in self._runs else ""

    def add(self, tasks: Sequence[Task], tickets: Sequence[bytes]) -> list[Task]:
        """Hold the tasks of a `Run`, and return those to pass to the executor. One that has an orphan is returned."""
        accepted = []
        for task, ticket in zip(tasks, tickets or [b""] * len(tasks), strict=True):
            if task.seq in self._unfinished:
                self._refused.append(returned(task, is_check=not ticket))
            else:
                self._runs[task.seq] = _Run(ticket, task.handler, task.kind, bool(task.lease))
                self._unfinished.add(task.seq)
                accepted.append(task)
        return accepted

    def acknowledged(self, keys: Iterable[int]) -> None:
        """Record that these runs must never be repeated. Ignore checks, orphans and runs that have ended."""
        for key in keys:
            if (run := self._runs.get(key)) and run.ticket and run.end is None and not run.is_acknowledged:
                run.is_acknowledged = True
                self._acknowledged.append(key)

    def logged(self, log: Iterable[LogPart]) -> None:
        for part in log:
            if (run := self._runs.get(part.seq)) is not None:
                run.log_run = part.run
                self._logs.add(part)

    def ended(self, outcomes: Iterable[Outcome]) -> None:
        for outcome in outcomes:
            run = self._runs.get(outcome.seq)
            is_lost = run is not None and run.has_lost_lease and outcome.status not in (Status.DONE, *_NEVER_STARTED)
            # The host has not stopped this run, and would take the interruption for a failure or a cancellation.
            self._end(outcome.seq, outcome._replace(status=Status.LOST, error=LEASE_LOST) if is_lost else outcome)

    def done(self, keys: Iterable[int], run_s: dict[int, float]) -> None:
        for key in keys:
            self._end(key, run_s.get(key, 0.0))

    def _end(self, key: int, end: Outcome | float) -> None:
        self._unfinished.discard(key)
        if (run := self._runs.get(key)) is not None:
            run.end = end
            self._unreported[key] = None
            self.active.add((run.handler, run.kind))
            if run.was_interrupted:
                self.interrupted.append(key)

    def stopped(self, keys: Iterable[int]) -> None:
        """Record that the host has stopped these runs."""
        for key in keys:
            if (run := self._runs.get(key)) is not None and not run.is_stopped:
                run.is_stopped = True
                if run.was_interrupted:  # it ended before the host's message arrived
                    self.interrupted.append(key)

    def lose_lease(self) -> list[int]:
        """Return the runs to stop because they need the lease, which is about to end. Each is returned once."""
        runs = ((key, run) for key in self._unfinished if (run := self._runs.get(key)))
        keys = [key for key, run in runs if run.ticket and run.needs_lease and not run.is_stopped]
        for key in keys:
            self._runs[key].is_stopped = self._runs[key].has_lost_lease = True
        return keys

    def settled(self, keys: Iterable[int]) -> None:
        for key in keys:
            if key not in self._unfinished and key not in self._unreported:
                self._runs.pop(key, None)

    def held(self) -> list[Held]:
        """Return the runs to show to a new host. It has no use for a check, which it can simply repeat."""
        return [Held(run.ticket, run.is_stopped, run.end is not None) for run in self._runs.values() if run.ticket]

    def adopted(self, keys: Collection[int]) -> list[int]:
        """Keep only these runs, and report their acknowledgments, logs and outcomes again. Return the new orphans."""
        orphans = sorted(self._unfinished & self._runs.keys() - set(keys))
        self._runs = {key: self._runs[key] for key in keys if key in self._runs}
        self._unreported = {key: None for key, run in self._runs.items() if run.end is not None}
        self._acknowledged = [key for key, run in self._runs.items() if run.is_acknowledged]
        self._refused = []
        self._logs.send_again({run.log_run for run in self._runs.values()})
        return orphans

    def take_reports(self) -> list[Report]:
        """Return the acknowledgments, the logs and then the outcomes that have not been sent on this connection."""
        outcomes, self._refused = self._refused, []
        done: list[int] = []
        run_times: list[tuple[int, float]] = []
        for key in self._unreported:
            run = self._runs[key]
            if isinstance(run.end, Outcome):
                is_logged = run.end.output and self.host_takes_logs
                outcomes.append(run.end._replace(output=None) if is_logged else run.end)
            else:
                done.append(key)
                if run.end:
                    run_times.append((key, run.end))
            if not run.ticket:
                del self._runs[key]
        self._unreported = {}
        reports = [Report(acknowledged=self._acknowledged)] if self._acknowledged else []
        self._acknowledged = []
        if (log := self._logs.take()) and self.host_takes_logs:
            reports += (Report(log=log[part]) for part in parts(map(part_bytes, log)))
        reports += (Report(outcomes=outcomes[part]) for part in parts(map(_size, outcomes)))
        return [*reports, Report(done=done, run_times=run_times)] if done else reports


def returned(task: Task, *, is_check: bool) -> Outcome:
    """Return the outcome of a run or a check that has not reached the executor."""
    return Outcome(task.seq, task.key, Status.RETURNED, checked=_NOT_CHECKED if is_check else None)


def _size(outcome: Outcome) -> int:
    fault = outcome.fault
    values = outcome.result, outcome.error, outcome.traceback, outcome.output, fault and fault.next_arguments
    return _OUTCOME_BYTES + sum(len(value) for value in values if value) + (len(fault.next_after) if fault else 0)
