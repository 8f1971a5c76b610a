"""A node without a quorum rejects submits as unavailable, so that the client can try another node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.writing.producer import Producers, TaskProducer
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.node.limits.operator_rules import NO_RULES
from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.errors import Unavailable
from quorate.consensus import KeyService
from quorate.executor import Guarantee, Handler
from tests.timing import assert_fast_once, timed


def test_submits_without_a_quorum_fail_as_unavailable_within_the_timeout(
    kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    # Given one node of three
    listen, *others = (f"127.0.0.1:{port}" for port in free_ports(3))
    producer = TaskProducer(kafka, acks="1", name="test")
    keys = KeyService(listen, others, tmp_path / "ledger")
    keys.start()
    try:
        known = KnownHandlers(
            {"add": Handler(name="add")}, lambda: EMPTY_DIRECTORY, lambda: NO_RULES, tuple, Guarantee.AT_LEAST_ONCE
        )
        submits = Submits(
            Routes(topic_prefix, known, lane_for=lambda handler, kind: "cpu-short", max_backlog_s=lambda: 1e9),
            keys,
            Producers(producer, producer, producer),
            OtherNodes(keys),
        )
        # When tasks arrive with keys that other nodes reserved, or without keys
        tasks = [replace(new_task("add", [1]), key=key) for key in range(1, 101)]
        tasks.append(new_task("maybe_on_a_worker", [1]))

        # Then they may be submitted elsewhere
        def submit_both_kinds() -> None:
            assert {answer.code for answer in submits.submit(tasks, timeout_s=0.5)} == {"unavailable"}
            with pytest.raises(Unavailable):
                submits.submit([new_task("add", [1])], timeout_s=0.5)

        assert_fast_once(timed(submit_both_kinds), below_s=5.0)
    finally:
        keys.stop()
        producer.stop()
