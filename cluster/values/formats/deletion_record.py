"""The record that says that Kafka has deleted unfinished tasks, and the rules for noticing and reporting that.

Nodes delete records only below offsets that they committed minutes earlier. If a partition begins above its committed
offset, something else has therefore deleted records that were not known to be finished: a retention limit, or an
administrator. Some of those records may have been finished after all, so their number is an upper bound.

The record is a msgpack map in the owner topic. It lacks the fields of an owner record, so older versions skip it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

import msgpack

ERROR_MS = 3_600_000  # a deletion is reported as an error for this long, and then as a warning
REPORTED_MS = 7 * 86_400_000
TOPICS_SHOWN = 3


class Deletion(NamedTuple):
    """Offsets of one partition that Kafka deleted before they were committed.

    Attributes:
        stamp: The stamp of the topic (`commit_stamp.py`), or 0.
        first: The first deleted offset.
        stop: The offset after the last one.
        at_ms: When a node noticed the deletion.
        keys_below: No task ID from this one on had been issued by then.
    """

    topic: str
    partition: int
    stamp: int
    first: int
    stop: int
    at_ms: int
    keys_below: int


def encode_deletions(deletions: Sequence[Deletion]) -> bytes:
    return bytes(msgpack.packb({"deleted": list(map(list, deletions))}))


def decode_deletions(value: bytes) -> list[Deletion]:
    """Return the deletions in a record of the owner topic. Any other record has none."""
    try:
        fields = msgpack.unpackb(value)
    except Exception:  # msgpack raises several unrelated classes
        return []
    rows = fields.get("deleted") if isinstance(fields, dict) else None
    found: list[Deletion] = []
    for row in rows if isinstance(rows, list) else ():
        match row:
            case [str(topic), int(number), int(stamp), int(first), int(stop), int(at_ms), int(keys_below), *_]:
                if 0 <= first < stop and 0 <= at_ms < 2**47:  # a later time has no calendar date
                    found.append(Deletion(topic, number, stamp, first, stop, at_ms, keys_below))
    return found


def unrecorded(known: Iterable[Deletion], candidates: Iterable[Deletion]) -> list[Deletion]:
    """Return the parts of `candidates` that lie above the known deletions. Several nodes may notice the same one."""
    stops: dict[tuple[str, int, int], int] = {}
    for one in known:
        stops[one[:3]] = max(one.stop, stops.get(one[:3], 0))
    new: list[Deletion] = []
    for one in candidates:
        if (first := max(one.first, stops.get(one[:3], 0))) < one.stop:
            new.append(one._replace(first=first))
            stops[one[:3]] = one.stop
    return new


def summary(deletions: Sequence[Deletion]) -> str:
    """Describe these deletions, of which there must be at least one."""
    records, topics = sum(one.stop - one.first for one in deletions), sorted({one.topic for one in deletions})
    more = f" and {len(topics) - TOPICS_SHOWN} more topics" if len(topics) > TOPICS_SHOWN else ""
    noticed = datetime.fromtimestamp(max(one.at_ms for one in deletions) / 1000, UTC)
    return (
        f"up to {records:,} unfinished {'task was' if records == 1 else 'tasks were'} deleted from "
        f"{', '.join(topics[:TOPICS_SHOWN])}{more}, as noticed on {noticed:%Y-%m-%d %H:%M} UTC"
    )
