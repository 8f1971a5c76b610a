"""Explains a task's state in sentences, such as why it has not run or ran twice, for `quorate explain`.

The node that answers collects what it knows in `TaskFacts`, and `explain` turns that into sentences, each with a
machine-readable *code*. The first sentence says where the task is. The others give further obstacles and advice.

A task first waits in Kafka, in a delay tier if it is delayed. A task that is due is dispatched to a node's executor,
which queues it in its lane until a worker is free.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

from quorate.cluster.node.limits.limit_commands import Change, Kind
from quorate.cluster.node.load.backlog_counts import LaneBacklog
from quorate.cluster.node.permits.awaited import Awaited
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.cluster.values.timing import WhenDue
from quorate.cluster.values.views import RunView, WhyView
from quorate.executor import LaneStatistics, TaskPlace
from quorate.executor.stats import RunningTask

GUARANTEES = "docs/use/guarantees.md"


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFacts:
    """What the responding node knows about one task.

    Attributes:
        handler: Empty if the task's record was not found.
        envelope: The content of an unfinished task's Kafka record, if it was found.
        overdue_ms: The time at which the task became due, if it is nevertheless still in a delay tier. Otherwise 0.
        lane: The lane in which it waits, or "" if unknown.
        paused: The operators' commands that have paused its handler, lane or tenant.
        purged: The operators' commands that have dropped the queued tasks of its handler, lane or tenant.
        is_handler_known: Whether some node has its handler.
        in_executor: Its state in this node's executor, queued or running, if it was dispatched here.
        local_handler_load: For a task that has not been dispatched, the state that it would have in this node's
            executor. It gives the handler's concurrency limit and number of running tasks on this node.
        dispatched_count: How many tasks of its handler are dispatched in the cluster.
        lane_here: The load of its lane on this node.
        backlog: The backlog of its lane in the cluster.
        is_search_complete: Whether the search for its record finished in time.
        in_doubt_since_ms: Since when it has been in doubt.
        runs: Its past runs, newest first.
        cluster_limit: Its handler's cluster-wide concurrency limit, or 0.
        rate_limit: Its handler's cluster-wide limit of starts per minute, or 0.
        tenant: The digest of its tenant ID, if that is known.
        awaited: The named limit or per-tenant limit that has no room for it.
        longest_running: The longest-running task in its lane on this node.
        waits_for: The first unfinished task with its order key, unless that is the task itself.
        predecessors: How many unfinished tasks with its order key come before it.
    """

    status: TaskStatus
    now_ms: int
    handler: str = ""
    envelope: Envelope | None = None
    overdue_ms: int = 0
    lane: str = ""
    submitted_ms: int = 0
    paused: Sequence[Change] = ()
    purged: Sequence[Change] = ()
    is_handler_known: bool = True
    in_executor: TaskPlace | None = None
    local_handler_load: TaskPlace | None = None
    dispatched_count: int = 0
    lane_here: LaneStatistics | None = None
    backlog: LaneBacklog | None = None
    has_leader: bool = True
    is_search_complete: bool = True
    in_doubt_since_ms: int = 0
    runs: Sequence[RunView] = ()
    cluster_limit: int = 0
    rate_limit: int = 0
    tenant: str = ""
    awaited: Awaited | None = None
    longest_running: RunningTask | None = None
    waits_for: TaskStatus | None = None
    predecessors: int = 0


def explain(facts: TaskFacts, utc_offset_s: int) -> tuple[WhyView, ...]:
    """Return the explanation, with times shown in the zone that is `utc_offset_s` east of UTC."""
    return tuple(WhyView(code=code, sentence=sentence) for code, sentence in _Explainer(facts, utc_offset_s).all())


class _Explainer:
    """Builds the `(code, sentence)` pairs for one task."""

    def __init__(self, facts: TaskFacts, utc_offset_s: int) -> None:
        self._facts, self._zone = facts, timezone(timedelta(seconds=utc_offset_s))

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
                yield (
                    "expired",
                    "the task expired"
                    + self._last_run_text(RunState.EXPIRED)
                    + " before it could start, and will not run",
                )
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
        yield from self._repeated_runs()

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
        obstacles = list(self._obstacles())
        yield from obstacles
        if is_due and not obstacles:
            yield self._queued()

    def _obstacles(self) -> Iterator[tuple[str, str]]:
        """Yield the obstacles that keep the task from running even when it is due."""
        facts, status = self._facts, self._facts.status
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
        if facts.awaited and status.due_ms <= facts.now_ms:
            yield self._awaited_limit(facts.awaited)
        elif status.state is TaskState.WAITING and status.attempt:
            # An attempt has started, but the task is neither running nor waiting for a retry.
            where = f"on {status.node}" if status.node else "on a node that is gone"
            yield (
                "taken-over-soon",
                f"attempt {status.attempt} {where} ended without reporting an outcome; "
                "a node should take over the task within a few seconds",
            )

    def _awaited_limit(self, awaited: Awaited) -> tuple[str, str]:
        need, units, used, free_ms = awaited
        if need.name.startswith(f"{Kind.TENANT}:"):
            return (
                "tenant-limit",
                f"the task is waiting for other tasks of its tenant: handler {self._facts.handler!r} has a concurrency "
                f"limit of {need.size} per tenant (see `quorate limit list`)",
            )
        until = f", so it cannot start before {self._format_time(free_ms)}" if free_ms else ""
        return (
            "named-limit",
            f"the task is waiting for {need.name}, which allows {need.limit.describe(need.size)}: "
            f"it needs {units:,}, and {used:,} {'is' if used == 1 else 'are'} used{until}",
        )

    def _queued(self) -> tuple[str, str]:
        """Explain a task that is due, has a handler and is not paused."""
        facts = self._facts
        if facts.overdue_ms:
            return (
                "overdue",
                f"the task has been due since {self._format_time(facts.overdue_ms)}, but is still in a delay topic. If this lasts, "
                "the node that owns its partition is behind, restarting or unable to reach Kafka (see `quorate nodes`)",
            )
        if facts.lane and facts.backlog is not None:
            if limit := self._handler_limit(facts.local_handler_load):
                return "handler-limit", f"the task is queued: {limit}"
            backlog = facts.backlog
            work = f" (about {_duration(backlog.seconds)} of work)" if backlog.seconds >= 1 else ""
            if backlog.records > 1:
                return (
                    "lane-full",
                    f"the task is queued in lane {facts.lane} with {backlog.records - 1} other tasks{work}{self._longest_running_text()}. "
                    "`quorate lanes` shows the backlog; add nodes or workers to reduce it",
                )
            return "next", f"the task is next in lane {facts.lane} and should start shortly"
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
            progress = status.progress
            progress_text = (
                f"; progress: {progress.done:g}"
                + (f" of {progress.total:g}" if progress.total else "")
                + f" {progress.note}"
                if progress
                else ""
            )
            process = f" in process {in_executor.pid}" if in_executor.pid else ""
            yield (
                "running",
                f"the task has been running {where}{process} for {_duration(in_executor.running_s)}{progress_text.rstrip()}",
            )
        else:
            yield from self._in_queue(in_executor, where)

    def _in_queue(self, in_executor: TaskPlace, where: str) -> Iterator[tuple[str, str]]:
        """Explain a task that is queued in this node's executor."""
        facts = self._facts
        if facts.paused:
            yield from self._obstacles()
            return
        if limit := self._handler_limit(in_executor):
            yield "handler-limit", f"the task is queued {where}: {limit}"
            return
        lane = facts.lane_here
        if lane is not None and not (lane.running or lane.queued):
            yield (
                "between",
                f"the task is {where} but is not running: its next step is waiting for a reply from the ledger or Kafka",
            )
            return
        if lane is None:
            yield "lane-full", f"the task is queued {where}"
            return
        load = f": its lane has {lane.slots} worker slots, with {lane.running} tasks running and {lane.queued} queued"
        yield "lane-full", f"the task is queued {where}{load}{self._longest_running_text()}"

    def _handler_limit(self, here: TaskPlace | None) -> str:
        """Describe the limit that holds back the handler's tasks, or return "" if none does.

        `here` has the handler's concurrency limit and running tasks on this node, if they are known.
        """
        facts = self._facts
        running = here.handler_running if here else 0
        is_full = here.handler_max <= running if here else False
        # `handler_max` is 0 if there is no limit, but also while the other nodes hold all of a cluster-wide limit. So
        # `is_full` counts only if the handler has a task running on this node, or this task is queued on it.
        is_held_back_here = is_full and (running or facts.in_executor)
        if facts.cluster_limit and (facts.dispatched_count >= facts.cluster_limit or is_held_back_here):
            return (
                f"handler {facts.handler!r} has a cluster-wide concurrency limit of {facts.cluster_limit} "
                f"(see `quorate limit list`), with {running} running on this node"
            )
        if here and here.handler_max and is_full:
            return (
                f"handler {facts.handler!r} has reached its concurrency limit on this node, "
                f"with {running} running (see its `max_running` option and `quorate limit list`)"
            )
        if here and (limit := here.adaptive_limit):
            return (
                f"this node runs only {limit.tasks} tasks of {facts.handler!r} at a time, because "
                f"{limit.bottleneck.why}; more workers would not help (see `quorate lanes --why`)"
            )
        if facts.rate_limit:
            return f"handler {facts.handler!r} has a cluster-wide rate limit of {facts.rate_limit} per minute (see `quorate limit list`)"
        return ""

    def _longest_running_text(self) -> str:
        """Return a sentence to append about the lane's longest-running task, or ""."""
        task = self._facts.longest_running
        return f". The longest-running task is {task.handler} {task.key} ({_duration(task.running_s)})" if task else ""

    # -- finished tasks

    def _dead(self) -> Iterator[tuple[str, str]]:
        status = self._facts.status
        died = self._last_run_text(RunState.DEAD, RunState.ABANDONED)
        yield "dead", f"the task failed permanently{died}: {_first_line(status.error)}"
        yield (
            "advice",
            f"see the details with `quorate dead show {status.key}`, or retry the task with `quorate dead retry {status.key}`",
        )

    def _cancelled(self) -> Iterator[tuple[str, str]]:
        # A purge drops only the tasks that were submitted before it. `submitted_ms` is 0 if that time is unknown.
        submitted_ms = self._facts.submitted_ms
        purge = next((change for change in self._facts.purged if 0 < submitted_ms <= change.at_ms), None)
        if purge is None:
            yield "cancelled", "the task was cancelled" + self._last_run_text(RunState.CANCELLED)
        else:
            yield (
                "purged",
                f"{purge.who} purged {purge.subject} at {self._format_time(purge.at_ms)}, before the task ran",
            )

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
