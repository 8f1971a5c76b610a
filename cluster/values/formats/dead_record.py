"""The records of the dead-letter topic and their encoding.

A *dead record* is msgpack `[reason, original record, details]`; older ones have no details. A *settlement* is a msgpack
map with the same Kafka key, written when an operator retries the task under a new key or discards it. It follows the
dead record in the same partition, so both are replicated, retained and restored together. A dead task never runs again
under the same key, so each key needs at most one settlement.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgpack
import msgspec
from msgspec.msgpack import Decoder

from quorate.cluster.values.formats.unpacking import DECODE_ERRORS
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.executor.internal_api import NAME_CHARS_MAX

REASON_CHARACTERS_MAX = 20_000
ATTEMPTS_MAX = 100  # only the newest are kept, so that a record stays below Kafka's message size limit
WHO_CHARACTERS_MAX = 200
DEAD_BYTES_MAX = 999_000  # the Kafka client refuses a record above 1,000,000 bytes, including its key and framing
SHORT_CLASSES_MAX, SHORT_REASON_BYTES_MIN = 4, 1000  # for a record that would exceed that size
# Tasks with an order key all go to this partition, so that they are read in the order in which they died. Unlike a
# hash of the order key, it stays the same when partitions are added.
ORDERED_PARTITION = 0


class Attempt(NamedTuple):
    """One failed run in a record's history."""

    attempt: int
    at_ms: int
    node: str
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadRecord:
    """A record in the dead-letter queue.

    Attributes:
        reason: Why it is there.
        value: The original record.
        attempts: The failed attempts, oldest first.
        topic: The original topic, or "" if unknown.
        classes: The last exception's class and base classes, most specific first.
    """

    reason: str
    value: bytes
    attempts: tuple[Attempt, ...] = ()
    topic: str = ""
    classes: tuple[str, ...] = ()

    @property
    def priority(self) -> str:
        """The task's priority, which is the last part of `topic`."""
        priority = self.topic.rpartition(".")[2]
        return priority if priority in PRIORITIES else "normal"


class Verb(enum.StrEnum):
    """An operator's action on a dead task."""

    RETRY = "retry"
    DISCARD = "discard"


class Settlement(msgspec.Struct, frozen=True, kw_only=True, rename={"verb": "settled"}):
    """A retry or discard. `place` is the dead record's "PARTITION:OFFSET", which identifies it even without a key."""

    verb: Verb
    place: str
    who: str
    at_ms: int
    new_key: int = 0

    def sentence(self) -> str:
        """Describe the settlement for display, for example "retried as 42 by alice"."""
        what = f"retried as {self.new_key}" if self.verb is Verb.RETRY else "discarded"
        return f"{what} by {self.who}"


class _Details(msgspec.Struct, frozen=True):
    attempts: Any = None  # `read_attempts` skips the invalid ones
    topic: str = ""
    classes: tuple[str, ...] = ()


class _Stored(NamedTuple):
    reason: str
    value: bytes
    details: _Details = _Details()


_RECORD: Decoder[_Stored | Settlement] = Decoder(_Stored | Settlement)


def encode_dead(
    reason: str, value: bytes, *, attempts: Sequence[Attempt] = (), topic: str = "", classes: Sequence[str] = ()
) -> bytes:
    """Encode a dead record. If it would be too large for Kafka, everything but the original record is shortened."""
    record = _pack(reason[:REASON_CHARACTERS_MAX], value, attempts[-ATTEMPTS_MAX:], topic, classes)
    if len(record) <= DEAD_BYTES_MAX:
        return record
    rest = value, attempts[-1:], topic, [name[:NAME_CHARS_MAX] for name in classes[:SHORT_CLASSES_MAX]]
    spare_bytes = max(SHORT_REASON_BYTES_MIN, DEAD_BYTES_MAX - len(_pack("", *rest)))
    return _pack(reason[:REASON_CHARACTERS_MAX].encode()[:spare_bytes].decode(errors="ignore"), *rest)


def _pack(reason: str, value: bytes, attempts: Sequence[Attempt], topic: str, classes: Sequence[str]) -> bytes:
    details = {"attempts": attempts, "topic": topic, "classes": classes}
    return bytes(msgpack.packb([reason, value, {name: detail for name, detail in details.items() if detail}]))


def encode_settlement(settlement: Settlement) -> bytes:
    return msgspec.msgpack.encode(msgspec.structs.replace(settlement, who=settlement.who[:WHO_CHARACTERS_MAX]))


def decode_dead(value: bytes) -> DeadRecord | Settlement:
    """Decode a record. Unreadable bytes are returned as a `DeadRecord` whose reason says so."""
    try:
        record = _RECORD.decode(value)
    except DECODE_ERRORS:
        return DeadRecord(reason="the dead record cannot be read", value=value)
    if isinstance(record, Settlement):
        return record
    reason, original, details = record
    attempts = read_attempts(details.attempts)
    return DeadRecord(reason=reason, value=original, attempts=attempts, topic=details.topic, classes=details.classes)


def read_attempts(rows: Any) -> tuple[Attempt, ...]:
    """Return the elements of `rows` that have the form `[attempt, at_ms, node, error]`."""
    if not isinstance(rows, list):
        return ()
    return tuple(
        Attempt(*one)
        for one in rows
        if isinstance(one, list) and [type(field) for field in one] == [int, int, str, str]
    )
