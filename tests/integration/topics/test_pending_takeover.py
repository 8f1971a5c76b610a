"""Voters cannot be added while it is unknown whether the cluster still has to take over its topics."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate import KeyService, NodeSettings, Unavailable
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.recovery.topics_owner import IDENTITY, IDENTITY_BITS, TopicOwnership

pytestmark = pytest.mark.integration


def test_an_identity_on_disk_does_not_prove_that_the_takeover_has_finished(
    kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    [listen] = free_addresses(1)
    settings = NodeSettings(
        listen=listen, data_dir=tmp_path, handlers=("unused",), kafka=kafka, prefix=topic_prefix
    ).checked()
    producer, failures = TaskProducer(kafka, acks="all", name="test"), []
    with KeyService(listen, [], tmp_path / "ledger") as ledger:
        # A node that was stopped during a takeover has stored the identity, but has not written the owner record.
        ledger.bind(IDENTITY, ledger.reserve(1)[0], 1 << IDENTITY_BITS)
        context = SimpleNamespace(settings=settings, ledger=ledger, orders=OrderTable(), failed=failures.append)
        ownership = TopicOwnership(context, producer, on_owned=lambda: None, on_caught_up=lambda _: None)
        try:
            with pytest.raises(Unavailable, match="does not own its Kafka topics yet"):
                ownership.await_takeover(0.0)
            ownership.start()
            ownership.await_takeover(60.0)
        finally:
            ownership.stop()
            ownership.leave()
            producer.stop()
    assert failures == []
