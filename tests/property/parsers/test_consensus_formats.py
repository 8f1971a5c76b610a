"""Handshakes, membership changes and stored files round-trip, and damage gives only the error that callers handle."""

from __future__ import annotations

from contextlib import suppress

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from quorate.consensus.ledger.commands import Entry, NewerEntry, Opcode, encode_entry
from quorate.consensus.raft.membership import MEMBERSHIP, MembershipChange, decode_membership_change
from quorate.consensus.storage.records import Damaged, decode_body, encode_body
from quorate.consensus.storage.snapshots import Snapshot, SnapshotHead, SnapshotStore, decode_snapshot
from quorate.consensus.transport.frames import FrameError, FrameReader, FrameWriter
from quorate.consensus.transport.handshake import (
    Confirm,
    HandshakeMessage,
    Hello,
    Identity,
    Reason,
    Refusal,
    Welcome,
    decode_handshake,
    encode_handshake,
)
from tests.property.parsers.damage import spliced, wrong_fields
from tests.unit.consensus.storage.stored import new_disk

NAMES = st.text(min_size=1, max_size=9).map(lambda text: "".join(filter(str.isprintable, text)) or "n")
SNAPSHOT = Snapshot(
    head=SnapshotHead(last=(b"b", 9, 2), before=(b"a", 8, 1), members=("a:1",)), sections=[("table", b"rows")]
)


def handshakes(name: str, number: int) -> list[HandshakeMessage]:
    own = Identity(cluster=name, node=f"{name}:1", protocol_max=number)
    return [
        Hello(own=own, to=name),
        Welcome(own=own, protocol=number),
        Confirm(),
        Refusal(reason=Reason.OWN_ID, detail=name),
    ]


def received(fields: dict[str, object]) -> HandshakeMessage:
    reader = FrameReader()
    reader.add(FrameWriter().encode(fields))
    return decode_handshake(reader.take()[0])


def membership_command(seq: int, before: list[str], after: list[str]) -> bytes:
    return MEMBERSHIP + encode_entry(Entry(7, seq, 0, 1000, [[Opcode.GROUP, before, after]]))


def snapshot_file() -> bytes:
    disk = new_disk()
    writer = SnapshotStore(disk, cluster="c", node="a:1").writer(SNAPSHOT.head)
    writer.write_section(*SNAPSHOT.sections[0])
    writer.finish()
    (name,) = disk.names()
    return disk.read(name)


SNAPSHOT_FILE = snapshot_file()
MEMBERSHIP_COMMAND = membership_command(1, ["a:1"], ["a:1", "b:1"])


@given(NAMES, st.integers(0, 65_535))
def test_handshakes_membership_changes_and_file_bodies_round_trip(name: str, number: int) -> None:
    for message in handshakes(name, number):
        assert received(encode_handshake(message)) == message
    change = MembershipChange(proposer=7, seq=number, before=("a:1",), after=("a:1", name))
    assert decode_membership_change(membership_command(number, ["a:1"], ["a:1", name])) == change
    assert decode_body(b"head" + encode_body([number, name]), 4) == [number, name]


def test_a_handshake_with_a_wrong_field_is_accepted_or_a_frame_error() -> None:
    for message in handshakes("n", 2):
        for wrong in wrong_fields(encode_handshake(message)):
            if isinstance(wrong, dict):
                with suppress(FrameError):
                    received(wrong)


@given(spliced(MEMBERSHIP_COMMAND))
def test_a_damaged_membership_change_raises_only_if_its_version_is_newer(command: bytes) -> None:
    with suppress(NewerEntry):
        decode_membership_change(command)


def test_a_wrong_field_of_a_membership_change_raises_only_if_its_version_is_newer() -> None:
    for wrong in wrong_fields(msgpack.unpackb(MEMBERSHIP_COMMAND[1:])):
        with suppress(NewerEntry):
            decode_membership_change(MEMBERSHIP + msgpack.packb(wrong))


@given(spliced(SNAPSHOT_FILE), spliced(encode_body([3, "a:1"])))
def test_a_damaged_file_is_never_read_as_other_content(snapshot: bytes, body: bytes) -> None:
    assert decode_snapshot(SNAPSHOT_FILE, "snapshot", "c") == SNAPSHOT
    with suppress(Damaged):
        assert decode_snapshot(snapshot, "snapshot", "c") == SNAPSHOT
    with suppress(Damaged):
        assert decode_body(body, 0) == [3, "a:1"]
