"""A node does not refuse a handler of the cluster just because it has not heard of it yet."""

import os
import signal

import pytest

from quorate.cluster.values.errors import Refused
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

HANDLERS = ["tests.integration.remote_workers.held_handlers"]


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.submit("echo", 1),
        lambda client: client.schedules.add("nightly", "echo", [1], cron="0 3 * * *"),
    ],
    ids=["submit", "schedule"],
)
def test_a_node_that_has_missed_a_workers_start_accepts_its_handler(clusters, call):
    cluster = clusters.plan(3, HANDLERS, handlers_on="workers")
    cluster.up()
    late, _, leader = sorted(cluster.client.nodes(), key=lambda node: node.is_leader)
    client = cluster.connect(late.api)
    with pytest.raises(Refused, match="no node has a handler"):
        call(client)

    os.kill(late.pid, signal.SIGSTOP)
    cluster.start_worker(leader.name)
    until(lambda: "attached" in (cluster.directory / "worker.log").read_text(), "the worker has attached")
    os.kill(late.pid, signal.SIGCONT)

    assert call(client)
