"""A task as a frozen value and as the bytes that stand in Kafka.

Layout: two magic bytes, one version byte, then msgpack `[handler, kind, arguments, after, submitted_ms]` in version 2, and one field more,
a map of *options*, in versions 3 and 4. A record without options is written as version 2: it is shorter, and nearly all are so. Version 1,
which had no kind, is still read. `arguments` stays encoded (a msgpack bin), so that a node passes it on to a worker without ever decoding
what the user sent. A node passes on options that it does not know; one that changes what must be done with the record is a duty, and makes
it version 4, which an older node refuses.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.separator import SEPARATOR
from quorate.executor.time_zones import MARKER, join_zones, split_zones

MAGIC = b"QT"
VERSION = 4
VERSION_WITHOUT_DUTIES = 3
VERSION_WITHOUT_OPTIONS = 2
VERSION_WITHOUT_KIND = 1
HEAD = MAGIC + bytes([VERSION_WITHOUT_OPTIONS])
HEAD_WITH_OPTIONS = MAGIC + bytes([VERSION_WITHOUT_DUTIES])
HEAD_WITH_DUTIES = MAGIC + bytes([VERSION])
RETRY_OF = "retry_of"  # option: the dead key that this task does anew
CLAIMED = "claimed"  # option: the task may have started elsewhere, so it is claimed before it runs
EXPIRES = "expires_ms"  # option, and a duty: wall clock from which on no run of it begins
GUARANTEE = "guarantee"  # option: what the submit asked for, where the handler would not give it anyway
ASKED = "asked"  # option of a renamed task whose attempts must not be promised less: what its submit asked for, "" for nothing
TENANT = "tenant"  # option: the digest of the tenant ID, wherever the record has no header that names its queue
FAILURES = "failures"  # option of a retry: rule -> how many attempts failed under it
TRACE = "trace"  # option: the `traceparent` of the span that submitted it
METADATA = "metadata"  # option: `NewTask.metadata`
METADATA_BYTES_MAX = 8192  # fits into a record beside the largest arguments
ZONES = "zones"  # option in the stored record only: the time zones of the arguments, which older nodes must not see among them
RECORD_BYTES_MAX = 950_000  # under the broker's default message.max.bytes of 1 MiB with headers
KIND_CHARACTERS_MAX = 100  # a label of its own is kept for each: kinds are names, not data
_KEY = struct.Struct(">Q")
# Many records are decoded as one array, with a separator between them: the three bytes of a head are three small numbers of msgpack.
_ARRAY = struct.Struct(">BI")
_FENCE = b"\xcf" + _KEY.pack(SEPARATOR)
_BEFORE_EACH = tuple(enumerate([SEPARATOR, *HEAD]))
KEY_MAX = 2**63 - 1
_TRACEPARENT = re.compile(r"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}")  # of W3C


@dataclass(frozen=True, slots=True, kw_only=True)
class Envelope:
    """`kind`: a part of the handler's work that is measured apart. `after`: the attempt whose failure produced this record, 0 at first.
    `options`: what few records need, in plain msgpack data."""

    handler: str
    arguments: bytes
    kind: str = ""
    after: int = 0
    submitted_ms: int = 0
    options: Mapping[str, Any] = field(default_factory=dict)

    @property
    def expires_ms(self) -> int:
        """0: never."""
        return expiry_of(self.options)

    @property
    def trace(self) -> str:
        """Empty: there is none."""
        return trace_of(self.options)

    @property
    def metadata(self) -> bytes:
        return metadata_of(self.options)


def tenant_of(options: Mapping[str, Any]) -> str:
    """Empty: nobody's."""
    found = options.get(TENANT, "")
    return found if type(found) is str else ""


def expiry_of(options: Mapping[str, Any]) -> int:
    found = options.get(EXPIRES, 0)
    return found if type(found) is int else 0


def metadata_of(options: Mapping[str, Any]) -> bytes:
    found = options.get(METADATA, b"")
    return found if type(found) is bytes else b""


def trace_of(options: Mapping[str, Any]) -> str:
    return sound_trace(options.get(TRACE))


def sound_trace(trace: object) -> str:
    """Empty for all that is no `traceparent`: it goes on into headers, and no task is refused for it."""
    return trace if isinstance(trace, str) and _TRACEPARENT.fullmatch(trace) else ""


class Columns(NamedTuple):
    """The fields of many envelopes, one column each, in the order of the records."""

    handlers: Sequence[str]
    kinds: Sequence[str]
    arguments: Sequence[bytes]
    submitted_ms: Sequence[int]


def encode_envelope(envelope: Envelope, *, more_bytes: int = 0) -> bytes:
    """Raises `RecordError` when the record would be larger than `RECORD_BYTES_MAX` and `more_bytes`, or the kind is no name."""
    arguments, zones = split_zones(envelope.arguments)
    fields = (envelope.handler, envelope.kind, arguments, envelope.after, envelope.submitted_ms)
    options = {**envelope.options, ZONES: zones} if zones else dict(envelope.options)
    if not options:
        return encode_task(*fields)
    head = HEAD_WITH_DUTIES if EXPIRES in envelope.options else HEAD_WITH_OPTIONS
    return head + _checked(envelope.handler, envelope.kind, msgpack.packb((*fields, options)), more_bytes)


