"""All nodes use a label that one node has learned, even after a full restart."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.views import LabelView
from tests.integration.dispatch.logged_tasks import logged_tasks
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180), pytest.mark.slow]

LONG_S = 0.3  # more than twice the cut-off
WITHIN_S = 20.0


class Learning:
    """Three nodes, and a client for each."""

    def __init__(self, folder: Path, kafka: str) -> None:
        self.prefix = f"t{uuid.uuid4().hex[:12]}"
        handlers = ("tests.integration.limits.learnt_handlers",)
        self.cluster = LocalCluster(folder / "cluster", 3, handlers, kafka=kafka, prefix=self.prefix)
        self._kafka = kafka
        self.clients: dict[str, Client] = {}

    def start(self) -> None:
        nodes = self.cluster.up()["nodes"]
        self.clients = {node["peer"]: Client(node["api"]) for node in nodes}

    def stop(self) -> None:
        for client in self.clients.values():
            client.close()
        self.cluster.down()

    def run(self, through: str, seconds: float, kind: str = "") -> None:
        """Submits one task and waits for its end."""
        client = self.clients[through]
        client.wait([client.submit("naps", seconds, kind=kind).key], WITHIN_S)

    def stored(self, lane: str) -> int:
        """Return how many records in the task topic name this lane."""
        return sum(queue.lane == lane for _, queue, _ in logged_tasks(self._kafka, self.prefix))

    def labels(self, through: str, kind: str = "") -> list[LabelView]:
        return [label for label in self.clients[through].labels() if (label.handler, label.kind) == ("naps", kind)]

    def learn_on_one(self) -> str:
        """Run long tasks until some node has learned a label, and return that node."""
        first = next(iter(self.clients))
        for _ in range(7):  # of seven runs on three nodes three are on the same one
            self.run(first, LONG_S)
        until(lambda: bool(self.labels(first)), "a node has told its label", WITHIN_S)
        learner = self.labels(first)[0].node
        until(lambda: learner in {one.node for one in self.labels(learner)}, "its own replica has the label", WITHIN_S)
        return learner

    def until_routed(self, through: str, lane: str) -> None:
        """Submits short runs through this node until one is stored in `lane`."""
        before = self.stored(lane)

        def is_routed() -> bool:
            self.run(through, 0.01)
            return self.stored(lane) > before

        until(is_routed, f"{through} routes to {lane}", WITHIN_S)


@pytest.fixture
def learning(tmp_path: Path, kafka: str) -> Iterator[Learning]:
    made = Learning(tmp_path, kafka)
    try:
        made.start()
        yield made
    finally:
        made.stop()


def test_a_label_learned_on_one_node_applies_on_all_and_survives_a_full_restart(learning: Learning) -> None:
    # Given an unlabeled handler, whose tasks go to the default lane
    assert learning.stored("io-long") == 0
    # When one node has learned that it is long
    learner = learning.learn_on_one()
    [label] = [each for each in learning.labels(learner) if each.node == learner]
    assert (label.lane, label.routes) == ("io-long", True)
    assert "200 ms" in label.why
    # Then every node stores its tasks in the lane for long ones, whether it ran any itself or not.
    for node in learning.clients:
        learning.until_routed(node, "io-long")
    # But the label does not apply to another kind of the same handler
    short = learning.stored("cpu-short")
    learning.run(learner, 0.01, kind="small")
    assert learning.stored("cpu-short") == short + 1
    # When all nodes are stopped and started again.
    learning.stop()
    learning.start()
    # Then they still know it, before any of them has run one.
    long = learning.stored("io-long")
    for number, node in enumerate(learning.clients, 1):
        assert [each.node for each in learning.labels(node)].count(learner) == 1
        learning.run(node, 0.01)
        assert learning.stored("io-long") == long + number
