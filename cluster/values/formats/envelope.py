"""The envelope: a task as an immutable value, and its encoding in Kafka.

A record's value is two magic bytes, a version byte, and the fields of `Envelope` as a msgpack array:

    version 1     [handler, arguments, after, submitted_ms]                  (read, but no longer written)
    version 2     [handler, kind, arguments, after, submitted_ms]
    version 3-5   [handler, kind, arguments, after, submitted_ms, options]

`options` is a map of rarely needed fields. Nearly all tasks have none, and are written as version 2. A node preserves
options that it does not know, but does not act on them. An option that must not be ignored is a *duty*. A task
with an expiry time is written as version 4, and one with dependencies as version 5. Older nodes refuse these instead of
running them too late or too early.

`arguments` stays encoded as a msgpack bin, so a node passes it to a worker without decoding user data.

The record's Kafka key is the task's key.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from operator import itemgetter
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.values.errors import RecordError
from quorate.executor.internal_api import MARKER, join_zones, split_zones

MAGIC = b"QT"
VERSION = 5  # the newest
VERSION_WITH_EXPIRY = 4
VERSION_WITHOUT_DUTIES = 3
VERSION_WITHOUT_OPTIONS = 2
VERSION_WITHOUT_KIND = 1
# The first three bytes of a record. Each task is written in the lowest of these versions that can hold it.
HEAD = MAGIC + bytes([VERSION_WITHOUT_OPTIONS])
HEAD_WITH_OPTIONS = MAGIC + bytes([VERSION_WITHOUT_DUTIES])
HEAD_WITH_DUTIES = MAGIC + bytes([VERSION_WITH_EXPIRY])
HEAD_WITH_DEPENDENCIES = MAGIC + bytes([VERSION])

# The names of the options.
RETRY_OF = "retry_of"  # the key of the dead task that this task retries
EARLIER_RETRY_OF = "earlier_retry_of"  # if that task was itself a retry, the keys before it, newest first
CLAIMED = "claimed"  # the task may have started elsewhere, so a node must get exclusive rights to run it
EXPIRES = "expires_ms"  # the wall-clock time from which no run may start
GUARANTEE = "guarantee"  # the guarantee that the submit requested, if it differs from the handler's
# Renaming a handler can overwrite `GUARANTEE` in its tasks. This option then keeps the original value, or "" if none.
ORIGINAL_GUARANTEE = "asked"
TENANT = "tenant"  # the digest of the tenant ID; omitted if the record's queue header has it (`log_record.py`)
TENANT_ID = "tenant_id"  # the tenant ID itself, for the handler's context
ORDER = "order"  # the digest of the order key, a positive integer; tasks that share one run in order
COST = "cost"  # the units that the task uses of weighted limits; omitted if it is 1
REVISION = "revision"  # of a debounced task, which has one record per submit; only one revision runs
FAILURES = "failures"  # in a retry, the number of failed attempts per retry rule
REJECTED_BY = "rejected_by"  # in a retry, the digests of the workers' code that did not accept its arguments
DEPENDENCIES = "dependencies"  # the options `after` and `run_if` of the submit (`values/dependencies.py`)
DOOMED = "doomed"  # why the task must be dead-lettered without a run
TRACE = "trace"  # the `traceparent` of the span that submitted it
ALIAS = "alias"  # the application's own ID for the task
TAGS = "tags"
PARENT = "parent"  # the key of the task whose handler submitted this one
HIDDEN = "hidden"  # its handler's hidden arguments at the submit (`values/argument_text.py`)
METADATA = "metadata"  # opaque bytes for libraries such as `quorate.django_tasks`
# The time zone names of the datetimes in the arguments. In memory they are a prefix of `arguments`, which older nodes
# cannot read. Encoding moves them into this option and decoding moves them back, so an `Envelope` never has it.
ZONES = "zones"

ALIAS_CHARACTERS_MAX = 255
METADATA_BYTES_MAX = 8192  # fits into a record beside the largest arguments
RECORD_BYTES_MAX = 950_000  # under the broker's default message.max.bytes of 1 MiB with headers
KIND_CHARACTERS_MAX = 100  # each kind is measured separately, so kinds must be names rather than data
_HEAD_BYTES = len(HEAD)
_head_of, _body_of = itemgetter(slice(_HEAD_BYTES)), itemgetter(slice(_HEAD_BYTES, None))
_KEY = struct.Struct(">Q")
_REVISION_NAME = REVISION.encode()
KEY_MAX = 2**63 - 1
_TRACEPARENT = re.compile(r"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}")  # W3C format


@dataclass(frozen=True, slots=True, kw_only=True)
class Envelope:
    """A task as it is stored in Kafka.

    `kind` is a category of the handler's work that is measured separately. In a retry, `after` is the number of the
    attempt that failed; otherwise it is 0. `options` holds rarely needed fields as plain msgpack data.
    """

    handler: str
    arguments: bytes
    kind: str = ""
    after: int = 0
    submitted_ms: int = 0
    options: Mapping[str, Any] = field(default_factory=dict)

    @property
    def expires_ms(self) -> int:
        """The expiry time, or 0 if there is none."""
        return expiry_of(self.options)

    @property
    def order(self) -> int:
        """The digest of the order key, or 0 if there is none."""
        found = self.options.get(ORDER, 0)
        return found if type(found) is int and 0 < found <= KEY_MAX else 0

    @property
    def cost(self) -> int:
        """The units that the task uses of each weighted limit."""
        found = self.options.get(COST, 1)
        return found if type(found) is int and found > 0 else 1

    @property
    def revision(self) -> int:
        """The number of this record among those of a debounced task, or 0 if the task is not debounced."""
        found = self.options.get(REVISION, 0)
        return found if type(found) is int and 0 < found <= KEY_MAX and self.order else 0

    @property
    def trace(self) -> str:
        """The `traceparent`, or "" if there is none."""
        return trace_of(self.options)

    @property
    def metadata(self) -> bytes:
        return metadata_of(self.options)


def tenant_of(options: Mapping[str, Any]) -> str:
    """Return the digest of the tenant ID, or "" if there is no tenant."""
    found = options.get(TENANT, "")
    return found if type(found) is str else ""


def tenant_id_of(options: Mapping[str, Any]) -> str:
    found = options.get(TENANT_ID, "")
    return found if type(found) is str else ""


def alias_of(options: Mapping[str, Any]) -> str:
    found = options.get(ALIAS, "")
    return found if type(found) is str and len(found) <= ALIAS_CHARACTERS_MAX else ""


def tags_of(options: Mapping[str, Any]) -> tuple[str, ...]:
    return _texts(options[TAGS]) if TAGS in options else ()


def hidden_of(options: Mapping[str, Any]) -> tuple[str, ...]:
    return _texts(options[HIDDEN]) if HIDDEN in options else ()


def rejected_by_of(options: Mapping[str, Any]) -> tuple[str, ...]:
    return _texts(options[REJECTED_BY]) if REJECTED_BY in options else ()


def _texts(found: object) -> tuple[str, ...]:
    return tuple(each for each in found if type(each) is str) if isinstance(found, list | tuple) else ()


def parent_of(options: Mapping[str, Any]) -> int:
    found = options.get(PARENT, 0)
    return found if type(found) is int and 0 < found <= KEY_MAX else 0


def retry_of(options: Mapping[str, Any]) -> int:
    """Return the key of the dead task that this task retries, or 0."""
    return next(iter(retried_keys_of(options)), 0) if RETRY_OF in options else 0


def retried_keys_of(options: Mapping[str, Any]) -> tuple[int, ...]:
    """Return the keys of the dead tasks that operators have retried in turn to create this task, newest first."""
    if RETRY_OF not in options:
        return ()
    earlier = options.get(EARLIER_RETRY_OF)
    keys = (options[RETRY_OF], *(earlier if type(earlier) is list else ()))
    return tuple(key for key in keys if type(key) is int and 0 < key <= KEY_MAX)


def expiry_of(options: Mapping[str, Any]) -> int:
    found = options.get(EXPIRES, 0)
    return found if type(found) is int else 0


def metadata_of(options: Mapping[str, Any]) -> bytes:
    found = options.get(METADATA, b"")
    return found if type(found) is bytes else b""


def trace_of(options: Mapping[str, Any]) -> str:
    return valid_trace(options.get(TRACE))


def valid_trace(trace: object) -> str:
    """Return `trace` if it is a valid `traceparent`, otherwise "".

    The value ends up in HTTP headers, so it must be well-formed. A malformed one is dropped rather than fail the task.
    """
    return trace if isinstance(trace, str) and _TRACEPARENT.fullmatch(trace) else ""


class Columns(NamedTuple):
    """The fields of many envelopes, one column each, in the order of the records."""

    handlers: Sequence[str]
    kinds: Sequence[str]
    arguments: Sequence[bytes]
    submitted_ms: Sequence[int]


def encode_envelope(envelope: Envelope, *, headroom_bytes: int = 0) -> bytes:
    """Encode a task. Raises `RecordError` if it exceeds `RECORD_BYTES_MAX + headroom_bytes` or its kind is too long.

    `headroom_bytes` leaves space for the options that a node adds to an accepted task, such as its retry history.
    """
    return _checked(envelope.handler, envelope.kind, encode_unchecked(envelope), headroom_bytes)


def encode_unchecked(envelope: Envelope) -> bytes:
    """Encode a task of any size."""
    arguments, zones = split_zones(envelope.arguments)
    fields = (envelope.handler, envelope.kind, arguments, envelope.after, envelope.submitted_ms)
    options = {**envelope.options, ZONES: zones} if zones else dict(envelope.options)
    if not options:
        return HEAD + bytes(msgpack.packb(fields))
    head = HEAD_WITH_DUTIES if EXPIRES in envelope.options else HEAD_WITH_OPTIONS
    head = HEAD_WITH_DEPENDENCIES if DEPENDENCIES in options else head
    return head + bytes(msgpack.packb((*fields, options)))


def encode_task(handler: str, kind: str, arguments: bytes, after: int, submitted_ms: int) -> bytes:
    """Encode a task without options. This fast path avoids building an `Envelope`."""
    # Arguments that include time zones need the option `ZONES`.
    if arguments[:1] == MARKER and split_zones(arguments)[1]:
        return encode_envelope(
            Envelope(handler=handler, kind=kind, arguments=arguments, after=after, submitted_ms=submitted_ms)
        )
    return _checked(handler, kind, HEAD + msgpack.packb((handler, kind, arguments, after, submitted_ms)))


def with_arguments(value: bytes, arguments: Sequence[bytes]) -> list[bytes]:
    """Return copies of an encoded task, each with other arguments. None of them may have time zones."""
    task, pack = decode_envelope(value), msgpack.Packer().pack
    start = len(HEAD) + 1 + len(pack(task.handler)) + len(pack(task.kind))  # the array's header is one byte
    before, after = value[:start], value[start + len(pack(task.arguments)) :]
    return [before + pack(each) + after for each in arguments]


def _checked(handler: str, kind: str, value: bytes, headroom_bytes: int = 0) -> bytes:
    """Return `value`, or raise `RecordError` if it or the kind is too long. The limit does not count the head."""
    if (size := len(value) - _HEAD_BYTES) > RECORD_BYTES_MAX + headroom_bytes:
        raise RecordError(
            f"task of handler {handler!r} is {size} bytes, the limit is {RECORD_BYTES_MAX}: "
            "store the data elsewhere and send a reference"
        )
    if len(kind) > KIND_CHARACTERS_MAX:
        raise RecordError(
            f"task of handler {handler!r} has a kind of {len(kind)} characters, the limit is "
            f"{KIND_CHARACTERS_MAX}: use a short category name, and pass data as arguments"
        )
    return value


def decode_envelope(value: bytes | None) -> Envelope:
    """Decode a task. Raises `RecordError` unless `value` is an envelope of a known version."""
    if value is None or len(value) < 4 or value[:2] != MAGIC:
        raise RecordError("the record is not a Quorate task (magic bytes missing)")
    if not VERSION_WITHOUT_KIND <= value[2] <= VERSION:
        raise RecordError(
            f"the record has envelope version {value[2]}, this node reads up to version {VERSION}: upgrade this node"
        )
    try:
        fields = msgpack.unpackb(value[3:])
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"the record's envelope is damaged: {type(error).__name__}") from error
    options: dict[str, Any] = {}
    version = value[2]
    match version, fields:  # `str() as kind` is 0.7 us faster than the positional pattern `str(kind)`
        case 3 | 4 | 5, [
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


def envelope_or_none(value: bytes | None) -> Envelope | None:
    """Decode a task, or return None if the record is damaged or has an unknown version."""
    try:
        return decode_envelope(value)
    except RecordError:
        return None


def revision_of(value: bytes) -> int:
    """Return the revision of an encoded task, or 0 if it has none or is invalid. Most tasks are not decoded."""
    if value.startswith(HEAD) or _REVISION_NAME not in value:
        return 0
    try:
        return decode_envelope(value).revision
    except RecordError:
        return 0


def decode_columns(values: Sequence[bytes | None]) -> Columns | None:
    """Decode many envelopes together, which is several times as fast as calling `decode_envelope` on each.

    Return None if any is a retry, has options or is invalid. The caller must then decode them individually.
    """
    records: Sequence[Any] = values
    try:
        if set(map(_head_of, records)) != {HEAD}:
            return None
        rows = map(_plain_decoder(), map(_body_of, records))
        handlers, kinds, arguments, afters, submitted_ms = zip(*rows, strict=True)
    except Exception:  # `decode_envelope` will identify the damaged record
        return None
    return None if any(afters) else Columns(handlers, kinds, arguments, submitted_ms)


@cache
def _plain_decoder() -> Callable[[bytes], tuple[str, str, bytes, int, int]]:
    """Return the decoder for the fields of version 2."""
    from msgspec.msgpack import Decoder  # clients import this module but never decode, and need not pay for the import

    return Decoder(tuple[str, str, bytes, int, int]).decode


def encode_key(key: int) -> bytes:
    return _KEY.pack(key)


def decode_key(key: bytes | None) -> int:
    """Decode a record key. Raises `RecordError` unless it is an 8-byte number from 1 to `KEY_MAX`."""
    if key is None or len(key) != 8:
        raise RecordError("the record's key is not a task key of 8 bytes")
    number: int = _KEY.unpack(key)[0]
    if not 0 < number <= KEY_MAX:
        raise RecordError(f"the record's key {number} is out of range")
    return number


def keys_or_zeros(keys: Sequence[bytes]) -> Sequence[int]:
    """Decode record keys. Anything that is not a task key becomes 0."""
    if numbers := decode_keys(keys):
        return numbers
    decoded_singly = [decode_keys([key]) for key in keys]
    return [decoded[0] if decoded else 0 for decoded in decoded_singly]


def decode_keys(keys: Sequence[bytes | None]) -> Sequence[int] | None:
    """Decode many record keys, or return None if any is not a task key."""
    try:
        joined = b"".join(keys)  # type: ignore[arg-type]
        if set(map(len, keys)) != {8}:  # type: ignore[arg-type]
            return None
    except TypeError:
        return None
    numbers: tuple[int, ...] = struct.unpack(f">{len(keys)}Q", joined)
    return numbers if min(numbers) > 0 and max(numbers) <= KEY_MAX else None
