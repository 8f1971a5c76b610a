"""The records of the task topic and its checkpoints survive a round trip, and damaged bytes raise only `RecordError`."""

from __future__ import annotations

import contextlib
import random

import msgpack
import pytest
from pyroaring import BitMap64

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.checkpoint import (
    Checkpoint,
    OpenOffsets,
    Pointer,
    encode_checkpoint,
    find_checkpoint,
    parse_pointer,
)
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope
from quorate.cluster.values.formats.log_record import (
    RecordGroup,
    decode_logged,
    from_legacy_topic,
    group_records,
    header_of,
    is_checkpoint,
)
from quorate.cluster.values.log.queues import UNREADABLE, QueueId
from quorate.cluster.values.log.topics import lane_topic
from quorate.executor.values.encoding.payload import CallShape

TOPIC = "q.tasks"
QUEUES = [QueueId("a"), QueueId("ab"), QueueId("é", "big", "due", "io-long", "tenant", True, CallShape(1, ("x",)))]
ENVELOPE = encode_envelope(Envelope(handler="a", arguments=b"1"))
SMALL = Checkpoint(1 << 40, 7, [OpenOffsets(queue, 1, 2, BitMap64([n, 1 << 35])) for n, queue in enumerate(QUEUES)])
POINTER = Pointer(5, SMALL.position, SMALL.position, SMALL.position + 9)


def damaged(value: bytes, chance: random.Random) -> bytes:
    at = chance.randrange(len(value))
    return value[:at] + chance.randbytes(chance.randrange(3)) + value[at + chance.choice((0, 1, 2, len(value))) :]


@pytest.mark.parametrize("queue", QUEUES)
def test_a_record_keeps_its_queue_and_envelope(queue: QueueId) -> None:
    assert decode_logged(header_of(queue) + ENVELOPE) == (queue, ENVELOPE)


def test_a_legacy_record_gets_the_lane_and_priority_of_its_topic() -> None:
    topic, expected = lane_topic("q", "io-long", "low"), (QueueId("a", priority="low", lane="io-long"), ENVELOPE)
    assert decode_logged(from_legacy_topic(topic, ENVELOPE)) == expected
    assert decode_logged(from_legacy_topic("q.parked", msgpack.packb([topic, ENVELOPE]))) == expected


def test_grouping_agrees_with_decoding_each_record() -> None:
    chance = random.Random(1)
    sound = [header_of(queue) + ENVELOPE for queue in QUEUES]
    sound += [ENVELOPE, *encode_checkpoint(SMALL, 5)]
    for _ in range(2_000):
        kinds = [each if chance.random() < 0.6 else damaged(each, chance) for each in chance.sample(sound, 2)]
        values = chance.choices(kinds, k=chance.randrange(5))
        expected: dict[QueueId, RecordGroup] = {}
        for offset, value in enumerate(values):
            queue, envelope = UNREADABLE, value
            with contextlib.suppress(RecordError):
                queue, envelope = decode_logged(value)
            if not is_checkpoint(value):
                group = expected.setdefault(queue, RecordGroup(queue, [], [], []))
                for column, item in zip(group[1:], (offset, b"key", envelope), strict=True):
                    column.append(item)
        assert group_records(list(range(len(values))), [b"key"] * len(values), values) == [*expected.values()]


def test_a_checkpoint_is_found_among_other_records_only_with_all_its_pieces() -> None:
    chance = random.Random(1)
    offsets = BitMap64(chance.sample(range(1 << 26), 400_000))
    large = Checkpoint(SMALL.position, 0, [OpenOffsets(QUEUES[0], 1, 2, offsets)])
    pieces = encode_checkpoint(large, POINTER.id)
    others = [*encode_checkpoint(SMALL, 6), b"QC", ENVELOPE]
    assert len(pieces) > 1
    assert find_checkpoint(POINTER, [*reversed(pieces), *others, pieces[0]], 0) == large
    for some in ([], pieces[1:], [pieces[0], pieces[0]]):
        with pytest.raises(RecordError, match="missing"):
            find_checkpoint(POINTER, [*some, *others], 0)


def test_offsets_below_the_committed_one_are_left_out() -> None:
    values = encode_checkpoint(SMALL, POINTER.id)
    assert [len(one.offsets) for one in find_checkpoint(POINTER, values, 2).queues] == [1, 1, 2]
    assert find_checkpoint(POINTER, values, 1 << 36).queues == []


def test_a_checkpoint_of_another_position_is_refused() -> None:
    with pytest.raises(RecordError, match="position"):
        find_checkpoint(POINTER._replace(position=1 << 39), encode_checkpoint(SMALL, POINTER.id), 0)


def test_a_damaged_checkpoint_is_refused_or_unchanged() -> None:
    chance, [value] = random.Random(2), encode_checkpoint(SMALL, POINTER.id)
    for _ in range(3_000):
        with contextlib.suppress(RecordError):
            assert find_checkpoint(POINTER, [damaged(value, chance)], 0) == SMALL


def test_only_a_well_formed_pointer_is_parsed() -> None:
    assert parse_pointer(POINTER.metadata) == POINTER
    for text in ("", "other", "checkpoint:1:2:3", "checkpoint:1:5:4:9", "checkpoint:1:2:3:3", "checkpoint:1:-2:3:4"):
        assert parse_pointer(text) is None
