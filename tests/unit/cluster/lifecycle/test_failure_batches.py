"""When retry and dead-letter records are written."""

from __future__ import annotations

from quorate.cluster.node.retries.failure_batches import GATHER_S, FailureBatches, Failures


def test_occasional_failures_are_written_without_delay() -> None:
    batches = FailureBatches()
    for key in range(1, 4):
        now = key * 0.002
        assert batches.wait_s(now, 1.0) == 1.0
        batches.add("dead", None, key, b"record")
        assert batches.wait_s(now, 1.0) == 0.0
        assert batches.take_due(now) == [Failures("dead", None, [key], [b"record"])]


def test_after_a_large_write_records_gather_by_destination_for_a_bounded_time() -> None:
    batches = FailureBatches()
    for key in range(1000):
        batches.add("dead", None, key, b"")
    batches.take_due(0.0)
    for key, (topic, partition) in enumerate([("dead", 0), ("delay", None), ("dead", None), ("dead", 0)]):
        batches.add(topic, partition, key, b"%d" % key)
        assert batches.take_due(GATHER_S / 2) == []
    assert batches.wait_s(0.0, 1.0) == GATHER_S
    assert batches.take_due(GATHER_S) == [
        Failures("dead", 0, [0, 3], [b"0", b"3"]),
        Failures("delay", None, [1], [b"1"]),
        Failures("dead", None, [2], [b"2"]),
    ]
    assert batches.take_due(1.0) == []