def encode_task(handler: str, kind: str, arguments: bytes, after: int, submitted_ms: int) -> bytes:
    """`encode_envelope` without options and without the value in between, for those who store a hundred thousand a second."""
    if arguments[:1] == MARKER and split_zones(arguments)[1]:
        return encode_envelope(
            Envelope(handler=handler, kind=kind, arguments=arguments, after=after, submitted_ms=submitted_ms)
        )
    return HEAD + _checked(handler, kind, msgpack.packb((handler, kind, arguments, after, submitted_ms)))


def _checked(handler: str, kind: str, body: bytes, more_bytes: int = 0) -> bytes:
    if len(body) > RECORD_BYTES_MAX + more_bytes:
        raise RecordError(
            f"task of handler {handler!r} is {len(body)} bytes, the limit is {RECORD_BYTES_MAX}: "
            "store the data elsewhere and send a reference"
        )
    if len(kind) > KIND_CHARACTERS_MAX:
        raise RecordError(
            f"task of handler {handler!r} has a kind of {len(kind)} characters, the limit is "
            f"{KIND_CHARACTERS_MAX}: use a short category name, and pass data as arguments"
        )
    return body


def decode_envelope(value: bytes | None) -> Envelope:
    """Raises `RecordError` for anything that is no envelope of a version that this node knows."""
    if value is None or len(value) < 4 or value[:2] != MAGIC:
        raise RecordError("the record is not a Quorate task (magic bytes missing)")
    if not VERSION_WITHOUT_KIND <= value[2] <= VERSION:
        raise RecordError(
            f"the record has envelope version {value[2]}, this node reads up to version {VERSION}: upgrade this node"
        )
    try:
        fields = msgpack.unpackb(value[3:], max_bin_len=RECORD_BYTES_MAX)
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"the record's envelope is damaged: {type(error).__name__}") from error
    options: dict[str, Any] = {}
    match value[2], fields:  # `str() as kind`: `str(kind)` would look for positions of str, at 0.7 us each
        case 3 | 4, [
            str() as handler,
            str() as kind,
            bytes() as arguments,
            int() as after,
            int() as submitted_ms,
            dict() as options,
        ]:
            if type(zones := options.pop(ZONES, b"")) is bytes:
                arguments = join_zones(arguments, zones)
        case 2, [str() as handler, str() as kind, bytes() as arguments, int() as after, int() as submitted_ms]:
            pass
        case 1, [str() as handler, bytes() as arguments, int() as after, int() as submitted_ms]:
            kind = ""
        case _:
            raise RecordError("the record's envelope has unexpected fields")
    return Envelope(
        handler=handler, kind=kind, arguments=arguments, after=after, submitted_ms=submitted_ms, options=options
    )


def decode_columns(values: Sequence[bytes | None]) -> Columns | None:
    """All of `values` at once, for half the price; None if one of them is not plainly without options: then decode each."""
    count = len(values)
    try:
        fields = msgpack.unpackb(_FENCE.join([_ARRAY.pack(0xDD, 5 * count), *values]), use_list=False)  # type: ignore[list-item]
        handlers, kinds, arguments, afters, submitted_ms = zip(*fields[4::5], strict=True)
    except Exception:  # as in `decode_envelope`, which finds the culprit
        return None
    if any(fields[at::5].count(value) != count for at, value in _BEFORE_EACH):
        return None
    if any(afters):
        return None  # retries are looked at one by one
    for column, expected in ((handlers, str), (kinds, str), (arguments, bytes), (afters, int), (submitted_ms, int)):
        if set(map(type, column)) != {expected}:
            return None
    return Columns(handlers, kinds, arguments, submitted_ms)


def encode_key(key: int) -> bytes:
    return _KEY.pack(key)


def decode_key(key: bytes | None) -> int:
    """Raises `RecordError` unless `key` is 8 bytes of a number from 1 to `KEY_MAX`."""
    if key is None or len(key) != 8:
        raise RecordError("the record's key is not a task key of 8 bytes")
    number: int = _KEY.unpack(key)[0]
    if not 0 < number <= KEY_MAX:
        raise RecordError(f"the record's key {number} is out of range")
    return number


def keys_or_zeros(keys: Sequence[bytes]) -> Sequence[int]:
    """Decode record keys. Anything that is not a task key becomes 0."""
    return decode_keys(keys) or [(decode_keys([key]) or [0])[0] for key in keys]


def decode_keys(keys: Sequence[bytes | None]) -> Sequence[int] | None:
    """All of `keys` at once; None if one of them is no key."""
    try:
        joined = b"".join(keys)  # type: ignore[arg-type]
        if set(map(len, keys)) != {8}:  # type: ignore[arg-type]
            return None
    except TypeError:
        return None
    numbers: tuple[int, ...] = struct.unpack(f">{len(keys)}Q", joined)
    return numbers if min(numbers) > 0 and max(numbers) <= KEY_MAX else None
