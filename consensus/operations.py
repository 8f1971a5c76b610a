"""Encodes each call of `KeyService` as a command for the ledger, and decodes the ledger's answer.

Each public function validates its arguments and returns an `Operation`, which the caller sends. An invalid call thus
raises in the caller and is never proposed. Answers follow the order of the requested keys, including duplicates.
`KeyService`, the simulator and the benchmarks share this module.

Commands carry keys as flat lists of integers (see `_encode_keys` and `_encode_key_pairs`). An operation takes at most
`OPERATION_KEYS_MAX` keys, which fit in one Raft log entry whatever their values. Size estimates allow 4 bytes per
character and 9 per integer, the most that UTF-8 and msgpack need.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeVar

import msgpack

from quorate.consensus import arguments
from quorate.consensus.errors import InvalidArgument
from quorate.consensus.ledger.bindings import FINGERPRINT_MAX, VALUE_CHARACTERS_MAX
from quorate.consensus.ledger.blocks import RESERVE_KEYS_MAX
from quorate.consensus.ledger.claim import ClaimKind, Decision
from quorate.consensus.ledger.claims import WHY_CHARACTERS_MAX
from quorate.consensus.ledger.commands import FIRST_FOREIGN_OPCODE, Opcode, decode_ranges, encode_pairs, encode_ranges
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.marks import CancelKind
from quorate.consensus.ledger.shares import NAME_CHARACTERS_MAX, TOTAL_MAX
from quorate.consensus.replica.command_batch import MergeableCommand

Answer = TypeVar("Answer")
OPERATION_KEYS_MAX = 4096  # a (key, attempt) pair takes at most 14 bytes, and an entry holds 60,000
ESTIMATED_NUMBERS_MAX = 8  # up to this many numbers, the encoded size is estimated instead of measured
MERGEABLE_PAIRS_MAX = 64  # a call with more pairs is not merged with other calls
CUSTOM_COMMAND_BYTES_MAX = 50_000  # limit for a custom table's command; an entry holds 60,000 bytes
COMMAND_BYTES = 64  # generous estimate for the opcode, session, outcome and framing

Pair = tuple[int, int]  # a key and an attempt number


_CLAIM_KINDS = tuple(ClaimKind)  # indexed by value


class ExecuteAnswer(enum.Enum):
    """What `KeyService.execute` did with one key.

    Attributes:
        NEW: This call marked the key.
        ALREADY: The key was already marked and keeps its first outcome.
        LATE: This call marked the key, although the session that ran it had been closed.
        OVERTAKEN: The key was not marked, because it has been claimed again since. The ledger records a `DoubleEffect`.
    """

    NEW = "new"
    ALREADY = "already"
    LATE = "late"
    OVERTAKEN = "overtaken"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimAnswer:
    """The result of `KeyService.claim` for one key.

    Attributes:
        kind: Whether the caller may run the key; see `ClaimKind`.
        attempt: The caller's attempt number if it got the claim (`kind` is in `TAKEN`), the latest attempt for `HELD`
            and `STALE`, and 0 for `EXECUTED`.
        session: The session that owns that attempt, or 0 for `EXECUTED`.
    """

    kind: ClaimKind
    attempt: int
    session: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BindAnswer:
    """The result of `KeyService.bind`.

    Attributes:
        key: The key that owns the value. It differs from the caller's key if the value was already bound.
        confirmed: Whether `KeyService.confirm` was called for the binding. If not, store the work again under `key`.
        fingerprint: The binding's fingerprint, or 0 if either the binding or this call has none.
    """

    key: int
    confirmed: bool
    fingerprint: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class UnbindAnswer:
    """The result of `KeyService.unbind`.

    Attributes:
        key: The key that owns or owned the value, or `None` if the value was not bound.
        is_free: Whether the value is now free. It stays bound while its key has not been executed.
    """

    key: int | None
    is_free: bool


class ShareRow(NamedTuple):
    """A request for part of a cluster-wide total, for `KeyService.share`. Amounts range from 0 to 2^40.

    Attributes:
        name: The name of the total, 1 to 250 characters.
        total: The amount that all nodes together may hold.
        hold: The amount that this node requests. Request less to give some back.
        wanted: The amount that this node could use. Other nodes read it with `KeyService.shares` to divide the total
            fairly.
    """

    name: str
    total: int
    hold: int
    wanted: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelAnswer:
    """The result of `KeyService.cancel` for one key.

    Attributes:
        kind: Whether the key was cancelled; see `CancelKind`.
        session: The session that holds the claim if `kind` is `RUNNING`, otherwise `None`.
    """

    kind: CancelKind
    session: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation(Generic[Answer]):
    """A call that is ready to be sent: how to build its command and how to decode the answer."""

    command: Callable[[int], list[Any]]  # builds the ledger command from the session number
    read: Callable[[Any], Answer]  # converts the ledger's raw answer to the caller's result
    size_bytes: int = 32  # upper estimate of the encoded command
    needs_session: bool = False  # if the session turns out to be closed, send the call again in the next one
    is_membership_change: bool = False  # such a command needs a log entry of its own
    urgent: bool = False  # flush the entry before acknowledging it, in any sync mode
    mergeable: MergeableCommand | None = None  # the same command in a form that can be merged with other calls


def barrier() -> Operation[None]:
    """Change nothing. Once this is answered, the local replica has applied every earlier change."""
    return Operation(command=lambda _: [Opcode.BARRIER], read=lambda _: None)


def flush() -> Operation[None]:
    """Return a barrier that completes once its entry, and so every earlier one, is on the disks of a quorum."""
    return Operation(command=lambda _: [Opcode.BARRIER], read=lambda _: None, urgent=True)


def close_session(number: int) -> Operation[None]:
    """Close the session of a node that has certainly stopped, so that its claims can be taken over."""
    arguments.bounded("the session number", number)
    return Operation(command=lambda _: [Opcode.CLOSE_SESSION, number], read=lambda _: None)


def reserve(count: int) -> Operation[range]:
    """Reserve `count` consecutive keys that have never been issued."""
    arguments.bounded("count", count, 1, RESERVE_KEYS_MAX)
    return Operation(
        command=lambda session: [Opcode.RESERVE, session, count],
        read=lambda first: range(first, first + count),
        needs_session=True,
    )


def skip_keys(first_key: int, next_key: int, unless_above: int) -> Operation[None]:
    """Advance the key counter to `next_key`, and count the keys from `first_key` up to it as reserved."""
    return Operation(command=lambda _: [Opcode.SKIP, first_key, next_key, unless_above], read=lambda _: None)


def claim(pairs: Sequence[Pair]) -> Operation[list[ClaimAnswer]]:
    """Claim `(key, after)` pairs. `after` is the failed attempt that this run retries, or 0 for a first run."""
    encoded = _encode_key_pairs(pairs)

    def read(raw: list[int]) -> list[ClaimAnswer]:  # `raw` has kind, attempt and session for each key
        if pairs and raw == raw[:3] * len(pairs):  # the usual case: every key got the same answer
            return [ClaimAnswer(kind=_CLAIM_KINDS[raw[0]], attempt=raw[1], session=raw[2])] * len(pairs)
        answers = [
            ClaimAnswer(kind=_CLAIM_KINDS[kind], attempt=attempt, session=session)
            for kind, attempt, session in zip(raw[::3], raw[1::3], raw[2::3], strict=True)
        ]
        return _in_order([key for key, _ in pairs], answers)

    return Operation(
        command=lambda session: [Opcode.CLAIM, session, encoded],
        read=read,
        size_bytes=_size_bytes(encoded),
        needs_session=True,
        mergeable=_mergeable(Opcode.CLAIM, pairs, values_per_key=3),
    )


def release(pairs: Sequence[Pair]) -> Operation[list[bool]]:
    """Release `(key, attempt)` claims that were not run. An answer is true if this session held the claim."""
    return _end_claims(Opcode.RELEASE, pairs)


def fail(pairs: Sequence[Pair]) -> Operation[list[bool]]:
    """End `(key, attempt)` claims whose retry record is stored. An answer is true if this session held the claim."""
    return _end_claims(Opcode.FAIL, pairs)


def acknowledge(pairs: Sequence[Pair]) -> Operation[None]:
    """Record that the runs of these `(key, attempt)` claims must never be repeated."""
    encoded = _encode_key_pairs(list(dict(sorted(pairs)).items()))  # only a key's last attempt can still be held
    return Operation(
        command=lambda session: [Opcode.ACKNOWLEDGE, session, encoded],
        read=lambda _: None,
        size_bytes=_size_bytes(encoded),
        needs_session=True,
    )


def _end_claims(opcode: Opcode, pairs: Sequence[Pair]) -> Operation[list[bool]]:
    encoded = _encode_key_pairs(pairs)
    return Operation(
        command=lambda session: [opcode, session, encoded],
        read=lambda raw: _in_order([key for key, _ in pairs], [bool(was_held) for was_held in raw]),
        size_bytes=_size_bytes(encoded),
        needs_session=True,
        mergeable=_mergeable(opcode, pairs, values_per_key=1),
    )


def execute(
    keys: Sequence[int] | Sequence[Pair], outcome: Outcome | str = Outcome.DONE
) -> Operation[list[ExecuteAnswer]]:
    """Mark keys, or `(key, attempt)` pairs of claimed keys, as executed. An invalid outcome raises `ValueError`."""
    outcome_name = str(arguments.member("outcome", Outcome, outcome))
    if keys and isinstance(keys[0], tuple):
        pairs: Sequence[Pair] = keys  # type: ignore[assignment]
        opcode, encoded, bare_keys = Opcode.EXECUTE_CLAIMED, _encode_key_pairs(pairs), [key for key, _ in pairs]
    else:
        bare_keys = keys  # type: ignore[assignment]
        opcode, encoded = Opcode.EXECUTE, _encode_keys(bare_keys)

    def read(raw: list[list[int]]) -> list[ExecuteAnswer]:  # `raw` has the encoded keys for each of `kinds`
        if not any(raw):
            return [ExecuteAnswer.NEW] * len(bare_keys)
        kinds = (ExecuteAnswer.LATE, ExecuteAnswer.ALREADY, ExecuteAnswer.OVERTAKEN)
        not_new = {key: kind for kind, ranges in zip(kinds, raw, strict=True) for key in _decode_keys(ranges)}
        return [not_new.get(key, ExecuteAnswer.NEW) for key in bare_keys]

    return Operation(
        command=lambda session: [opcode, session, outcome_name, encoded], read=read, size_bytes=_size_bytes(encoded)
    )


def doubt(keys: Iterable[int], why: str) -> Operation[list[int]]:
    """Put this session's claims in doubt. The answer lists the affected keys. A long `why` is truncated."""
    encoded = _encode_keys(keys)
    truncated = arguments.text("why", why)[:WHY_CHARACTERS_MAX]
    return Operation(
        command=lambda session: [Opcode.DOUBT, session, truncated, encoded],
        read=_decode_keys,
        size_bytes=_size_bytes(encoded) + 4 * len(truncated),
        needs_session=True,
    )


