"""A per-tenant concurrency limit of one holds on three real nodes, even while one of them is killed."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from tests.clusters import Cluster, Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import await_limit, codes
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

HANDLERS = ("tests.integration.limits.steered_handlers",)
TENANTS = 5
TASKS = 25  # per tenant
FLOOD = 300  # for one more tenant
WITHIN_S = 120.0


@pytest.fixture
def cluster(clusters: Clusters) -> Cluster:
    return clusters.start(3, HANDLERS)


def test_a_tenant_limit_holds_while_a_node_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    nodes = cluster.describe()["nodes"]
    with Client(",".join(node["api"] for node in nodes)) as client:
        # Given
        client.set_limit("tenant:together_until", 1)
        await_limit([node["api"] for node in nodes], "tenant:together_until", 1)
        folders = [tmp_path / f"tenant{number}" for number in range(TENANTS)]
        flooded, gate = tmp_path / "flooded", tmp_path / "gate"
        for folder in (*folders, flooded):
            folder.mkdir()
        # When one tenant submits many blocked tasks, and then the other tenants submit theirs
        flood = submit_spread(client, "together_until", [(str(flooded), str(gate))] * FLOOD, tenant="flooded")
        tasks = [
            handle
            for folder in folders
            for handle in submit_spread(
                client, "together_until", [(str(folder), str(folder))] * TASKS, tenant=folder.name
            )
        ]
        cluster.kill(nodes[1]["name"])
        # Then
        client.wait([task.key for task in tasks], WITHIN_S)
        last = flood[-2].key, flood[-1].key  # partitions have no order among them: either may be the one that runs
        until(lambda: any(codes(client, key)[0] == "tenant-limit" for key in last), "the flood waits for its tenant")
        for folder in folders:
            counts = (folder / "counts").read_text().split()
            assert set(counts) == {"1"}, counts
            assert len(counts) >= TASKS
        gate.touch()
        client.wait([task.key for task in flood], WITHIN_S)
        assert set((flooded / "counts").read_text().split()) == {"1"}
