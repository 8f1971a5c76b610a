"""Explains a task's state in sentences, such as why it has not run or ran twice, for `quorate explain`.

The node that answers collects what it knows in `TaskFacts`, and `explain` turns that into sentences, each with a
machine-readable *code*. The first sentence says where the task is. The others give further obstacles and advice.

A task first waits in Kafka, in a delay tier if it is delayed. A task that is due is dispatched to a node's executor,
which queues it in its lane until a worker is free. Why a due task waits is not worked out here: the nodes record it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

from quorate.cluster.node.dependencies.reports import Awaited, awaited_sentence
from quorate.cluster.node.limits.limit_commands import Change
from quorate.cluster.node.load.backlog_counts import LaneBacklog
from quorate.cluster.node.retries.retry_record import last_error, last_traceback
from quorate.cluster.values.formats.deletion_record import Deletion, summary
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.cluster.values.task import TaskDescription, TaskState, TaskStatus
from quorate.cluster.values.timing import WhenDue
from quorate.cluster.values.views import DependenciesView, DependentsView, ExplainView, RunView, WhyView
from quorate.executor import TaskPlace
from quorate.executor.internal_api import RunningTask

GUARANTEES = "docs/use/guarantees.md"
CANCELLABLE = (TaskState.RUNNING, TaskState.WAITING, TaskState.RETRYING, TaskState.DELAYED)
ADVICE = {
    Cause.FAILING_WORKERS: "`quorate handlers list` and the node's log have the details",
    Cause.MEMORY: "add memory, or reduce --workers",
    Cause.PARENTS: "a task that is submitted with `after` waits without a worker or a limit",
    Cause.BUSY: "`quorate lanes` shows the backlog; add nodes or workers to reduce it",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFacts:
    """What the responding node knows about one task.

    Attributes:
        envelope: The content of an unfinished task's Kafka record, if it was found.
        description: The task's description, if it was found.
        overdue_ms: The time at which the task became due, if it is nevertheless still in a delay tier. Otherwise 0.
        lane: The lane in which it waits, or "" if unknown.
        paused: The operators' commands that have paused its handler, lane or tenant.
        purged: The operators' commands that have dropped the queued tasks of its handler, lane or tenant.
        is_handler_known: Whether some node has its handler.
        in_executor: Its state in this node's executor, queued or running, if it was dispatched here.
        reasons: What the nodes have recorded about its wait, most important first.
        backlog: The backlog of its lane in the cluster.
        is_cancel_requested: Whether a cancellation is recorded that no node has completed yet.
        is_search_complete: Whether the search for its record finished in time.
        in_doubt_since_ms: Since when it has been in doubt.
        runs: Its past runs, newest first.
        has_all_runs: Whether the search of the history finished in time.
        tenant: The digest of its tenant ID, if that is known.
        longest_running: The longest-running task in its lane on this node.
        waits_for: The first unfinished task with its order key, unless that is the task itself.
        predecessors: How many unfinished tasks with its order key come before it.
        awaited: The unfinished tasks that it was submitted to run after.
        dependencies: The states of all tasks that it runs after.
        dependents: The tasks that wait for it.
        deletions: The unfinished records that Kafka is known to have deleted since its key was issued.
        retried_as: The key of the task that retries a dead one, or 0.
    """

    status: TaskStatus
    now_ms: int
    envelope: Envelope | None = None
    description: TaskDescription | None = None
    overdue_ms: int = 0
    lane: str = ""
    paused: Sequence[Change] = ()
    purged: Sequence[Change] = ()
    is_handler_known: bool = True
    in_executor: TaskPlace | None = None
    reasons: Sequence[Reason] = ()
    backlog: LaneBacklog | None = None
    has_leader: bool = True
    is_cancel_requested: bool = False
    is_search_complete: bool = True
    in_doubt_since_ms: int = 0
    runs: Sequence[RunView] = ()
    has_all_runs: bool = True
    tenant: str = ""
    longest_running: RunningTask | None = None
    waits_for: TaskStatus | None = None
    predecessors: int = 0
    awaited: Awaited | None = None
    dependencies: DependenciesView | None = None
    dependents: DependentsView | None = None
    deletions: Sequence[Deletion] = ()
    retried_as: int = 0

    @property
    def handler(self) -> str:
        return "" if self.description is None else self.description.handler

    @property
    def submitted_ms(self) -> int:
        return 0 if self.description is None else self.description.submitted_ms


def explain(facts: TaskFacts, utc_offset_s: int) -> tuple[WhyView, ...]:
    """Return the explanation, with times shown in the zone that is `utc_offset_s` east of UTC."""
    return tuple(WhyView(code=code, sentence=sentence) for code, sentence in _Explainer(facts, utc_offset_s).all())


def explain_view(facts: TaskFacts, utc_offset_s: int) -> ExplainView:
    """Return the explanation together with the task's description, runs, arguments and last error."""
    status, envelope = facts.status, facts.envelope
    error, traceback = ("", "") if envelope is None else (last_error(envelope), last_traceback(envelope))
    if status.state is TaskState.DEAD:
        error, _, traceback = status.full_error.partition("\n")
    # The status says "running" even while the task is still queued in the executor.
    is_queued = facts.in_executor is not None and facts.in_executor.running_s is None
    return ExplainView(
        key=status.key,
        state=(TaskState.WAITING if is_queued else status.state).value,
        handler=facts.handler,
        submitted_ms=facts.submitted_ms,
        whys=explain(facts, utc_offset_s),
        runs=tuple(facts.runs),
        error=error,
        traceback=traceback,
        arguments=None if envelope is None or status.state is TaskState.DEAD else envelope.arguments,
        description=facts.description,
        dependencies=facts.dependencies,
        dependents=facts.dependents,
        retried_as=facts.retried_as,
    )


