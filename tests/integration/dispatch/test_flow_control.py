"""A node with a real broker and workers dispatches by priority, and only as much as its executor has capacity for."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.node.node import Node
from quorate.cluster.values.formats.envelope import Envelope, encode_key
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import NewTask, TaskState
from quorate.executor import encode_arguments
from tests.integration.dispatch.logged_tasks import task_record
from tests.waiting import until

pytestmark = pytest.mark.slow

WITHIN_S = 30.0


@pytest.fixture
def node(kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[Node]:
    listen, api = (f"127.0.0.1:{port}" for port in free_ports(2))
    started = Node(
        NodeSettings(
            listen=listen,
            kafka=kafka,
            handlers=("tests.integration.dispatch.flow_handlers",),
            data_dir=tmp_path / "node",
            api=api,
            name="n1",
            prefix=topic_prefix,
            workers=2,
        )
    )
    started.start()
    with contextlib.closing(_Stopping(started)):
        yield started


class _Stopping:
    def __init__(self, node: Node) -> None:
        self._node = node

    def close(self) -> None:
        self._node.stop(0.0)
        assert self._node.failure is None


def submit(node: Node, handler: str, count: int, *args: object, priority: str = "normal") -> list[int]:
    keys = []
    for start in range(0, count, 1000):
        part = min(1000, count - start)
        task = NewTask(handler=handler, arguments=encode_arguments(args, {}), priority=priority)
        answers = node.submit([task] * part, timeout_s=WITHIN_S)
        assert [answer.error for answer in answers if answer.error] == []
        keys += [answer.key for answer in answers]
    return keys


def lines(file: Path) -> list[str]:
    return file.read_text().splitlines() if file.exists() else []


def test_a_full_lane_does_not_stall_other_lanes(node: Node, tmp_path: Path) -> None:
    # Given a lane that is full because all its tasks are blocked
    go = tmp_path / "go"
    held = submit(node, "hold", 1500, str(go))
    until(lambda: any(lane.running for lane in node.view().lanes if lane.lane == "cpu-long"))
    # When there is work for another lane
    quick = submit(node, "note", 200, str(tmp_path / "notes"), "quick")
    # Then it runs, while nothing of the full lane has ended
    assert node.wait(quick, timeout_s=WITHIN_S) == []
    states = {one.state for one in node.status(held[:100], with_result=False, timeout_s=1.0)}
    assert TaskState.DONE not in states
    go.touch()
    assert node.wait(held, timeout_s=WITHIN_S) == []


def test_a_high_priority_task_overtakes_queued_low_priority_tasks(node: Node, tmp_path: Path) -> None:
    # Given about 12 seconds of low-priority tasks
    notes = tmp_path / "notes"
    low = submit(node, "note_slowly", 5000, str(notes), "low", priority="low")
    until(lambda: len(lines(notes)) > 50)
    # When a high-priority task arrives
    submit(node, "note", 1, str(notes), "high", priority="high")
    before = len(lines(notes))
    # Then it runs soon, although all the others have already been read
    until(lambda: "high" in lines(notes))
    assert lines(notes).index("high") - before < len(low) / 4


def test_a_task_runs_in_its_handlers_current_lane_when_the_lane_in_its_record_is_full(
    node: Node, kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    notes, go = tmp_path / "notes", tmp_path / "go"
    held = submit(node, "hold", 100, str(go))
    until(lambda: any(lane.running for lane in node.view().lanes if lane.lane == "cpu-long"))
    (key,) = node.reserve(1, timeout_s=WITHIN_S)
    value = task_record(Envelope(handler="note_io", arguments=encode_arguments((str(notes), "ran"), {})), "cpu-long")
    producer = TaskProducer(kafka, acks="all", name="test")
    try:
        assert producer.produce_many([(tasks_topic(topic_prefix), encode_key(key), value)], timeout_s=WITHIN_S) == [
            None
        ]
    finally:
        producer.stop()
    assert node.wait([key], timeout_s=WITHIN_S) == []
    assert lines(notes) == ["ran"]
    go.touch()
    assert node.wait(held, timeout_s=WITHIN_S) == []


def test_tasks_beyond_the_intake_limit_of_the_executor_are_offered_in_parts(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The real limit is 20,000 tasks. Reruns, or tasks that become due in a stalled lane, can exceed it."""
    monkeypatch.setattr("quorate.executor.engine.intake.HELD_TASKS_MAX", 50)
    keys = submit(node, "note", 1000, str(tmp_path / "notes"), "quick")
    assert node.wait(keys, timeout_s=WITHIN_S) == []
