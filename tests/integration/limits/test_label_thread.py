"""Tests the thread that exchanges labels between the ledger and the executor, with a real ledger and no broker."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.handlers.labels_table import LabelKey, learn
from quorate.consensus import KeyService
from quorate.executor import Executor, Label, Lane, Outcome, Status, Task, encode_arguments
from tests.waiting import until

pytestmark = pytest.mark.slow
WITHIN_S = 15.0


def learnt(lane: Lane, samples: int = 100) -> Label:
    return Label(
        handler="naps", kind="", lane=lane, why="it is a test", mean_s=0.5, p95_s=0.8, cpu_s=0.001, samples=samples
    )


class LabelHarness:
    """One node's ledger, executor and labels."""

    def __init__(self, folder: Path, *, peers: list[str]) -> None:
        self.address = free_addresses(1)[0]
        self.failures: list[BaseException] = []
        self.labels = ClusterLabels(self.address, failed=self.failures.append)
        self.keys = KeyService(self.address, peers, folder, tables=[self.labels.table])
        self.outcomes: SimpleQueue[Outcome] = SimpleQueue()
        self.executor = Executor(
            ["tests.integration.limits.learnt_handlers"],
            workers=1,
            on_outcomes=lambda ended: [self.outcomes.put(each) for each in ended] and None,
        )

    def start(self) -> None:
        self.keys.start()
        self.executor.start()
        self.labels.start(self.keys, self.executor)

    def close(self) -> None:
        self.labels.stop()
        self.executor.stop(0.0)
        self.keys.stop()

    def offer(self, seq: int, seconds: float) -> None:
        arguments = encode_arguments((seconds,), {})
        self.executor.offer([Task(seq=seq, key=seq, attempt=1, handler="naps", arguments=arguments)])

    def nodes(self) -> set[str]:
        return {key.node for key in self.labels.table.rows}


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[LabelHarness]:
    made = LabelHarness(tmp_path, peers=[])
    try:
        made.start()
        made.keys.wait_ready()
        yield made
    finally:
        made.close()
    assert made.failures == []


def test_a_label_in_the_ledger_sets_the_lane_for_routing_and_execution(harness: LabelHarness) -> None:
    # Given
    assert harness.labels.lane_for("naps", "") is Lane.CPU_SHORT
    # When the ledger has a label from an earlier run of this node
    harness.keys.command(learn(harness.address, [learnt(Lane.CPU_LONG)]))
    # Then
    until(lambda: harness.labels.lane_for("naps", "") is Lane.CPU_LONG, "tasks are routed by it", WITHIN_S)
    assert harness.labels.lane_for("naps", "another kind") is Lane.CPU_SHORT
    harness.offer(1, 30.0)
    running = harness.executor.statistics().lanes
    until(lambda: harness.executor.statistics().lanes[Lane.CPU_LONG].running == 1, f"it runs as long: {running}")


def test_a_learned_label_is_published_and_logged(harness: LabelHarness, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "quorate.cluster.node.handlers.labels")
    # When three runs have exceeded the cutoff for short tasks
    for seq in range(3):
        harness.offer(seq, 0.3)
        assert harness.outcomes.get(timeout=WITHIN_S).status is Status.DONE
    # Then the label is in the ledger, and is used for routing
    mine = LabelKey("naps", "", harness.address)
    until(lambda: mine in harness.labels.table.rows, "the ledger has the label", WITHIN_S)
    label = harness.labels.table.rows[mine]
    assert label.lane is Lane.IO_LONG
    until(lambda: harness.labels.lane_for("naps", "") is Lane.IO_LONG, "tasks are routed by it", WITHIN_S)
    assert "routing_label handler=naps kind= lane=io-long before=None" in caplog.text


def test_labels_of_former_members_are_dropped(harness: LabelHarness) -> None:
    # Given a label of this node, outvoted by one of a node that has left the group.
    harness.keys.command(learn(harness.address, [learnt(Lane.CPU_LONG)]))
    harness.keys.command(learn("192.0.2.9:7400", [learnt(Lane.IO_LONG, samples=100_000)]))
    # Then the leader deletes the former member's label
    until(lambda: harness.nodes() == {harness.address}, "only members vote", WITHIN_S)
    until(lambda: harness.labels.lane_for("naps", "") is Lane.CPU_LONG, "the member's label routes", WITHIN_S)


def test_without_a_quorum_no_label_is_published_and_routing_is_unchanged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "quorate.cluster.node.handlers.labels")
    # Given a node whose peers never answer.
    harness = LabelHarness(tmp_path, peers=free_addresses(2))
    try:
        harness.start()
        # When it learns a label
        for seq in range(3):
            harness.offer(seq, 0.3)
            harness.outcomes.get(timeout=WITHIN_S)
        # Then the label stays local, and the node keeps running
        until(lambda: "labels_not_told" in caplog.text, "it could not tell", WITHIN_S)
        assert harness.nodes() == set()
        assert harness.labels.lane_for("naps", "") is Lane.CPU_SHORT
    finally:
        harness.close()
    assert harness.failures == []