class _Explainer:
    """Builds the `(code, sentence)` pairs for one task. These are the codes, besides those of `Cause`.

    - `delayed`, `retrying`: The task is not due until the time shown.
    - `overdue`: The task is due, but the node that owns its partition has not taken it from the delay topic yet.
    - `next`: The task is queued, and no node reports a reason to hold it back.
    - `between`: The task is on a node, and is waiting for its worker, the ledger or Kafka.
    - `running`: The task is running. The duration and the process are shown.
    - `in-doubt`: The task needs an operator's decision. See docs/operate/dead-letter-queue.md#tasks-in-doubt.
    - `taken-over-soon`: The task was on a node or worker that is gone, and will be taken over.
    - `cancel-requested`: The task will be cancelled when its run has stopped, or when it has been taken over.
    - `not-submitted`: The task is not queued in Kafka. It was never submitted, or has just been stored or started.
    - `deleted`: The task is not queued in Kafka, which has deleted unfinished tasks. See
      docs/operate/kafka.md#deleted-tasks.
    - `not-found`: The task is waiting, but the backlog was too large to find its record in time.
    - `done`, `dead`, `cancelled`, `purged`, `expired`: The task has ended.
    - `advice`: The task is dead. The commands to inspect and retry it are shown.
    - `retried`: The task is dead, and an operator has retried it under the key shown.
    - `duplicate`: The key was not used, because its task is a duplicate of the task shown.
    - `unknown`: The task does not exist, or its outcome was lost with the ledger. See
      docs/operate/backups.md#recover-from-a-lost-ledger.
    - `ran-twice`: The task ran to completion more than once.
    - `lost-attempt`: An attempt has no outcome, because its worker was lost.
    - `unseen-attempt`: An attempt has no outcome, because its node died or was disconnected.
    - `failed-before`: An earlier attempt failed, and the task was retried.
    - `runs-missing`: The history could not be searched in time, so the list of runs may be incomplete.
    """

    def __init__(self, facts: TaskFacts, utc_offset_s: int) -> None:
        self._facts = facts
        self._zone = timezone(timedelta(seconds=utc_offset_s))

    def all(self) -> Iterator[tuple[str, str]]:
        facts, status = self._facts, self._facts.status
        match status.state:
            case TaskState.UNKNOWN:
                yield "unknown", status.error or "no task has this key: the key was never issued"
                return
            case TaskState.DONE:
                yield "done", "the task succeeded" + self._last_run_text(RunState.DONE)
            case TaskState.DEAD:
                yield from self._dead()
            case TaskState.CANCELLED:
                yield from self._cancelled()
            case TaskState.EXPIRED:
                when = self._last_run_text(RunState.EXPIRED)
                yield "expired", f"the task expired{when} before it could start, and will not run"
            case TaskState.IN_DOUBT:
                since = f" since {self._format_time(facts.in_doubt_since_ms)}" if facts.in_doubt_since_ms else ""
                yield (
                    "in-doubt",
                    f"the task {'has been' if since else 'is'} in doubt{since}: "
                    f"the outcome of attempt {status.attempt} is unknown, and the check "
                    f"could not determine whether it took effect ({status.error}). Find out, then run "
                    f"`quorate doubt resolve {status.key} --executed` if it did, or use `--retry` if it did not",
                )
            case TaskState.RUNNING:
                yield from self._dispatched()
            case TaskState.DELAYED | TaskState.RETRYING | TaskState.WAITING:
                yield from self._waiting()
        if facts.is_cancel_requested and status.state in CANCELLABLE:
            yield (
                "cancel-requested",
                "the cancellation is recorded, and no new attempt will start: the task ends when its run has stopped, "
                "or when a worker or node has taken it over",
            )
        if facts.has_all_runs:
            yield from self._repeated_runs()
        else:
            yield "runs-missing", f"the history was not searched completely in time: see `quorate tasks {status.key}`"

    # -- waiting tasks

    def _waiting(self) -> Iterator[tuple[str, str]]:
        facts, status = self._facts, self._facts.status
        is_due = status.due_ms <= facts.now_ms
        if status.state is TaskState.RETRYING:
            why = f": {_first_line(status.error)}" if status.error else ""
            then = "" if is_due else f". The next attempt is at {self._format_time(status.due_ms)}"
            yield "retrying", f"attempt {status.attempt} failed{why}{then}"
        elif not is_due:
            then = "will run" if status.when_due == WhenDue.RUN else "will be queued in its lane"
            yield "delayed", f"the task is delayed and {then} at {self._format_time(status.due_ms)}"
        obstacles = self._all_obstacles("the task is queued")
        if is_due and facts.deletions and facts.envelope is None and facts.is_search_complete:
            yield (
                "deleted",
                f"Kafka has no record of the task, and {summary(facts.deletions)}. If the task was accepted before "
                f"then, it is lost: run `quorate cancel {status.key}`, and submit it again",
            )
        elif not obstacles and status.state is TaskState.WAITING and status.attempt:
            # An attempt has started, but the task is neither running nor waiting for a retry.
            where = f"on {status.node}" if status.node else "on a node that is gone"
            yield (
                "taken-over-soon",
                f"attempt {status.attempt} {where} ended without reporting an outcome; "
                "a node or worker that has its handler will take the task over",
            )
        elif is_due and not obstacles:
            yield self._queued()
        yield from obstacles

    def _all_obstacles(self, subject: str) -> list[tuple[str, str]]:
        """Return one sentence for each code. Busy workers are mentioned only if nothing else holds the task back."""
        found = dict.fromkeys(self._obstacles())
        codes = {code for code, _ in found}
        for reason in self._facts.reasons:
            if (code := reason.cause.task_code) not in codes and not (reason.cause is Cause.BUSY and found):
                codes.add(code)
                found[code, f"{subject}: {self._reason_text(reason)}"] = None
        return list(found)

    def _reason_text(self, reason: Reason) -> str:
        text, backlog = reason.text, self._facts.backlog
        if reason.until_ms:
            text += f", so it cannot start before {self._format_time(reason.until_ms)}"
        if reason.cause is Cause.BUSY:
            if backlog is not None and backlog.records > 1:
                work = f" (about {_duration(backlog.seconds)} of work)" if backlog.seconds >= 1 else ""
                text += f", with {backlog.records - 1} other tasks{work}"
            text += self._longest_running_text()
        advice = "see `quorate limit list`" if reason.limit else ADVICE.get(reason.cause)
        return f"{text}; {advice}" if advice else text

    def _obstacles(self) -> Iterator[tuple[str, str]]:
        """Yield the obstacles that the ledger shows. They apply even to a task that is not due."""
        facts = self._facts
        if not facts.has_leader:
            yield (
                "no-majority",
                "the cluster has no quorum and no leader, so tasks cannot be claimed or marked as executed. "
                "`quorate nodes` shows which nodes are missing",
            )
        if (first := facts.waits_for) is not None:
            more = f", and for {facts.predecessors - 1} more after that one" if facts.predecessors > 1 else ""
            option = "debounce" if facts.envelope is not None and facts.envelope.revision else "order"
            yield (
                "order",
                f"the task is waiting for task {first.key}, which has the same {option} key and is {first.state.value}{more}: "
                f"see `quorate explain {first.key}`",
            )
        if facts.awaited is not None:
            yield "after", awaited_sentence(facts.awaited)
        for pause in facts.paused:
            kind, name = pause.subject.kind, pause.subject.name
            yield (
                f"{kind}-paused",
                f"{kind} {name!r} was paused by {pause.who} at {self._format_time(pause.at_ms)}: "
                f"resume it with `quorate resume {pause.subject}`",
            )
        if facts.handler and not facts.is_handler_known:
            yield (
                "no-handler",
                f"no node has a handler {facts.handler!r}: deploy it, or send its tasks to another handler with "
                f"`quorate handlers rename {facts.handler} NEW`",
            )

    def _queued(self) -> tuple[str, str]:
        """Explain a task that is due, and that nothing is recorded to hold back."""
        facts = self._facts
        if facts.overdue_ms:
            return (
                "overdue",
                f"the task has been due since {self._format_time(facts.overdue_ms)}, but is still in a delay topic. If this lasts, "
                "the node that owns its partition is behind, restarting or unable to reach Kafka (see `quorate nodes`)",
            )
        if facts.lane:
            return "next", f"the task is queued in lane {facts.lane}, and no node reports a reason to hold it back"
        if not facts.is_search_complete:
            return (
                "not-found",
                "the task is waiting, but the backlog is too large to find its record in time: try again",
            )
        return (
            "not-submitted",
            "the key was issued, but no task with this key is queued in Kafka: either it has just been stored or started, "
            "or it was never submitted (a client reserved the key and did not use it, or the submit failed)",
        )

    # -- dispatched tasks

    def _dispatched(self) -> Iterator[tuple[str, str]]:
        status, in_executor = self._facts.status, self._facts.in_executor
        where = f"on {status.node}" if status.node else "on a node"
        if in_executor is None:
            yield "running", f"the task is running or queued {where}"
        elif in_executor.running_s is not None:
            process = f" in process {in_executor.pid}" if in_executor.pid else ""
            text = f"the task has been running {where}{process} for {_duration(in_executor.running_s)}"
            if progress := status.progress:
                total = f" of {progress.total:g}" if progress.total else ""
                text += f"; progress: {progress.done:g}{total} {progress.note}".rstrip()
            yield "running", text
        else:
            yield from self._all_obstacles(f"the task is queued {where}") or [
                ("between", f"the task is {where}, and waits for a reply from its worker, the ledger or Kafka")
            ]

    def _longest_running_text(self) -> str:
        """Return a sentence to append about the lane's longest-running task, or ""."""
        task = self._facts.longest_running
        return f". The longest-running task is {task.handler} {task.key} ({_duration(task.running_s)})" if task else ""

    # -- finished tasks

    def _dead(self) -> Iterator[tuple[str, str]]:
        status = self._facts.status
        died = self._last_run_text(RunState.DEAD, RunState.ABANDONED)
        yield "dead", f"the task failed permanently{died}: {_first_line(status.error)}"
        if new_key := self._facts.retried_as:
            yield "retried", f"an operator has retried it as task {new_key}: see `quorate explain {new_key}`"
            return
        dependencies = self._facts.dependencies
        flag = " --with-dependencies" if dependencies is not None and dependencies.dead else ""
        yield (
            "advice",
            f"see the details with `quorate dead show {status.key}`, or retry the task with "
            f"`quorate dead retry {status.key}{flag}`",
        )

    def _cancelled(self) -> Iterator[tuple[str, str]]:
        # A purge drops only the tasks that were submitted before it. `submitted_ms` is 0 if that time is unknown.
        submitted_ms = self._facts.submitted_ms
        purge = next((change for change in self._facts.purged if 0 < submitted_ms <= change.at_ms), None)
        if error := self._facts.status.error:
            yield "duplicate", error
        elif purge is None:
            yield "cancelled", "the task was cancelled" + self._last_run_text(RunState.CANCELLED)
        else:
            when = self._format_time(purge.at_ms)
            yield "purged", f"{purge.who} purged {purge.subject} at {when}, before the task ran"

    def _last_run_text(self, *states: RunState) -> str:
        """Return " at TIME on NODE after DURATION" for the newest run in one of these states, or ""."""
        run = next((run for run in self._facts.runs if run.state in states), None)
        if run is None:
            return ""
        took = f" after {_duration(run.run_s)}" if run.run_s else ""
        return f" at {self._format_time(run.ended_ms)} on {run.node}{took}"

    def _repeated_runs(self) -> Iterator[tuple[str, str]]:
        """Explain repeated runs: duplicate completions, attempts without an outcome, and earlier failures."""
        runs = [run for run in reversed(self._facts.runs) if run.attempt]  # oldest first; attempts count from 1
        completions = [run for run in runs if run.state == RunState.DONE]
        if len(completions) > 1:
            text = " and ".join(f"at {self._format_time(run.ended_ms)} on {run.node}" for run in completions)
            yield (
                "ran-twice",
                f"the task ran to completion {len(completions)} times, {text}: "
                "the first node was stopped or disconnected before "
                "a quorum had marked the task as executed, so it was delivered again. The at-least-once guarantee allows this; "
                f"to prevent it, use exactly-once with a check (see {GUARANTEES})",
            )
        for run in runs:
            if run.state == RunState.LOST:
                yield (
                    "lost-attempt",
                    f"attempt {run.attempt} has no outcome: its worker {run.node} was lost at "
                    f"{self._format_time(run.ended_ms)}, before or during the run",
                )
        # A gap in the attempt numbers is an attempt that started but never reported an outcome.
        seen = {run.attempt for run in runs}
        if unseen := sorted(set(range(1, max(seen, default=0))) - seen):
            which = ", ".join(map(str, unseen))
            yield (
                "unseen-attempt",
                f"attempt {which} has no recorded outcome: its node died or was disconnected before or during the run",
            )
        failed = [run for run in runs if run.state == RunState.FAILED]
        if failed and self._facts.status.state not in (TaskState.RETRYING, TaskState.DEAD):
            times = "once" if len(failed) == 1 else f"{len(failed)} times"
            yield (
                "failed-before",
                f"the task failed {times} earlier and was retried; last error: {_first_line(failed[-1].error)}",
            )

    # -- formatting

    def _format_time(self, at_ms: int) -> str:
        """Format a local time, with the date unless it is today, and with the remaining time if it is in the future."""
        at = datetime.fromtimestamp(at_ms / 1000, UTC).astimezone(self._zone)
        today = datetime.fromtimestamp(self._facts.now_ms / 1000, UTC).astimezone(self._zone).date()
        text = f"{at:%H:%M:%S}" if at.date() == today else f"{at:%Y-%m-%d %H:%M:%S}"
        ahead_s = (at_ms - self._facts.now_ms) / 1000
        return f"{text} (in {_duration(ahead_s)})" if ahead_s > 0 else text


def _first_line(error: str | None) -> str:
    return (error or "no reason is recorded").partition("\n")[0]


def _duration(seconds: float) -> str:
    for unit, size_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size_s:
            return f"{seconds / size_s:.3g} {unit}"
    return f"{seconds:.3g} s"
