"""Voters are not added, and keys are not issued, before the owner record allows it."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate import KeyService, NodeSettings, Unavailable
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.recovery.identity import agree_on_cluster_id
from quorate.cluster.node.recovery.key_ceiling import CEILING_STEP, KEY_BASES, skip_keys_below
from quorate.cluster.node.recovery.topics_owner import TopicOwnership
from quorate.cluster.node.submitting.key_blocks import KeyBlocks


@pytest.fixture
def parts(kafka: str, topic_prefix: str, tmp_path: Path):
    [listen] = free_addresses(1)
    settings = NodeSettings(
        listen=listen, data_dir=tmp_path, handlers=("unused",), kafka=kafka, prefix=topic_prefix
    ).checked()
    producer, failures = TaskProducer(kafka, acks="all", name="test"), []
    with KeyService(listen, [], tmp_path / "ledger") as ledger:
        context = SimpleNamespace(
            settings=settings, ledger=ledger, orders=OrderTable(), others=OtherNodes(ledger), failed=failures.append
        )
        ownership = TopicOwnership(context, producer, TopicWatch(kafka))
        try:
            yield ledger, ownership
        finally:
            ownership.heartbeat.stop()
            producer.stop()
    assert failures == []


def start(ownership):
    assert ownership.claim()
    assert ownership.catch_up() is not None
    ownership.confirm()


def test_an_identity_on_disk_does_not_prove_that_the_takeover_has_finished(parts) -> None:
    ledger, ownership = parts
    # A node that was stopped during a takeover has stored the identity, but has not written the owner record.
    agree_on_cluster_id(ledger)
    with pytest.raises(Unavailable, match="does not own its Kafka topics yet"):
        ownership.gate.await_takeover(0.0)
    with pytest.raises(Unavailable, match="cannot tell whether key 500 was issued"):
        ownership.gate.await_keys([1, 500], ledger.high_water(), 0.0)
    start(ownership)
    ownership.gate.await_takeover(60.0)


def test_a_key_is_handed_out_only_below_the_ceiling_in_kafka(parts, kafka: str, topic_prefix: str) -> None:
    ledger, ownership = parts
    start(ownership)
    blocks, topic = KeyBlocks(ledger, ownership.gate), TopicOwner(kafka, topic_prefix)
    first = blocks.reserve(1, timeout_s=60.0)[0]
    ceiling = topic.read().ceiling
    assert KEY_BASES.start <= first < ceiling < first + 2 * CEILING_STEP
    skip_keys_below(ledger, ceiling)
    with pytest.raises(Unavailable, match="key ceiling in Kafka"):
        blocks.reserve(1, timeout_s=3.0)
    ownership.update()
    assert ceiling <= blocks.issue_keys(1, 60.0)[0] < topic.read().ceiling
