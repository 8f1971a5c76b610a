"""A running node repairs reverted topic settings, and reports the unfinished tasks that Kafka has deleted."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.queries.lag import LagReader, TopicEnds
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.monitoring.health import health
from quorate.cluster.node.node import Node
from quorate.cluster.node.topics import deletion_audit, topic_review
from quorate.cluster.values.log.topics import delay_group, delay_topics, history_topic, results_topic, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from tests.deleted_records import delete_below
from tests.integration.topics.test_refused_writes import alter
from tests.integration.topics.test_topics import settings_of
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


@pytest.fixture
def start(kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[Callable[[], Node]]:
    """Yield a function that starts the same node again."""
    listen, api = free_addresses(2)
    handlers = ("tests.integration.guarantees.result_handlers",)
    settings = NodeSettings(
        listen=listen, api=api, kafka=kafka, prefix=topic_prefix, handlers=handlers, data_dir=tmp_path
    )

    def started() -> Node:
        node = Node(settings)
        stack.callback(node.stop, 0.0)
        node.start()
        until(lambda: node.view().ready, "the node is ready", WITHIN_S)
        return node

    with ExitStack() as stack:
        yield started


def problems(node: Node, reason: str) -> list[str]:
    return [one.sentence for one in node.view().problems if one.reason == reason]


def submit_paused(node: Node, count: int) -> list[int]:
    node.change_limit("pause", "handler:doubled", None, who="test", timeout_s=WITHIN_S)
    answers = node.submit([new_task("doubled", [number]) for number in range(count)], timeout_s=WITHIN_S)
    assert not any(answer.error for answer in answers)
    return [answer.key for answer in answers]


def delete_all(kafka: str, topics: list[str]) -> None:
    ends = TopicEnds(kafka, topics)
    delete_below(kafka, {partition: end for partition, end in ends.read(WITHIN_S).items() if end})
    ends.close()


def await_commits(kafka: str, group: str, topics: list[str]) -> None:
    lag = LagReader(kafka, group, topics)
    until(lambda: lag.read(WITHIN_S) and lag.committed.keys() == lag.ends.keys(), "all are committed", WITHIN_S)
    lag.close()


def test_reverted_settings_are_restored_and_reported(
    start: Callable[[], Node], kafka: str, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(topic_review, "REVIEW_EVERY_S", 0.5)
    node, tasks, results = start(), tasks_topic(topic_prefix), results_topic(topic_prefix)
    until(lambda: settings_of(kafka, history_topic(topic_prefix))["retention.bytes"] != "-1", "topics are checked")
    for topic in (tasks, results):
        alter(kafka, topic, "retention.ms", "60000")

    until(lambda: any(tasks in one and results in one for one in problems(node, "REVERTED")), "reported", WITHIN_S)
    until(lambda: settings_of(kafka, tasks)["retention.ms"] == "-1", "the tasks are kept", WITHIN_S)
    until(lambda: settings_of(kafka, results)["retention.ms"] != "60000", "the results are kept", WITHIN_S)
    assert health([node.view()]).is_well


def test_tasks_that_are_deleted_while_no_node_runs_are_reported_across_restarts(
    start: Callable[[], Node], kafka: str, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, topic = start(), tasks_topic(topic_prefix)
    await_commits(kafka, topic, [topic])
    keys = submit_paused(node, 5)
    node.stop(0.0)
    delete_all(kafka, [topic])

    node = start()
    [sentence] = problems(node, "TASKS_DELETED")
    assert f"unfinished tasks were deleted from {topic}" in sentence
    assert not health([node.view()]).is_well
    node.stop(0.0)  # this has committed the offsets after the deleted records

    node = start()
    assert problems(node, "TASKS_DELETED") == [sentence]
    assert [why.code for why in node.explain(keys[0], utc_offset_s=0, timeout_s=WITHIN_S).whys] == ["deleted"]
    monkeypatch.setattr(deletion_audit, "ERROR_MS", 0)
    assert (problems(node, "TASKS_DELETED"), health([node.view()]).is_well) == ([sentence], True)
    monkeypatch.setattr(deletion_audit, "REPORTED_MS", 0)
    assert problems(node, "TASKS_DELETED") == []


def test_queued_and_delayed_tasks_that_are_deleted_under_a_running_node_are_reported(
    start: Callable[[], Node], kafka: str, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deletion_audit, "AUDIT_EVERY_S", 0.5)
    node = start()
    # A deletion from a delay topic is not noticed if the node's first commit comes after it.
    await_commits(kafka, delay_group(topic_prefix), list(delay_topics(topic_prefix)))
    submit_paused(node, 3)
    [answer] = node.submit([new_task("doubled", [1], delay_s=86_400.0)], timeout_s=WITHIN_S)
    assert (answer.error, problems(node, "TASKS_DELETED")) == (None, [])
    delete_all(kafka, [tasks_topic(topic_prefix), *delay_topics(topic_prefix)])

    def is_reported() -> bool:
        return any(".delay." in one and tasks_topic(topic_prefix) in one for one in problems(node, "TASKS_DELETED"))

    until(is_reported, "both topics are reported", WITHIN_S)
