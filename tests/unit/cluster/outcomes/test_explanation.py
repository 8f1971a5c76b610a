"""Why a task does not run, or ran twice: each set of facts has its sentences."""

from __future__ import annotations

import pytest

from quorate.cluster.node.limits.limit_commands import Change, Kind, Subject, Verb
from quorate.cluster.node.load.backlog_counts import LaneBacklog
from quorate.cluster.node.task_status.reason_sentences import TaskFacts, explain
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.cluster.values.task import ProgressView, TaskDescription, TaskState, TaskStatus
from quorate.cluster.values.views import RunView
from quorate.executor import Lane, TaskPlace
from quorate.executor.values.stats import RunningTask

NOW = 1_767_268_800_000  # 2026-01-01 12:00 UTC
HOUR = 3_600_000
PAUSE = Change(number=1, at_ms=NOW - HOUR, who="ann@h", verb=Verb.PAUSE, subject=Subject(Kind.HANDLER, "mail"))
LANE_PAUSE = Change(number=2, at_ms=NOW - HOUR, who="bob@h", verb=Verb.PAUSE, subject=Subject(Kind.LANE, "io-long"))
PURGE = Change(number=3, at_ms=NOW - HOUR, who="ann@h", verb=Verb.PURGE, subject=Subject(Kind.HANDLER, "mail"))
REPORT = RunningTask(key=7, handler="report", kind="", lane=Lane.CPU_SHORT, running_s=150.0)
BUSY = Reason(Cause.BUSY, "waiting for a free worker in lane io-long")
RATE = Reason(Cause.RATE_LIMIT, "the handler is at its rate limit", "rate:mail")


def run(
    state: str, attempt: int = 1, *, ago_ms: int = HOUR, node: str = "n1", error: str = "", run_s: float = 0.0
) -> RunView:
    return RunView(
        key=7,
        handler="mail",
        kind="",
        state=state,
        attempt=attempt,
        node=node,
        submitted_ms=NOW - 2 * HOUR,
        ended_ms=NOW - ago_ms,
        run_s=run_s,
        error=error,
    )


def told(state: TaskState, *, status: dict[str, object] | None = None, **facts: object) -> dict[str, str]:
    one = TaskStatus(key=7, state=state, **(status or {}))  # type: ignore[arg-type]
    handler, submitted_ms = facts.pop("handler", "mail"), facts.pop("submitted_ms", NOW - 2 * HOUR)
    values = {"description": TaskDescription(handler=handler, submitted_ms=submitted_ms), **facts}
    whys = explain(TaskFacts(status=one, now_ms=NOW, **values), utc_offset_s=3600)  # type: ignore[arg-type]
    return {why.code: why.sentence for why in whys}