def resolve(keys: Iterable[int], decision: Decision) -> Operation[list[int]]:
    """Apply an operator's decision to keys in doubt. The answer lists the keys that were in doubt."""
    encoded, decision = _encode_keys(keys), arguments.member("decision", Decision, decision)
    return Operation(
        command=lambda _: [Opcode.RESOLVE, decision, encoded], read=_decode_keys, size_bytes=_size_bytes(encoded)
    )


def bind(value: str, key: int, until_ms: int, fingerprint: int = 0) -> Operation[BindAnswer]:
    """Bind `value` to `key` if it is free. The binding lasts until `until_ms` has passed and the key is executed."""
    _check_value(value)
    arguments.bounded("key", key)
    arguments.bounded("until_ms", until_ms)
    optional = [fingerprint] if arguments.bounded("fingerprint", fingerprint, highest=FINGERPRINT_MAX) else []
    return Operation(
        command=lambda _: [Opcode.BIND, value, key, until_ms, *optional],
        read=lambda raw: BindAnswer(key=raw[0], confirmed=raw[1], fingerprint=raw[2] if len(raw) > 2 else 0),
        size_bytes=COMMAND_BYTES + 4 * len(value),
    )


def confirm(value: str, key: int) -> Operation[bool]:
    """Record that the broker has acknowledged the record of `key`. The answer is whether `value` is bound to it."""
    _check_value(value)
    arguments.bounded("key", key)
    return Operation(
        command=lambda _: [Opcode.CONFIRM, value, key], read=bool, size_bytes=COMMAND_BYTES + 4 * len(value)
    )


