"""Why a task has not run yet, or ran twice, in sentences: from the facts that a node has gathered (pure).

Each sentence has a *code* for programs. The first says where the task is, those after it what else keeps it there, and what to do.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

from quorate.cluster.engine.load.admission import LaneBacklog
from quorate.cluster.engine.tables.limits import Change
from quorate.cluster.values.history_block import RunState
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.cluster.values.timing import WhenDue
from quorate.cluster.values.views import RunView, WhyView
from quorate.executor import LaneStatistics, TaskPlace
from quorate.executor.task import RunningTask

GUARANTEES = "docs/use/guarantees.md"


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFacts:
    """What is known of one task. `handler` "": its record was not found. `lane`: where it waits, "" if that is not known. `paused`: of its
    handler or lane; `purged`: what cancelled it. `is_handler_known`: some node has it. `place`: in the executor of
    the node that answers, whose lane is `lane_here`. `backlog`: of its lane in the whole cluster. `has_leader`: a majority of the nodes can
    agree. `is_whole`: all places were looked at. `since_ms`: when it came in doubt. `runs`: the newest first. `total`: so many of its
    handler may run in the whole cluster, and `rate` start a minute; 0: any number. `each_tenant`: so many for each tenant, if it waits for
    others of its own. `longest`: of what runs in its lane here."""

    status: TaskStatus
    now_ms: int
    handler: str = ""
    lane: str = ""
    submitted_ms: int = 0
    paused: Sequence[Change] = ()
    purged: Sequence[Change] = ()
    is_handler_known: bool = True
    place: TaskPlace | None = None
    lane_here: LaneStatistics | None = None
    backlog: LaneBacklog | None = None
    has_leader: bool = True
    is_whole: bool = True
    since_ms: int = 0
    runs: Sequence[RunView] = ()
    total: int = 0
    rate: int = 0
    each_tenant: int = 0
    longest: RunningTask | None = None


def explain(facts: TaskFacts, utc_offset_s: int) -> tuple[WhyView, ...]:
    """Times as a clock shows them so far east of UTC."""
    return tuple(WhyView(code=code, sentence=sentence) for code, sentence in _Words(facts, utc_offset_s).all())


class _Words:
    def __init__(self, facts: TaskFacts, utc_offset_s: int) -> None:
        self._facts, self._zone = facts, timezone(timedelta(seconds=utc_offset_s))

    def all(self) -> Iterator[tuple[str, str]]:
        facts, status = self._facts, self._facts.status
        match status.state:
            case TaskState.UNKNOWN:
                yield "unknown", status.error or "no task has this key: it was never handed out"
                return
            case TaskState.DONE:
                yield "done", "it was executed" + self._last(RunState.DONE)
            case TaskState.DEAD:
                yield from self._dead()
            case TaskState.CANCELLED:
                yield from self._cancelled()
            case TaskState.EXPIRED:
                yield (
                    "expired",
                    "it had not begun when its time was over, so it never runs" + self._last(RunState.EXPIRED),
                )
            case TaskState.IN_DOUBT:
                since = f" since {self._at(facts.since_ms)}" if facts.since_ms else ""
                yield (
                    "in-doubt",
                    f"it is in doubt{since}: attempt {status.attempt} ended unseen, and its check could not tell whether the effect is "
                    f"there ({status.error}). Look, then decide: `quorate doubt resolve {status.key} --executed` or `--retry`",
                )
            case TaskState.RUNNING:
                yield from self._in_hand()
            case TaskState.DELAYED | TaskState.RETRYING | TaskState.WAITING:
                yield from self._waits()
        yield from self._more_than_once()

    # -- it waits

    def _waits(self) -> Iterator[tuple[str, str]]:
        facts, status = self._facts, self._facts.status
        is_due = status.due_ms <= facts.now_ms
        if status.state is TaskState.RETRYING:
            why = f": {_line(status.error)}" if status.error else ""
            then = "" if is_due else f". It runs again at {self._at(status.due_ms)}"
            yield "retrying", f"attempt {status.attempt} failed{why}{then}"
        elif not is_due:
            then = "runs" if status.when_due == WhenDue.RUN else "joins the queue of its lane"
            yield "delayed", f"it is not due: it {then} at {self._at(status.due_ms)}"
        hurdles = list(self._hurdles())
        yield from hurdles
        if is_due and not hurdles:
            yield self._queued()

    def _hurdles(self) -> Iterator[tuple[str, str]]:
        """What would keep it from running, also when it is due."""
        facts, status = self._facts, self._facts.status
        if not facts.has_leader:
            yield (
                "no-majority",
                "the nodes have no leader, as a majority of them is away: what runs cannot be marked. `quorate nodes` shows who is missing",
            )
        for one in facts.paused:
            sort, _, name = one.subject.partition(":")
            yield (
                f"{sort}-paused",
                f"{sort} {name!r} is paused, by {one.who}, since {self._at(one.at_ms)}: `quorate resume {one.subject}` lets it run",
            )
        if facts.handler and not facts.is_handler_known:
            yield (
                "no-handler",
                f"no node has a handler {facts.handler!r}: deploy it, or let its tasks run as another one, "
                f"`quorate handlers rename {facts.handler} NEW`",
            )
        if facts.each_tenant and status.state is TaskState.WAITING and status.due_ms <= facts.now_ms:
            yield self._tenant_limit()
        elif status.state is TaskState.WAITING and status.attempt:
            whose = f"of {status.node}" if status.node else "of a node that is gone"
            yield (
                "taken-over-soon",
                f"attempt {status.attempt} {whose} has ended without a word, and nobody has taken it over yet: that takes some seconds",
            )

    def _tenant_limit(self) -> tuple[str, str]:
        facts = self._facts
        return (
            "tenant-limit",
            f"it waits for others of its tenant: of handler {facts.handler!r} {facts.each_tenant} at once may run for each "
            f"(`quorate limit list`)",
        )

    def _queued(self) -> tuple[str, str]:
        """It could run, and does not."""
        facts = self._facts
        if facts.lane and facts.backlog is not None:
            backlog = facts.backlog
            work = f", {_span(backlog.seconds)} of work" if backlog.seconds >= 1 else ""
            if backlog.records > 1:
                return (
                    "lane-full",
                    f"it waits in lane {facts.lane}, with {backlog.records - 1} other tasks{work}: `quorate lanes` shows them, and "
                    f"more nodes or workers would shorten that",
                )
            return "next", f"it is next in lane {facts.lane}: a node takes it in a moment"
        if not facts.is_whole:
            return "not-found", "it waits, and its record was not found in time, as many tasks wait: ask again"
        return (
            "not-submitted",
            "its key was handed out, and no record of it waits in Kafka: either a node took it in this moment, or nothing was submitted "
            "under this key (a program drew keys and stopped, or its submit failed)",
        )

    # -- a node has it

    def _in_hand(self) -> Iterator[tuple[str, str]]:
        status, place = self._facts.status, self._facts.place
        where = f"on {status.node}" if status.node else "on a node"
        if self._facts.each_tenant:
            yield self._tenant_limit()
        elif place is None:
            yield "running", f"it runs {where}, or waits there for its turn"
        elif place.running_s is not None:
            far = status.progress
            told = (
                f", and says {far.done:g}" + (f" of {far.total:g}" if far.total else "") + f" {far.note}" if far else ""
            )
            process = f" in process {place.pid}" if place.pid else ""
            yield "running", f"it runs {where}{process}, for {_span(place.running_s)}{told.rstrip()}"
        else:
            yield from self._in_queue(place, where)

    def _in_queue(self, place: TaskPlace, where: str) -> Iterator[tuple[str, str]]:
        """Of the node that has it."""
        facts = self._facts
        if facts.paused:
            yield from self._hurdles()
            return
        if facts.total and place.handler_max <= place.handler_running:
            yield (
                "handler-limit",
                f"it waits {where}: of handler {facts.handler!r} {facts.total} at once may run in the whole cluster "
                f"(`quorate limit list`), {place.handler_running} of them here",
            )
            return
        if 0 < place.handler_max <= place.handler_running:
            yield (
                "handler-limit",
                f"it waits {where}, where {place.handler_running} of handler {facts.handler!r} run and no more may at once: by its "
                f"`max_running`, or by a limit of `quorate limit list`",
            )
            return
        if facts.rate:
            yield (
                "handler-limit",
                f"it waits {where}: of handler {facts.handler!r} {facts.rate} a minute may start in the whole cluster "
                f"(`quorate limit list`)",
            )
            return
        lane = facts.lane_here
        if lane is not None and not (lane.running or lane.queued):
            yield (
                "between",
                f"it is {where} and does not run now: what comes next waits for an answer of the ledger or of Kafka",
            )
            return
        others = (
            ""
            if lane is None
            else f": {lane.running} tasks run on the {lane.slots} places of its lane, and {lane.queued} wait"
        )
        if lane is not None and facts.longest is not None:
            longest = facts.longest
            others += f". Longest runs {longest.handler} {longest.key}, for {_span(longest.running_s)}"
        yield "lane-full", f"it waits {where}{others}"

    # -- it has ended

    def _dead(self) -> Iterator[tuple[str, str]]:
        status = self._facts.status
        died = self._last(RunState.DEAD, RunState.ABANDONED)
        yield "dead", f"it failed for good{died}: {_line(status.error)}"
        yield (
            "advice",
            f"`quorate dead show {status.key}` has all of it, `quorate dead retry {status.key}` submits it again",
        )

    def _cancelled(self) -> Iterator[tuple[str, str]]:
        purge = next((one for one in self._facts.purged if one.at_ms >= self._facts.submitted_ms > 0), None)
        if purge is None:
            yield "cancelled", "it was cancelled" + self._last(RunState.CANCELLED)
        else:
            yield "purged", f"{purge.who} purged {purge.subject} at {self._at(purge.at_ms)}, before it ran"

    def _last(self, *states: RunState) -> str:
        run = next((run for run in self._facts.runs if run.state in states), None)
        if run is None:
            return ""
        took = f", in {_span(run.run_s)}" if run.run_s else ""
        return f" at {self._at(run.ended_ms)} on {run.node}{took}"

    def _more_than_once(self) -> Iterator[tuple[str, str]]:
        """Runs to the end, beside the failures that are tried again as a matter of course."""
        runs = [run for run in reversed(self._facts.runs) if run.attempt]
        ends = [run for run in runs if run.state == RunState.DONE]
        if len(ends) > 1:
            told = " and ".join(f"at {self._at(run.ended_ms)} on {run.node}" for run in ends)
            yield (
                "ran-twice",
                f"it ran to its end {len(ends)} times, {told}: the first node was stopped or cut off before a majority had marked the "
                f"end, so the task was delivered again. At-least-once means that; with a check it is exactly-once, see {GUARANTEES}",
            )
        seen = {run.attempt for run in runs}
        if unseen := sorted(set(range(1, max(seen, default=0))) - seen):
            which = ", ".join(map(str, unseen))
            yield (
                "unseen-attempt",
                f"attempt {which} left no word of its end: its node died, or was cut off, while it ran or before it began",
            )
        failed = [run for run in runs if run.state == RunState.FAILED]
        if failed and self._facts.status.state not in (TaskState.RETRYING, TaskState.DEAD):
            times = "once" if len(failed) == 1 else f"{len(failed)} times"
            yield (
                "failed-before",
                f"it failed {times} before and was tried again; the last error: {_line(failed[-1].error)}",
            )

    # -- words

    def _at(self, at_ms: int) -> str:
        """Local time, with the day unless it is today, and how far away if that is to come."""
        at = datetime.fromtimestamp(at_ms / 1000, UTC).astimezone(self._zone)
        today = datetime.fromtimestamp(self._facts.now_ms / 1000, UTC).astimezone(self._zone).date()
        told = f"{at:%H:%M:%S}" if at.date() == today else f"{at:%Y-%m-%d %H:%M:%S}"
        ahead_s = (at_ms - self._facts.now_ms) / 1000
        return f"{told} (in {_span(ahead_s)})" if ahead_s > 0 else told


def _line(error: str | None) -> str:
    return (error or "no reason is kept").partition("\n")[0]


def _span(seconds: float) -> str:
    for unit, size_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size_s:
            return f"{seconds / size_s:.3g} {unit}"
    return f"{seconds:.3g} s"
