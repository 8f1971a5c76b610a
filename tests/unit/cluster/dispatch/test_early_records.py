"""The records that an owner indexes before its scan has read them."""

from quorate.cluster.node.dispatch.commits import VERIFY_S
from quorate.cluster.node.dispatch.index.early_records import EarlyRecords
from quorate.cluster.node.dispatch.instructions import Deliver
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import group_records, header_of
from quorate.cluster.values.log.log_events import Fetched, Leaving, Progress, Reread, Scanned, ScanNow, Written
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.one_node import PARTITION, OneNode, only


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


def task(offset, arguments=b""):
    envelope = encode_envelope(Envelope(handler="a", arguments=arguments, submitted_ms=0))
    return 0, offset, encode_key(offset + 1), header_of(QueueId("a")) + envelope


def leaving_node():
    """Return a node that has finished two early records, and has begun to hand over their partition."""
    node = OneNode()
    node.queues.handle_log_event(Written([task(0), task(1)]), *node.time)
    [delivered] = only(Deliver, node.dispatch(2))
    node.ledger.mark(1, 2)
    node.queues.own.complete(delivered.records.origin, [0, 1])
    assert only(ScanNow, node.queues.handle_log_event(Leaving(PARTITION), *node.time))
    return node


def last_commits(node, seconds):
    return [each.offset for each in only(Progress, node.run(seconds)) if each.is_last]


def test_the_last_commit_waits_for_the_scan_and_covers_the_finished_early_records():
    node = leaving_node()
    assert last_commits(node, VERIFY_S / 2) == []
    node.queues.handle_log_event(scan(task(0), task(1), task(2)), *node.time)
    assert last_commits(node, 0.1) == [2]


def test_a_handover_continues_without_the_scan_after_a_while():
    assert last_commits(leaving_node(), 2 * VERIFY_S) == [0]


def test_a_record_that_differs_during_a_handover_is_not_committed():
    node = leaving_node()
    node.queues.handle_log_event(scan(task(0, b"other")), *node.time)
    node.queues.handle_log_event(scan(task(1)), *node.time)
    assert last_commits(node, 2 * VERIFY_S) == [0]
