"""When a failed Kafka request becomes a problem, and what is reported about it."""

from __future__ import annotations

import pytest
from confluent_kafka import KafkaError, ThrottleEvent

from quorate.cluster.kafka.access.problems import Action, KafkaProblems
from quorate.cluster.values.configuration.kafka_access import KafkaAccess


class Node:
    """The problems of a node whose clock the test sets."""

    def __init__(self) -> None:
        self.now = 0.0
        access = KafkaAccess.with_properties("k:1", {"sasl.password": "hunter2"})
        self.problems = KafkaProblems(access, lambda: self.now)

    def fail(self, seconds: range, *topics: str) -> None:
        for self.now in seconds:
            for topic in topics:
                self.problems.report(Action.WRITE, topic, "DENIED", "hunter2 is wrong")


def test_failures_that_are_brief_or_far_apart_are_no_problem(caplog: pytest.LogCaptureFixture) -> None:
    node = Node()
    node.fail(range(4), "q.tasks")
    node.fail(range(60, 600, 60), "q.tasks")
    assert (node.problems.current(), caplog.messages) == ([], [])


def test_a_lasting_failure_is_logged_once_a_minute_without_secrets(caplog: pytest.LogCaptureFixture) -> None:
    node = Node()
    node.fail(range(150), "q.tasks", "q.dead")
    assert [one.sentence for one in node.problems.current()] == ["cannot write to q.dead, q.tasks: *** is wrong"]
    assert caplog.messages == ["kafka_problem action=write topic=q.tasks reason=DENIED why=*** is wrong"] * 3


def test_a_problem_ends_when_it_is_resolved_or_stops_recurring() -> None:
    node = Node()
    node.fail(range(10), "q.tasks", "q.history")
    assert [one.is_wrong for one in node.problems.current()] == [True]
    node.problems.resolve(Action.WRITE, "q.tasks")
    assert [one.is_wrong for one in node.problems.current()] == [False], "tasks run without a history"
    node.now += 60
    assert node.problems.current() == []


def test_a_known_quota_explains_a_timeout_and_shows_that_kafka_is_serving() -> None:
    now = 0.0
    problems = KafkaProblems("broker:9092", lambda: now)
    assert not problems.has_served_since(0.0)
    problems.throttled(ThrottleEvent("broker", 1, 8.0))
    for now in (0.0, 6.0):
        problems.report_error(Action.WRITE, "q.tasks", KafkaError(KafkaError._MSG_TIMED_OUT))
        assert problems.has_served_since(now)
    [problem] = problems.current()
    assert problem.sentence.endswith(
        "a broker enforces a quota; raise the quota of this node's Kafka user or client ID"
    )
    assert not problems.has_served_since(9.0)
