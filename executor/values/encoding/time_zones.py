"""Preserves the time zones of the datetimes in a payload (the msgpack encoding of a task's arguments or result).

A datetime is encoded as ISO 8601 text with a fixed offset, which is all that Java, C, Go and older Python workers
accept. That text loses the zone's name, so the names are kept in a separate msgpack list, called `zones`. It has a
`[name, count]` entry for each series of consecutive datetimes in the same zone, with "" for a fixed offset. For two
datetimes in Paris followed by one with a fixed offset, it is:

    [["Europe/Paris", 2], ["", 1]]

Despite its name, which stored records and gRPC messages also use, `zones` holds one more thing. A dataclass or a
pydantic model is encoded as an ordinary map, which any worker can read. So that a Python worker can rebuild the
objects, a last entry lists the arguments that contained them, by position or name: `{"typed": [0, "customer"]}`.
That entry may also have `"repairs"`, the encoded repairs of `typed_values/repairs.py`, which version 0.3 ignores.

Inside a Quorate process, `zones` is prefixed to the data, so that a payload remains one `bytes` value:

    0xC1, zones, data

No msgpack value starts with 0xC1, and the prefix is omitted if `zones` is empty. Code that passes a payload to another
language or release must first remove the prefix with `split_zones`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timezone
from itertools import groupby, repeat
from zoneinfo import ZoneInfo

import msgpack

from quorate.executor.errors import PayloadError

MARKER = b"\xc1"
TYPED, REPAIRS = "typed", "repairs"


def split_zones(payload: bytes) -> tuple[bytes, bytes]:
    """Return the plain msgpack data and the encoded zones, which may be empty. A damaged payload is returned whole."""
    if payload[:1] != MARKER:
        return payload, b""
    try:
        reader = msgpack.Unpacker(max_buffer_size=len(payload))
        reader.feed(payload[1:])
        reader.skip()
    except (ValueError, msgpack.UnpackException):
        return payload, b""
    end = 1 + reader.tell()
    return payload[end:], payload[1:end]


def join_zones(data: bytes, zones: bytes) -> bytes:
    """Reverse `split_zones`."""
    return MARKER + zones + data if zones else data


def encode_zones(names: Sequence[str], typed: Sequence[int | str] = (), repairs: bytes = b"") -> bytes:
    """Encode the `zone_name` of each datetime in a payload, its typed arguments and its repairs."""
    # Consecutive datetimes in the same zone share one [name, count] entry.
    entries: list[object] = [[name, len(list(run))] for name, run in groupby(names)] if any(names) else []
    if typed or repairs:
        entries.append({name: value for name, value in ((TYPED, typed), (REPAIRS, repairs)) if value})
    return bytes(msgpack.packb(entries)) if entries else b""


def decode_zones(zones: bytes) -> tuple[Iterator[str], frozenset[int | str], bytes]:
    """Reverse `encode_zones`. For damaged input, this function or its iterator raises `ValueError` or `TypeError`."""
    entries = list(msgpack.unpackb(zones))
    models = entries.pop() if entries and type(entries[-1]) is dict else {}
    name_per_datetime = (zone for name, count in entries for zone in repeat(name, count))
    return name_per_datetime, frozenset(models.get(TYPED, ())), models.get(REPAIRS, b"")


def without_repairs(payload: bytes) -> bytes:
    """Return encoded arguments as version 0.3 would have written them. A damaged payload is returned unchanged."""
    data, zones = split_zones(payload)
    try:
        entries = msgpack.unpackb(zones)
        del entries[-1][REPAIRS]
        return join_zones(data, msgpack.packb(entries))
    except (ValueError, TypeError, LookupError, msgpack.UnpackException):
        return payload


def zone_name(moment: datetime) -> str:
    """Return the IANA name of the zone of `moment`, or "" if it uses a fixed offset, as `timezone` and pytz do."""
    zone = moment.tzinfo
    if type(zone) is timezone:
        return ""
    if isinstance(zone, ZoneInfo):
        return zone.key or ""
    name = str(getattr(zone, "_filename", "")).rpartition("zoneinfo/")[2]  # python-dateutil has no public name
    return name if _find_zone(name) else ""


def in_zone(moment: datetime, name: str) -> datetime:
    """Return the same instant in the named zone. Raises `PayloadError` if this machine does not know the zone."""
    if not name:
        return moment
    zone = _find_zone(name)
    if zone is None:
        raise PayloadError(f"the time zone {name[:100]!r} is unknown on this machine; update its tzdata package")
    # Keep the wall-clock time if the offset allows it. `astimezone` would change a time that does not exist in the
    # zone, such as 02:30 on the night when the clocks go forward.
    for fold in (0, 1):
        same_wall_clock = moment.replace(tzinfo=zone, fold=fold)
        if same_wall_clock.utcoffset() == moment.utcoffset():
            return same_wall_clock
    return moment.astimezone(zone)


def _find_zone(name: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(name) if name else None
    except (KeyError, ValueError, OSError):
        return None
