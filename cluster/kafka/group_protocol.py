"""Requests of Kafka's own protocol that the client library has no call for, or only one for each client: who is in a group, that a member
has left it, and what it has committed (pure).

Versions are chosen that every broker from 2.4 to 4 knows and that need no tagged fields: FindCoordinator 1, DescribeGroups 1, LeaveGroup 3,
OffsetFetch 2.
A request goes out behind its length of four bytes, and so comes the answer.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from quorate.cluster.values.errors import RecordError, Refused, Unavailable

DESCRIBE_GROUPS, FIND_COORDINATOR, LEAVE_GROUP, OFFSET_FETCH = 15, 10, 13, 9
CLIENT = "quorate"
LENGTH = struct.Struct(">i")
ANSWER_BYTES_MAX = 16 << 20
MOVING = (
    14,
    15,
    16,
)  # it loads, there is none, it is another broker: to be asked again, at who is the coordinator then
DENIED = (29, 30, 31)  # by topic, group or cluster
_HEAD = struct.Struct(">hhi")
_INT16 = struct.Struct(">h")
_INT64 = struct.Struct(">q")


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupMember:
    """`member`: the broker's name for it. `client`: the name that it gave itself."""

    member: str
    client: str


def ask_coordinator(group: str) -> bytes:
    return request(FIND_COORDINATOR, 1, text_of(group) + b"\x00")


def ask_members(groups: Sequence[str]) -> bytes:
    return request(DESCRIBE_GROUPS, 1, LENGTH.pack(len(groups)) + b"".join(map(text_of, groups)))


def ask_to_leave(group: str, members: Sequence[str]) -> bytes:
    """On behalf of each of `members`: the broker asks no one but the names, as its own admin tools rely on."""
    static_name = _INT16.pack(-1)  # none
    listed = b"".join(text_of(member) + static_name for member in members)
    return request(LEAVE_GROUP, 3, text_of(group) + LENGTH.pack(len(members)) + listed)


def ask_committed(group: str, partitions: Mapping[str, Sequence[int]]) -> bytes:
    """`partitions`: by topic."""
    topics = [
        text_of(topic) + LENGTH.pack(len(numbers)) + struct.pack(f">{len(numbers)}i", *numbers)
        for topic, numbers in partitions.items()
    ]
    return request(OFFSET_FETCH, 2, text_of(group) + LENGTH.pack(len(topics)) + b"".join(topics))


def read_coordinator(answer: bytes) -> tuple[str, int]:
    """Its host and port. Raises `Unavailable` while there is none, `RecordError` for bytes that are no such answer."""
    words = Words(answer)
    words.skip(4)
    error = words.int16()
    words.text()
    words.skip(4)
    host, port = words.text(), words.int32()
    _check(error)
    return host, port


def read_members(answer: bytes) -> dict[str, list[GroupMember]]:
    """By group; one that has no members, or is not known, has an empty list. Raises `Unavailable` when the broker that was asked does not
    coordinate one of them any more, or not yet: an empty list would say that nobody is there. And `Refused`, `RecordError`."""
    words = Words(answer)
    words.skip(4)
    found: dict[str, list[GroupMember]] = {}
    for _ in range(words.int32()):
        _check(words.int16())
        group = words.text()
        for _ in range(3):  # state, kind, strategy
            words.text()
        members = found.setdefault(group, [])
        for _ in range(words.int32()):
            member, client = words.text(), words.text()
            words.text()
            members.append(GroupMember(member=member, client=client))
            for _ in range(2):  # what it subscribes to, what it was given
                words.skip(max(0, words.int32()))
    return found


def read_left(answer: bytes) -> int:
    """How many of those named have left by this request. Raises as `read_members`."""
    words = Words(answer)
    words.skip(4)
    _check(words.int16())
    left = 0
    for _ in range(words.int32()):
        words.text()
        words.text()
        left += words.int16() == 0
    return left


def read_committed(answer: bytes) -> dict[tuple[str, int], int]:
    """By topic and partition; where nothing was committed there is none. Raises as `read_members`."""
    words = Words(answer)
    found: dict[tuple[str, int], int] = {}
    for _ in range(words.int32()):
        topic = words.text()
        for _ in range(words.int32()):
            partition, offset = words.int32(), words.int64()
            words.text()
            if words.int16() == 0 and offset >= 0:
                found[topic, partition] = offset
    _check(words.int16())
    return found


def _check(error: int) -> None:
    if error in MOVING:
        raise Unavailable(f"the consumer group's coordinator is moving (Kafka error {error})")
    if error in DENIED:
        raise Refused(f"this node is not authorized to read the consumer group (Kafka error {error})")


class Words:
    """The fields of an answer, one after the other, behind the number that ties it to its request."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, LENGTH.size

    def skip(self, count: int) -> bytes:
        self._at += count
        if self._at > len(self._data):
            raise RecordError(
                f"Kafka's response is truncated: it ends in the middle of a field after {len(self._data)} bytes"
            )
        return self._data[self._at - count : self._at]

    def int16(self) -> int:
        return int(_INT16.unpack(self.skip(2))[0])

    def int32(self) -> int:
        return int(LENGTH.unpack(self.skip(4))[0])

    def int64(self) -> int:
        return int(_INT64.unpack(self.skip(8))[0])

    def text(self) -> str:
        """Empty for none."""
        return self.skip(max(0, self.int16())).decode("utf-8", "replace")


def request(api: int, version: int, body: bytes) -> bytes:
    """One request on a connection at a time, so that its number need not differ."""
    return _HEAD.pack(api, version, 0) + text_of(CLIENT) + body


def text_of(value: str) -> bytes:
    data = value.encode()
    return _INT16.pack(len(data)) + data
