"""The index against a naive twin, its body cache, and its checkpoints."""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.partition import CHECKPOINT_EVERY_S
from quorate.cluster.node.dispatch.instructions import Deliver, Vanished
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.log_events import Fetched, Opened, Progress, Reread, Scanned
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Claim, ClaimState
from tests.dispatch.kafka import TOPIC, Partition
from tests.dispatch.one_node import PARTITION, OneNode, only

A, B = QueueId("a"), QueueId("b")
QUEUES = st.sampled_from([A, B])


def body(offset: int) -> bytes:
    return encode_envelope(Envelope(handler="a", arguments=str(offset).encode()))


class IndexAndTwin(RuleBasedStateMachine):
    """The twin is two dictionaries from offset to queue."""

    def __init__(self) -> None:
        super().__init__()
        self.index, self.log, self.now = Index(4000), Partition(), 0.0
        self.index.open(Opened(PARTITION, 0, 0, None, True), 0.0)
        self.waiting: dict[int, QueueId] = {}
        self.taken: dict[int, QueueId] = {}

    @rule(queues=st.lists(QUEUES, min_size=1, max_size=12))
    def scan(self, queues: list[QueueId]) -> None:
        first = len(self.log.records)
        for offset, queue in enumerate(queues, first):
            self.log.records.append((encode_key(offset + 1), header_of(queue) + body(offset)))
            self.waiting[offset] = queue
        self.now += 0.6
        scanned = Scanned(PARTITION, *self.log.read(first, first + len(queues), 1 << 20), 0)
        self.index.add(self.index.partitions[PARTITION.assignment].early.verify(scanned), self.now)

    @rule(queue=QUEUES, count=st.integers(1, 6))
    def take(self, queue: QueueId, count: int) -> None:
        if (records := self.index.take(queue, count, 1 << 20, self.now, 0)) is not None:
            assert 1 <= len(records.offsets) <= count
            assert list(records.offsets) == sorted(records.offsets)
            assert list(records.values) == list(map(body, records.offsets))
            self.taken |= {offset: self.waiting.pop(offset) for offset in records.offsets}
            assert {self.taken[offset] for offset in records.offsets} == {queue}

    @rule(queue=QUEUES, bytes_max=st.sampled_from([1, 300, 1 << 20]))
    def read_again(self, queue: QueueId, bytes_max: int) -> None:
        for line in self.index.subqueues_of(queue):
            if line.needs_bodies:
                request = Reread(1, TOPIC, 0, *line.next_to_read(), bytes_max)
                assert self.index.fill(line, Fetched(request, *self.log.read(*request[3:])), self.now) is None

    @precondition(lambda self: self.taken)
    @rule(data=st.data(), is_finished=st.booleans())
    def settle(self, data: st.DataObject, is_finished: bool) -> None:
        for offset in data.draw(st.sets(st.sampled_from(sorted(self.taken)), min_size=1)):
            origin = RecordOrigin(self.taken.pop(offset), *PARTITION)
            if is_finished:
                self.index.complete(origin, [offset])
            else:
                self.index.give_back(origin, [offset])
                self.waiting[offset] = origin.queue

    @precondition(lambda self: self.waiting or self.taken)
    @rule(data=st.data())
    def remove(self, data: st.DataObject) -> None:
        offset = data.draw(st.sampled_from(sorted(self.waiting | self.taken)))
        origin = RecordOrigin((self.waiting if offset in self.waiting else self.taken).pop(offset), *PARTITION)
        self.index.remove(origin, [offset])
        self.index.give_back(origin, [offset])  # the late end of its run

    @rule()
    def reopen_from_a_checkpoint(self) -> None:
        partition = self.index.partitions[PARTITION.assignment]
        opened = Opened(PARTITION, partition.oldest, partition.position, partition._checkpoint(), True)
        self.index.close(PARTITION.assignment)
        assert (self.index.cached_bytes, self.index.waiting, self.index.queues) == (0, {}, {})
        assert not self.index.to_prefetch
        self.index.open(opened, self.now)
        self.waiting, self.taken = self.waiting | self.taken, {}

    @invariant()
    def agrees(self) -> None:
        partition, unfinished = self.index.partitions[PARTITION.assignment], self.waiting | self.taken
        assert list(partition.open) == sorted(unfinished)
        assert partition.oldest == min(unfinished, default=len(self.log.records))
        assert partition.subqueues.keys() == set(unfinished.values())
        assert self.index.cached_bytes == sum(line.cached_bytes for line in self.index.subqueues())
        for queue in (A, B):
            count = list(self.waiting.values()).count(queue)
            assert self.index.waiting_in(queue) == self.index.waiting[queue[:2]] == count


