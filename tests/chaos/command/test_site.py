"""Tests of which nodes a chaos run restarts while it waits for the cluster, and when it stops injecting faults."""

import time
from signal import SIGCONT, SIGSTOP

import pytest

from quorate.cluster.chaos.injection.plan import Maintenance
from quorate.cluster.chaos.load.submitter import Submitter
from quorate.cluster.chaos.run import RunConfig, _inject_faults
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.client.client import Client
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]


def test_only_a_node_that_had_a_memory_limit_is_restarted(clusters):
    """In seed 70173, the node died two faults later, while a rolling restart was waiting for it."""
    cluster = clusters.start(1)
    sandbox = Sandbox(cluster, brokers=None, network=None, machines=None, orders=None, grace_s=10.0)
    try:
        sandbox.limit_memory("node1")
        cluster.kill("node1")
        assert sandbox.await_ready(time.monotonic() + 60) == []

        cluster.kill("node1")
        sandbox.restart_expected_exits()
        assert list(sandbox.exited_nodes()) == ["node1"]
        assert sandbox.await_ready(time.monotonic()) == ["node1 (no answer)"]
    finally:
        sandbox.close()


def test_a_node_is_aborted_only_if_it_does_not_answer(clusters):
    cluster = clusters.start(1)
    sandbox = Sandbox(cluster, brokers=None, network=None, machines=None, orders=None, grace_s=10.0)
    try:
        assert sandbox.await_ready(time.monotonic() + 60) == []
        sandbox.abort_silent_nodes()
        assert not sandbox.is_exit_expected("node1")

        sandbox.signal(["node1"], SIGSTOP)
        until(lambda: not sandbox.views(), "the node is silent")
        sandbox.abort_silent_nodes()
        sandbox.signal(["node1"], SIGCONT)
        until(sandbox.exited_nodes, "the node has exited")
    finally:
        sandbox.close()


def test_faults_stop_when_maintenance_leaves_the_wrong_members(tmp_path, clusters):
    """Seed 985417 continued with a group of one node, and wiped its disk."""
    orders = (RunConfig(seed=seed, length_s=15.0, only=("kill a worker",)) for seed in range(100))
    run_config = next(one for one in orders if one.plan()[0].maintenance is Maintenance.MEMBERS and len(one.plan()) > 1)
    cluster = clusters.start(3)
    sandbox = Sandbox(cluster, brokers=None, network=None, machines=None, orders=None, grace_s=10.0)
    try:
        with Client(sandbox.addresses, timeout_s=60) as client:
            client.remove_member(sandbox.peers[sandbox.names[run_config.plan()[0].maintained - 1]])

        [struck] = _inject_faults(run_config, sandbox, Submitter(sandbox.addresses, None, tmp_path / "submits"), print)

        assert "the members are" in struck.trouble
    finally:
        sandbox.close()