@pytest.mark.parametrize(
    ("state", "status", "facts", "codes", "words"),
    [
        (TaskState.UNKNOWN, {}, {}, "unknown", "never issued"),
        (TaskState.DONE, {}, {"runs": [run("done", 3)], "has_all_runs": False}, "done runs-missing", "quorate tasks 7"),
        (
            TaskState.DONE,
            {},
            {"runs": [run("done", run_s=0.25)]},
            "done",
            "the task succeeded at 12:00:00 on n1 after 0.25 s",
        ),
        (TaskState.DONE, {}, {}, "done", "the task succeeded"),
        (
            TaskState.DEAD,
            {"error": "2 attempts failed; last error: OSError: no\nTraceback"},
            {"runs": [run("dead", 2), run("failed")]},
            "dead advice",
            "failed permanently at 12:00:00 on n1: 2 attempts failed; last error: OSError: no .. `quorate dead show 7`",
        ),
        (TaskState.CANCELLED, {}, {}, "cancelled", "the task was cancelled"),
        (
            TaskState.CANCELLED,
            {},
            {"purged": [PURGE]},
            "purged",
            "ann@h purged handler:mail at 12:00:00, before the task ran",
        ),
        (TaskState.CANCELLED, {}, {"purged": [PURGE], "submitted_ms": NOW}, "cancelled", "the task was cancelled"),
        (TaskState.EXPIRED, {}, {}, "expired", "expired before it could start"),
        (
            TaskState.IN_DOUBT,
            {"attempt": 2, "error": "mail server away"},
            {"in_doubt_since_ms": NOW - HOUR},
            "in-doubt",
            "in doubt since 12:00:00: the outcome of attempt 2 is unknown .. (mail server away) .. `quorate doubt resolve 7 --executed`",
        ),
        (
            TaskState.DELAYED,
            {"due_ms": NOW + 24 * HOUR, "when_due": "run"},
            {},
            "delayed",
            "the task is delayed and will run at 2026-01-02 13:00:00 (in 24 h)",
        ),
        (
            TaskState.DELAYED,
            {"due_ms": NOW + HOUR, "when_due": "requeue"},
            {"paused": [PAUSE]},
            "delayed handler-paused",
            "will be queued in its lane at 14:00:00 (in 60 min) handler 'mail' was paused by ann@h at 12:00:00",
        ),
        (
            TaskState.RETRYING,
            {"attempt": 1, "due_ms": NOW + 180_000, "error": "OSError: refused"},
            {},
            "retrying",
            "attempt 1 failed: OSError: refused. The next attempt is at 13:03:00 (in 3 min)",
        ),
        (
            TaskState.RETRYING,
            {"attempt": 1},
            {"lane": "io-long", "backlog": LaneBacklog(records=1, slots=2, mean_s=1.0)},
            "retrying next",
            "attempt 1 failed .. queued in lane io-long, and no node reports a reason",
        ),
        (
            TaskState.WAITING,
            {},
            {"lane": "io-long", "backlog": LaneBacklog(records=61, slots=2, mean_s=10.0), "reasons": [BUSY]},
            "lane-full",
            "a free worker in lane io-long, with 60 other tasks (about 5.08 min of work) .. add nodes",
        ),
        (
            TaskState.WAITING,
            {},
            {"paused": [LANE_PAUSE]},
            "lane-paused",
            "resume it with `quorate resume lane:io-long`",
        ),
        (
            TaskState.WAITING,
            {},
            {"is_handler_known": False},
            "no-handler",
            "no node has a handler 'mail' .. `quorate handlers rename mail NEW`",
        ),
        (
            TaskState.WAITING,
            {"attempt": 1, "node": "n2"},
            {},
            "taken-over-soon",
            "attempt 1 on n2 ended without reporting an outcome",
        ),
        (TaskState.WAITING, {}, {"handler": "", "is_search_complete": False}, "not-found", "try again"),
        (TaskState.WAITING, {}, {"handler": ""}, "not-submitted", "no task with this key is queued in Kafka"),
        (TaskState.WAITING, {}, {"has_leader": False}, "no-majority", "the cluster has no quorum and no leader"),
        (TaskState.RUNNING, {"node": "n2"}, {}, "running", "the task is running or queued on n2"),
        (
            TaskState.RUNNING,
            {"node": "n1", "progress": ProgressView(done=3, total=9, note="pages")},
            {"in_executor": TaskPlace(running_s=150.0, pid=99)},
            "running",
            "the task has been running on n1 in process 99 for 2.5 min; progress: 3 of 9 pages",
        ),
        (
            TaskState.RUNNING,
            {"node": "n1"},
            {"in_executor": TaskPlace(), "reasons": [RATE]},
            "handler-limit",
            "queued on n1: the handler is at its rate limit; see `quorate limit list`",
        ),
        (TaskState.RUNNING, {"node": "n1"}, {"in_executor": TaskPlace()}, "between", "the task is on n1, and waits"),
        (
            TaskState.RUNNING,
            {"node": "n1"},
            {"in_executor": TaskPlace(), "reasons": [BUSY], "longest_running": REPORT},
            "lane-full",
            "on n1: waiting for a free worker .. The longest-running task is report 7 (2.5 min)",
        ),
        (
            TaskState.RUNNING,
            {"node": "n1"},
            {"in_executor": TaskPlace(), "paused": [PAUSE]},
            "handler-paused",
            "handler 'mail' was paused",
        ),
    ],
)
def test_each_cause_is_told_with_what_to_do(
    state: TaskState, status: dict[str, object], facts: dict[str, object], codes: str, words: str
) -> None:
    found = told(state, status=status, **facts)
    assert " ".join(found) == codes
    text = " ".join(found.values())
    assert [part for part in words.split(" .. ") if part not in text] == [], text


def test_a_task_that_ran_to_its_end_twice_is_told_where_and_why() -> None:
    found = told(TaskState.DONE, runs=[run("done", ago_ms=1000, node="n2"), run("done", ago_ms=9000)])
    assert (
        "2 times, at 12:59:51 on n1 and at 12:59:59 on n2: the first node was stopped or disconnected"
        in found["ran-twice"]
    )


def test_failures_and_attempts_without_a_word_stand_beside_the_end() -> None:
    runs = [run("done", 4), run("failed", 3, error="OSError: b"), run("failed", 1, error="OSError: a")]
    found = told(TaskState.DONE, runs=runs)
    assert found["failed-before"] == "the task failed 2 times earlier and was retried; last error: OSError: b"
    assert found["unseen-attempt"].startswith("attempt 2 has no recorded outcome")


def test_a_lost_attempt_names_its_worker() -> None:
    found = told(TaskState.DONE, runs=[run("done", 2), run("lost", 1, node="w1")])
    assert found.keys() == {"done", "lost-attempt"}
    assert found["lost-attempt"].startswith("attempt 1 has no outcome: its worker w1 was lost at 12:00:00")


@pytest.mark.parametrize("cause", Cause)
def test_every_recorded_reason_is_told_with_its_code(cause: Cause) -> None:
    whys = told(TaskState.WAITING, lane="cpu-short", reasons=[Reason(cause, "because", until_ms=NOW + HOUR)])
    assert list(whys) == [cause.task_code]
    assert "because, so it cannot start before 14:00:00" in whys[cause.task_code]


def test_more_workers_are_not_advised_while_a_limit_or_a_pause_holds_the_task_back() -> None:
    assert list(told(TaskState.WAITING, lane="cpu-short", reasons=[RATE, BUSY])) == ["handler-limit"]
    paused = Reason(Cause.HANDLER_PAUSED, "the handler is paused")
    [sentence] = told(TaskState.WAITING, lane="cpu-short", reasons=[paused, BUSY], paused=[PAUSE]).values()
    assert "paused by ann@h" in sentence


def test_a_delayed_task_that_is_still_in_its_tier_after_its_time_is_overdue() -> None:
    whys = told(TaskState.WAITING, overdue_ms=NOW - HOUR)
    assert list(whys) == ["overdue"]
    assert "still in a delay topic" in whys["overdue"]
