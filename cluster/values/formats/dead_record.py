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


@dataclass(frozen=True, slots=True, kw_only=True)
class Settlement:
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
    fields = {
        "settled": settlement.verb.value,
        "place": settlement.place,
        "who": settlement.who[:WHO_CHARACTERS_MAX],
        "at_ms": settlement.at_ms,
        "new_key": settlement.new_key,
    }
    return bytes(msgpack.packb(fields))


def decode_dead(value: bytes) -> DeadRecord | Settlement:
    """Decode a record. Unreadable bytes are returned as a `DeadRecord` whose reason says so."""
    try:
        fields = msgpack.unpackb(value)
        match fields:
            case {"settled": str(verb), "place": str(place), "who": str(who), "at_ms": int(at_ms), **rest}:
                new_key: Any = rest.get("new_key", 0)
                return Settlement(verb=Verb(verb), place=place, who=who, at_ms=at_ms, new_key=int(new_key))
            case [reason, bytes(record)]:
                return DeadRecord(reason=str(reason), value=record)
            case [reason, bytes(record), dict(details)]:
                return DeadRecord(
                    reason=str(reason),
                    value=record,
                    attempts=read_attempts(details.get("attempts", ())),
                    topic=str(details.get("topic", "")),
                    classes=tuple(map(str, details.get("classes", ()))),
                )
    except Exception:  # msgpack raises several unrelated classes
        pass
    return DeadRecord(reason="the dead record cannot be read", value=value)


def read_attempts(rows: Any) -> tuple[Attempt, ...]:
    """Return the elements of `rows` that have the form `[attempt, at_ms, node, error]`."""
    if not isinstance(rows, list):
        return ()
    return tuple(
        Attempt(*one)
        for one in rows
        if isinstance(one, list) and [type(field) for field in one] == [int, int, str, str]
    )
