"""Carries the IANA time zones of the datetimes in a payload, and the list of its typed arguments.

The msgpack data holds a datetime as ISO 8601 text with a fixed offset, which is all that Java, C, Go and older Python
workers accept. Zone names therefore travel beside the data. Inside a Quorate process they are a prefix, so that a
payload remains one `bytes` value:

    0xC1, msgpack [[zone, count], ...], the msgpack data

The list covers the datetimes in the order of their appearance, with "" for a fixed offset. No msgpack value starts with
0xC1, and a payload without zones has no prefix. Code that passes a payload to another language or release must call
`split_zones` first.

If the payload holds a call's arguments, the list may end with `{"typed": [position or name, ...]}`: the arguments in
which the caller passed a dataclass or a pydantic model. Such arguments are stored as maps, from which the worker
rebuilds the objects. This entry is in the prefix too, so that other readers see only ordinary maps. The whole list is
called `zones`, because that is its name in stored records and in the gRPC messages.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timezone
from itertools import groupby, repeat
from zoneinfo import ZoneInfo

import msgpack

from quorate.executor.errors import PayloadError

MARKER = b"\xc1"
TYPED = "typed"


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


def encode_zones(names: Sequence[str], typed: Sequence[int | str] = ()) -> bytes:
    """Encode the `zone_name` of each datetime in a payload, and the positions and names of its typed arguments."""
    # Consecutive datetimes in the same zone share one [name, count] entry.
    entries: list[object] = [[name, len(list(run))] for name, run in groupby(names)] if any(names) else []
    if typed:
        entries.append({TYPED: typed})
    return bytes(msgpack.packb(entries)) if entries else b""


def decode_zones(zones: bytes) -> tuple[Iterator[str], frozenset[int | str]]:
    """Reverse `encode_zones`. For damaged input, this function or its iterator raises `ValueError` or `TypeError`."""
    entries = list(msgpack.unpackb(zones))
    typed = entries.pop().get(TYPED, ()) if entries and type(entries[-1]) is dict else ()
    return (one for name, count in entries for one in repeat(name, count)), frozenset(typed)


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
    for fold in (0, 1):  # unlike astimezone, this keeps a wall-clock time that daylight saving time skips
        same_wall_clock = moment.replace(tzinfo=zone, fold=fold)
        if same_wall_clock.utcoffset() == moment.utcoffset():
            return same_wall_clock
    return moment.astimezone(zone)


def _find_zone(name: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(name) if name else None
    except (KeyError, ValueError, OSError):
        return None
