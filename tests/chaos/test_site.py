"""Which nodes a chaos run starts again while it waits for its cluster."""

import time

import pytest

from quorate.cluster.chaos.site import Site
from quorate.cluster.local.local_cluster import LocalCluster

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(240)]


def test_a_node_that_ends_late_of_its_lack_of_memory_is_started_again_and_no_other(kafka, topic_prefix, tmp_path):
    """In seed 70173 it ended two faults later, while a rolling restart waited for it."""
    cluster = LocalCluster(tmp_path, 1, kafka=kafka, prefix=topic_prefix)
    cluster.up()
    site = Site(cluster, brokers=None, network=None, machines=None, orders=None, grace_s=10.0)
    try:
        site.limit_memory("node1")
        cluster.kill("node1")
        assert site.await_whole(time.monotonic() + 60) == []

        cluster.kill("node1")
        site.start_excused()
        assert list(site.ended()) == ["node1"]
        assert site.await_whole(time.monotonic()) == ["node1 (no answer)"]
    finally:
        site.close()
        cluster.down()
