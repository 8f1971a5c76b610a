"""Tests draining the leader of a real cluster while it is running tasks."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.values.log.topics import PARTITIONS
from quorate.cluster.values.views import NodeView
from tests import commands
from tests.clusters import Cluster, Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import owned
from tests.waiting import leader_of, until, until_finished

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.limits.steered_handlers",)
TASKS = 200
LONG_TASKS = 12  # two per partition, so that each node runs some
WITHIN_S = 60.0


@pytest.fixture
def cluster(clusters: Clusters) -> Cluster:
    return clusters.start(3, HANDLERS)


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with Client(",".join(node["api"] for node in cluster.describe()["nodes"])) as asking:
        yield asking


def test_a_drained_leader_finishes_its_tasks_and_takes_none_until_undrained(
    cluster: Cluster, client: Client, tmp_path: Path
) -> None:
    effects, gate = tmp_path / "effects", tmp_path / "gate"
    effects.mkdir()

    def view(peer: str) -> NodeView:
        return next((one for one in client.nodes() if one.peer == peer), None)  # type: ignore[return-value]

    def runs(keys: list[int]) -> list[int]:
        return [len((effects / str(key)).read_bytes().splitlines()) for key in keys]

    def submit() -> list[int]:
        return list(submit_spread(client, "free", [(str(effects),)] * TASKS).keys)

    # Given
    until_finished(client, submit(), WITHIN_S)
    logs = [Path(node["data_dir"]) / "node.log" for node in cluster.describe()["nodes"]]
    until(lambda: all(len(owned(log)) == PARTITIONS // 3 for log in logs), "the partitions are shared", WITHIN_S)
    long = list(submit_spread(client, "gated", [(str(effects), str(gate))] * LONG_TASKS).keys)
    until(lambda: all((effects / str(key)).exists() for key in long), "all long tasks run", WITHIN_S)
    leader = leader_of(client)
    api = ",".join(one.api for one in client.nodes())
    # When
    told = commands.json_of("member", "drain", leader.peer, "--timeout", "3", "--api", api)
    # Then it gives up leadership, takes no new tasks, and continues its running ones
    assert told == {"node": leader.peer, "drained": True, "drain": "under way"}
    until(
        lambda: [one.peer == leader.peer for one in client.nodes() if one.is_leader] == [False],
        "another node is the only leader",
        WITHIN_S,
    )
    members = {one["node"]: one for one in commands.json_of("member", "list", "--api", api)}
    assert members[leader.peer]["drained"]
    assert not members[leader.peer]["is_leader"]
    assert sum(one["drained"] for one in members.values()) == 1
    until(lambda: view(leader.peer).drain == "under way", "it ends what it runs", WITHIN_S)
    delivered = view(leader.peer).counters["delivered"]
    keys = submit()
    until_finished(client, keys, WITHIN_S)
    assert set(runs(keys)) == {1}
    # When
    gate.touch()
    until_finished(client, long, WITHIN_S)
    # Then: nothing ran twice
    assert runs(long) == [1] * LONG_TASKS
    assert commands.json_of("member", "drain", leader.peer, "--api", api)["drain"] == "done"
    assert view(leader.peer).counters["delivered"] == delivered
    # When: it is still drained after a restart
    cluster.restart_node(leader.name, timeout_s=WITHIN_S)
    until(
        lambda: view(leader.peer) is not None and view(leader.peer).drain == "done",
        "it is drained when it is back",
        WITHIN_S,
    )
    until_finished(client, submit(), WITHIN_S)
    assert view(leader.peer).counters["delivered"] == 0
    # When
    assert commands.json_of("member", "drain", leader.peer, "--undo", "--api", api) == {
        "node": leader.peer,
        "drained": False,
        "drain": "",
    }

    # Then
    def works_again() -> bool:
        until_finished(client, submit(), WITHIN_S)
        return view(leader.peer).counters["delivered"] > 0

    until(works_again, "it takes work again", WITHIN_S)
    until(lambda: view(leader.peer).ready, "it is in all groups", WITHIN_S)