def unbind(value: str) -> Operation[UnbindAnswer]:
    """Free a unique value before it expires, provided that its key has been executed."""
    _check_value(value)
    return Operation(
        command=lambda _: [Opcode.UNBIND, value],
        read=lambda raw: UnbindAnswer(key=raw[0] or None, is_free=raw[1]),
        size_bytes=COMMAND_BYTES + 4 * len(value),
    )


def cancel(keys: Sequence[int]) -> Operation[list[CancelAnswer]]:
    """Mark keys as cancelled, except those that are claimed, in doubt or already executed."""
    encoded = _encode_keys(keys)

    def read(raw: list[int]) -> list[CancelAnswer]:
        answers = [
            CancelAnswer(kind=CancelKind(kind), session=session or None)
            for kind, session in zip(raw[::2], raw[1::2], strict=True)
        ]
        return _in_order(keys, answers)

    return Operation(command=lambda _: [Opcode.CANCEL, encoded], read=read, size_bytes=_size_bytes(encoded))


def share(rows: Sequence[ShareRow]) -> Operation[list[int]]:
    """Request a part of each total. The answer lists the amounts that this session now holds, which may be less."""
    plain = [_share_row(row) for row in arguments.sequence("rows", rows)]
    return Operation(
        command=lambda session: [Opcode.SHARE, session, plain],
        read=list,
        size_bytes=COMMAND_BYTES + sum(40 + 4 * len(name) for name, *_ in plain),
        needs_session=True,
    )


