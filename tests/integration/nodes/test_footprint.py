"""Bounds the Kafka partitions, connections and threads that three idle nodes use."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from confluent_kafka.admin import AdminClient

from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

WITHIN_S = 90.0
PARTITIONS_MAX, CONNECTIONS_MAX, THREADS_MAX = 60, 12, 50
GRPC_THREADS = 4  # on a small machine; gRPC starts one per core, up to 16


def usage(node: psutil.Process, kafka: str) -> tuple[int, int]:
    """Return the node's Kafka connections, and its threads without those that depend on the machine's size."""
    connections = sum(1 for one in node.net_connections() if one.raddr and kafka.endswith(f":{one.raddr.port}"))
    names = []
    for path in Path(f"/proc/{node.pid}/task").glob("*/comm"):
        with suppress(OSError):  # the thread has just ended
            names.append(path.read_text().strip())
    return connections, len(names) - max(0, names.count("event_engine") - GRPC_THREADS)


def test_idle_nodes_stay_within_their_partitions_connections_and_threads(
    kafka: str, topic_prefix: str, clusters: Clusters
) -> None:
    cluster = clusters.start(3, ("tests.integration.guarantees.result_handlers",), prefix=topic_prefix)
    nodes = cluster.nodes
    client = cluster.client
    submit_spread(client, "doubled", [(number,) for number in range(200)]).wait(WITHIN_S)
    processes, deadline = [psutil.Process(node["pid"]) for node in nodes], time.monotonic() + WITHIN_S
    while True:
        used = [usage(process, kafka) for process in processes]
        if all(0 < links <= CONNECTIONS_MAX and threads <= THREADS_MAX for links, threads in used):
            break
        assert time.monotonic() < deadline, used
        time.sleep(0.5)
    admin = AdminClient({"bootstrap.servers": kafka})
    topics = [one for name, one in admin.list_topics(timeout=WITHIN_S).topics.items() if name.startswith(topic_prefix)]
    assert 0 < sum(len(topic.partitions) for topic in topics) <= PARTITIONS_MAX