TestIndexAgreesWithItsTwin = IndexAndTwin.TestCase
TestIndexAgreesWithItsTwin.settings = settings(max_examples=40, stateful_step_count=40, deadline=None)


def started(node: OneNode, slots: int) -> list[int]:
    return [offset for each in only(Deliver, node.dispatch(slots)) for offset in each.records.offsets]


def test_a_full_cache_drops_the_deepest_queue_and_keeps_a_short_one() -> None:
    node = OneNode(cache_bytes=50_000)
    node.submit(B)
    for _ in range(50):
        node.submit(A, 10, size=1000)
    node.run(0.1)
    assert 25_000 < node.queues.summary.cached_bytes <= 50_000
    assert sorted(started(node, 4)) == [0, 1, 2, 3]


def test_dropped_bodies_are_read_again_in_order() -> None:
    node, offsets = OneNode(cache_bytes=5000), []
    node.submit(A, 500, size=100)
    for _ in range(60):
        offsets += started(node, 10)
        node.run(0.1)
    assert offsets == list(range(500))


def test_interleaved_queues_share_what_is_read_again() -> None:
    node = OneNode(cache_bytes=0)
    queues = [QueueId(str(number)) for number in range(10)]
    for queue in queues * 5:
        node.submit(queue)
        node.now += 0.2
    assert not started(node, 100)
    assert len(only(Reread, node.run(0.5))) <= 2
    assert set(started(node, 100)) >= set(range(40))


def test_an_overdrawn_cache_does_not_delay_a_queue_without_bodies() -> None:
    node = OneNode(cache_bytes=10_000)
    node.submit(A, 100, size=10_000)
    started(node, 1)
    node.run(0.2)
    node.submit(B)
    offsets = started(node, 2)
    node.run(0.1)
    assert 100 in offsets + started(node, 2)


def test_records_that_kafka_has_deleted_are_reported_and_no_longer_hold_the_commit_back() -> None:
    node = OneNode(cache_bytes=0)
    node.submit(A, 5)
    node.log.first = 3
    started(node, 5)
    instructions = node.run(0.5)
    assert [each.tasks for each in only(Vanished, instructions)] == [3]
    assert only(Progress, instructions)[-1].offset == 3
    assert started(node, 5) == [3, 4]


def test_a_checkpoint_is_written_only_behind_an_old_task_and_only_after_a_change() -> None:
    node = OneNode()
    node.submit(A, 3)
    [delivered] = only(Deliver, node.dispatch(2))
    node.queues.own.complete(delivered.records.origin, [1])
    assert not only(Progress, node.run(1.5 * CHECKPOINT_EVERY_S))
    [progress] = only(Progress, node.run(5 * CHECKPOINT_EVERY_S))
    assert progress.checkpoint is not None
    assert (progress.offset, progress.checkpoint.position) == (0, 3)
    assert [list(queue.offsets) for queue in progress.checkpoint.queues] == [[0, 2]]
    node.queues.own.complete(delivered.records.origin, [0])
    assert only(Progress, node.run(0.3))[0].offset == 2


@pytest.mark.parametrize(("state", "delivered"), [(ClaimState.ENDED, [2]), (ClaimState.RELEASED, [1, 2])])
def test_the_records_of_earlier_attempts_are_completed_without_a_claim(state: ClaimState, delivered: list[int]) -> None:
    node = OneNode()
    claim = Claim(key=1, after=1, attempt=2, session=2, state=state, disturbed=False)
    node.ledger.machine.claims._rows.change([claim.change()])
    attempts = (Envelope(handler="a", arguments=b"", after=after) for after in range(3))
    node.append([(encode_key(1), header_of(A) + encode_envelope(each)) for each in attempts])
    assert [offset for each in only(Deliver, node.dispatch(3)) for offset in each.records.offsets] == delivered
    assert only(Progress, node.run(1))[-1].offset == delivered[0]