def _share_row(row: ShareRow) -> list[Any]:
    if not isinstance(row, (tuple, list)) or len(row) != len(ShareRow._fields):
        arguments.reject("each row", "a ShareRow(name, total, hold, wanted)", row)
    if not 0 < len(arguments.text("name", row[0])) <= NAME_CHARACTERS_MAX:
        arguments.reject("name", f"1 to {NAME_CHARACTERS_MAX} characters long", row[0])
    for name, amount in zip(ShareRow._fields[1:], row[1:], strict=True):
        arguments.bounded(name, amount, 0, TOTAL_MAX)
    return list(row)


def command(fields: Sequence[Any]) -> Operation[Any]:
    """Send `[opcode, ...]`, as plain msgpack data, to a custom table. The answer is the table's own."""
    fields = arguments.sequence("fields", fields)
    if not fields or type(fields[0]) is not int or fields[0] < FIRST_FOREIGN_OPCODE:
        arguments.reject("fields", f"a list that begins with its opcode, {FIRST_FOREIGN_OPCODE} or above", fields)
    try:
        packed = msgpack.packb(list(fields))
        plain = msgpack.unpackb(packed, strict_map_key=False)  # a deep copy, since the caller may mutate `fields`
    except (TypeError, ValueError, OverflowError) as error:
        raise InvalidArgument(f"a command must be plain msgpack data: {error}") from None
    if len(packed) > CUSTOM_COMMAND_BYTES_MAX:
        raise InvalidArgument(
            f"the command has {len(packed)} bytes, over the limit of {CUSTOM_COMMAND_BYTES_MAX}: split it into several"
        )
    return Operation(command=lambda _: plain, read=lambda raw: raw, size_bytes=COMMAND_BYTES + len(packed))


def change_group(before: Iterable[str], after: Iterable[str]) -> Operation[tuple[str, ...]]:
    """Add or remove one member. The leader drops the change unless the current members are `before`."""
    old, new = sorted(set(before)), sorted(set(after))
    if not new:
        raise InvalidArgument("the last node of a group cannot be removed: stop it instead")
    return Operation(
        command=lambda _: [Opcode.GROUP, old, new],
        read=tuple,
        size_bytes=COMMAND_BYTES + sum(4 + 4 * len(node) for node in (*old, *new)),
        is_membership_change=True,
    )


def _encode_keys(keys: Iterable[int]) -> list[int]:
    """Validate keys and encode them as ranges of consecutive keys, `[first, count, gap, count, ...]`."""
    ranges = encode_ranges(keys)
    _check_limits(sum(ranges[1::2]) if not isinstance(keys, range) else len(keys), ranges)
    return ranges


def _mergeable(opcode: Opcode, pairs: Sequence[Pair], *, values_per_key: int) -> MergeableCommand | None:
    """Return the form in which a small call can be merged with others. A large call gains nothing and gets `None`.

    `values_per_key` describes the ledger's answer, which is split among the merged calls.
    """
    if not 0 < len(pairs) <= MERGEABLE_PAIRS_MAX:
        return None
    return MergeableCommand(opcode, pairs if len(pairs) == 1 else sorted(set(pairs)), values_per_key)


def _encode_key_pairs(pairs: Sequence[Pair]) -> list[int]:
    """Validate pairs and encode them in key order as `[first key, attempt, gap to the next key, attempt, ...]`."""
    try:
        encoded = list(pairs[0]) if len(pairs) == 1 else encode_pairs(pairs)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    _check_limits(len(encoded) // 2, encoded)
    return encoded


def _check_limits(count: int, encoded: list[int]) -> None:
    """Raise `InvalidArgument` if there are too many keys, or if a number in their encoding is out of range."""
    if count > OPERATION_KEYS_MAX:
        raise InvalidArgument(f"too many keys in one operation ({count}): send at most {OPERATION_KEYS_MAX} at a time")
    if encoded:
        arguments.bounded("each key and attempt", min(encoded))
        arguments.bounded("each key and attempt", max(encoded))


def _size_bytes(encoded: list[int]) -> int:
    if len(encoded) <= ESTIMATED_NUMBERS_MAX:
        return COMMAND_BYTES + 9 * len(encoded)
    return COMMAND_BYTES + len(msgpack.packb(encoded))


def _check_value(value: str) -> None:
    if len(arguments.text("value", value)) > VALUE_CHARACTERS_MAX:
        raise InvalidArgument(f"the value has {len(value)} characters: shorten it to at most {VALUE_CHARACTERS_MAX}")


def _in_order(keys: list[int] | Sequence[int], answers: list[Answer]) -> list[Answer]:
    """Reorder `answers`, which are sorted by key, to match `keys`."""
    by_key = dict(zip(sorted(set(keys)), answers, strict=True))
    return [by_key[key] for key in keys]


def _decode_keys(ranges: list[int]) -> list[int]:
    return [key for key_range in decode_ranges(ranges) for key in key_range]
