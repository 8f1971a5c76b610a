"""All nodes use a label that one node has learned, even after a full restart."""

from __future__ import annotations

from collections import Counter

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.values.views import LabelView
from tests.clusters import Clusters
from tests.integration.dispatch.logged_tasks import logged_tasks
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

LONG_S = 0.3  # more than twice the cut-off
WITHIN_S = 20.0


class Learning:
    """Three nodes, and a client for each."""

    def __init__(self, clusters: Clusters) -> None:
        handlers = ("tests.integration.limits.learnt_handlers",)
        self.cluster = clusters.plan(3, handlers)
        self.prefix = self.cluster.prefix
        self._kafka = clusters.kafka
        self.clients: dict[str, Client] = {}

    def start(self) -> None:
        nodes = self.cluster.up()["nodes"]
        self.clients = {node["peer"]: Client(node["api"]) for node in nodes}

    def stop(self) -> None:
        for client in self.clients.values():
            client.close()
        self.cluster.down()

    def lane_of_a_submit(self, through: str, kind: str = "") -> str:
        """Submit one task, and return the lane that its record names."""
        before = self.stored()
        self.clients[through].submit("naps", LONG_S, kind=kind)
        [lane] = self.stored() - before
        return lane

    def stored(self) -> Counter[str]:
        """Return the number of records in the task topic by lane."""
        return Counter(queue.lane for _, queue, _ in logged_tasks(self._kafka, self.prefix))

    def labels(self, through: str, kind: str = "") -> list[LabelView]:
        return [label for label in self.clients[through].labels() if (label.handler, label.kind) == ("naps", kind)]

    def learn_on_one(self) -> str:
        """Run long tasks until some node has learned a label, and return that node."""
        first = next(iter(self.clients))

        def has_label_after_a_run() -> bool:
            self.clients[first].submit("naps", LONG_S).wait(WITHIN_S)
            return bool(self.labels(first))

        until(has_label_after_a_run, "a node has told its label", 3 * WITHIN_S)
        learner = self.labels(first)[0].node
        until(lambda: learner in {one.node for one in self.labels(learner)}, "its own replica has the label", WITHIN_S)
        return learner

    def pause(self) -> None:
        """Let no further task run, so that no node learns or changes a label."""
        next(iter(self.clients.values())).pause("handler:naps")


@pytest.fixture
def learning(clusters: Clusters) -> Learning:
    made = Learning(clusters)
    made.start()
    return made


def test_a_label_learned_on_one_node_applies_on_all_and_survives_a_full_restart(learning: Learning) -> None:
    # Given an unlabeled handler, whose tasks go to the default lane
    assert learning.lane_of_a_submit(next(iter(learning.clients))) == "cpu-short"
    # When one node has learned that it is long
    learner = learning.learn_on_one()
    learning.pause()
    [label] = [each for each in learning.labels(learner) if each.node == learner]
    assert (label.lane, label.routes) == ("io-long", True)
    assert "200 ms" in label.why
    # Then every node stores its tasks in the lane for long ones, whether it ran any itself or not.
    for node in learning.clients:
        until(lambda node=node: learning.lane_of_a_submit(node) == "io-long", f"{node} has the label", WITHIN_S)
    # But the label does not apply to another kind of the same handler
    assert learning.lane_of_a_submit(learner, kind="small") == "cpu-short"
    # When all nodes are stopped and started again.
    learning.stop()
    learning.start()
    # Then they still know it, although none of them has run a task since.
    for node in learning.clients:
        assert [each.node for each in learning.labels(node)].count(learner) == 1
        assert learning.lane_of_a_submit(node) == "io-long"
