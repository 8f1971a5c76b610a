"""A commit says for which topic it was made, in a form that version 0.3 can read."""

from __future__ import annotations

import pytest

from quorate.cluster.values.formats.checkpoint import (
    Checkpoint,
    Pointer,
    decode_piece,
    encode_checkpoint,
    parse_pointer,
)
from quorate.cluster.values.formats.commit_stamp import (
    STAMP_BITS,
    is_for_another_topic,
    stamped_checkpoint_id,
    stamped_metadata,
)


def pointing_to(checkpoint_id: int) -> str:
    return Pointer(id=checkpoint_id, position=10, first=10, stop=11).metadata


@pytest.mark.parametrize("stamp", [0, 7, (1 << STAMP_BITS) - 1])
def test_both_forms_of_metadata_tell_their_topic_from_another(stamp: int) -> None:
    plain, with_checkpoint = stamped_metadata(stamp), pointing_to(stamped_checkpoint_id(stamp, (1 << 63) - 1))
    assert parse_pointer(plain) is None
    assert parse_pointer(with_checkpoint) is not None
    for metadata in (plain, with_checkpoint):
        assert [is_for_another_topic(metadata, other) for other in (stamp, stamp ^ 1, None)] == [False, True, False]


def test_a_checkpoint_keeps_the_highest_stamped_id() -> None:
    highest = stamped_checkpoint_id((1 << STAMP_BITS) - 1, (1 << 63) - 1)
    [record] = encode_checkpoint(Checkpoint(position=10, finished_bytes=0, queues=[]), highest)
    assert decode_piece(record).id == highest


@pytest.mark.parametrize("metadata", [None, "", "set by an administrator", pointing_to((1 << 63) - 1)])
def test_a_commit_without_a_stamp_is_trusted(metadata: str | None) -> None:
    assert not is_for_another_topic(metadata, 7)
