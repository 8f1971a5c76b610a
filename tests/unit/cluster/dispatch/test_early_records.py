"""The records that an owner indexes before its scan has read them."""

from quorate.cluster.node.dispatch.index.early_records import EarlyRecords
from quorate.cluster.values.formats.log_record import group_records, header_of
from quorate.cluster.values.log.log_events import Fetched, LogPartition, Reread, Scanned
from quorate.cluster.values.log.queues import QueueId

PARTITION = LogPartition("tasks", 0, 1)


def row(offset, body=b"body"):
    return 0, offset, offset.to_bytes(8, "big"), header_of(QueueId("ab"[offset % 2])) + body


def groups(*rows):
    return group_records(*list(zip(*rows, strict=True))[1:])


def scan(*rows):
    return Scanned(PARTITION, groups(*rows), rows[-1][1] + 1, 0)


def offsets(event):
    return sorted(offset for group in event.groups for offset in group.offsets)


def test_only_the_next_records_are_accepted():
    early = EarlyRecords(PARTITION, 5)
    assert early.accept([row(6)], 0) is None
    assert offsets(early.accept([row(4), row(5), row(6), row(8)], 0)) == [5, 6]
    assert (early.scanned, early.indexed) == (5, 7)


def test_the_scan_adds_only_what_was_not_indexed():
    early = EarlyRecords(PARTITION, 5)
    early.accept([row(5), row(6), row(7)], 0)
    assert offsets(early.verify(scan(row(5)))) == []
    assert offsets(early.verify(scan(row(6), row(7), row(8)))) == [8]
    assert early.accept([row(8)], 0) is None


def test_another_record_at_the_same_offset_is_noticed():
    early = EarlyRecords(PARTITION, 5)
    early.accept([row(5)], 0)
    assert early.verify(scan(row(5, b"other"))) is None
    assert early.scanned == 5


def test_a_record_that_a_lagging_replica_lacks_does_not_count_as_deleted():
    early, request = EarlyRecords(PARTITION, 5), Reread(1, "tasks", 0, 5, 8, 1000)
    early.accept([row(5), row(6), row(7)], 0)
    assert early.up_to_first_missing(Fetched(request, groups(row(5)), 8)).stop == 6
    assert early.up_to_first_missing(Fetched(request, groups(row(5), row(6), row(7)), 8)).stop == 8
