"""The ledger's commands and their encoding.

A Raft entry is `[version, proposer, seq, answered_below, time_ms, [command, ...]]` in msgpack:

- `proposer` is a random number below 2^63 that identifies one process. Together with `seq` it identifies the entry, so
  that an entry with an unknown outcome can be proposed again.
- `answered_below` says that the proposer no longer needs the answers of lower sequence numbers.
- `time_ms` is the proposer's wall clock, used for timestamps and for expiry, such as that of unique values.

A command is `[opcode, ...]`. Keys are encoded as *ranges*, `[first, count, gap, count, ...]`, where each gap is counted
from the end of the previous range. Keys with a number each are encoded as *pairs*, `[first, number, gap, number, ...]`,
with strictly ascending keys. 4,096 consecutive keys thus take a few bytes, and 4,096 scattered keys still fit in an
entry.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate
from operator import sub
from typing import Any, NamedTuple

import msgpack

from quorate.errors import Refused

VERSION = 2
ENTRY_BYTES_MAX = 60_000  # below pysyncobj's batch size of 64 KiB, above which it would split an entry
ATTEMPT_MAX = (1 << 31) - 1  # attempts are packed in 31 bits
FIRST_FOREIGN_OPCODE = 64  # lower opcodes are built in; the rest are for tables that other packages add to the ledger


Pairs = tuple[list[int], list[int]]  # the keys, and the number that goes with each key


class Opcode(enum.IntEnum):
    """The built-in commands. Each comment gives `[arguments] -> answer`; see `refusals.py` for refused commands."""

    BARRIER = 0  # [] -> None
    OPEN_SESSION = 1  # [node, nonce] -> session; closes the node's previous session; see sessions.py for the nonce
    RENEW = 2  # [session] -> number of renewals so far
    CLOSE_SESSION = 3  # [session] -> None; [session, expected renewals] -> whether this command closed it
    RESERVE = 4  # [session, count] -> first key
    # EXECUTE answers with three lists of keys, each encoded as ranges: those reported after their session had closed,
    # those that were already executed, and those that have been claimed again since. See marks.py.
    EXECUTE = 5  # [session, outcome, ranges] -> [late, already executed, overtaken]
    EXECUTE_CLAIMED = 6  # [session, outcome, (key, attempt) pairs] -> as for EXECUTE
    CLAIM = 7  # [session, (key, after) pairs] -> [kind, attempt, session] for each key, flat
    RELEASE = 8  # [session, (key, attempt) pairs] -> for each key, 1 if this session held the claim, else 0
    FAIL = 9  # [session, (key, attempt) pairs] -> 1 or 0 for each key
    DOUBT = 10  # [session, why, ranges] -> ranges of the keys that are now in doubt
    RESOLVE = 11  # [decision, ranges] -> ranges of the keys that were in doubt
    BIND = 12  # [value, key, until_ms] -> [winning key, confirmed]; since version 0.8, both may end in a fingerprint
    CONFIRM = 13  # [value, key] -> whether this key is bound
    CANCEL = 14  # [ranges] -> [kind, session] for each key, flat
    GROUP = 15  # [before, after] -> after; must be the only command in its entry
    UNBIND = 16  # [value] -> [key that owns or owned the value, or 0; whether the value is free]
    SHARE = 17  # [session, [[name, total, hold, wanted], ...]] -> the amount that the session holds of each total
    ACKNOWLEDGE = 18  # [session, (key, attempt) pairs] -> None; since version 0.7
    SKIP = 19  # [first key, next key, unless above] -> None; since version 0.8; see blocks.py


class Entry(NamedTuple):
    """A decoded Raft entry. The module docstring describes the fields."""

    proposer: int
    seq: int
    answered_below: int
    time_ms: int
    commands: list[Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The proposer of a command and the proposer's wall clock, which may be wrong."""

    proposer: int
    time_ms: int


class CommandRefused(Refused):
    """A table rejected a command. Raise it from `Table.apply`, before changing any state.

    `KeyService.command` passes the message to the caller as a `Refused`. `SingleLedger` lets the exception itself
    propagate. Correct the command; it had no effect.
    """


class SessionClosed(CommandRefused):
    """The command's session is closed. The proposer may send the same call again in its next session."""

    def __init__(self, number: int) -> None:
        super().__init__(f"session {number} is closed")  # never reword: it is stored, and gives the refusal its code


def encode_entry(entry: Entry) -> bytes:
    return bytes(msgpack.packb([VERSION, *entry]))


def decode_entry(data: bytes) -> Entry:
    """Decode an entry. Raise `ValueError` if it is malformed, or `NewerEntry` if it has a later version."""
    try:
        fields = msgpack.unpackb(data, strict_map_key=False)
    except Exception as error:  # msgpack raises several unrelated classes
        raise ValueError(f"a ledger entry is not valid msgpack: {error}") from error
    match fields:
        case [int(version), *_] if version > VERSION:
            raise NewerEntry(
                f"a ledger entry has version {version}, but this node supports only {VERSION}: upgrade this node"
            )
        case [_, int(proposer), int(seq), int(answered_below), int(time_ms), list(commands)] if (
            fields[0] == VERSION and proposer >= 0 and seq >= 0 and answered_below >= 0
        ):
            return Entry(proposer, seq, answered_below, time_ms, commands)
        case _:
            raise ValueError("a ledger entry has unexpected fields")


class NewerEntry(Exception):
    """An entry was written by a newer version. This node cannot apply it and must stop."""


def encode_ranges(keys: Iterable[int]) -> list[int]:
    """Encode keys as ranges. The keys may be in any order, and duplicates count once."""
    if isinstance(keys, range) and keys.step == 1:
        return [keys.start, len(keys)] if keys else []
    if isinstance(keys, list) and len(keys) < 2:
        return [keys[0], 1] if keys else []
    ranges: list[int] = []
    end = 0
    for key in sorted(set(keys)):
        if ranges and key == end:
            ranges[-1] += 1
        else:
            ranges += [key - end, 1]
        end = key + 1
    return ranges


def decode_ranges(ranges: list[int]) -> Iterator[range]:
    """Yield each encoded range as a `range`."""
    bounds = list(accumulate(ranges))
    return (range(first, stop) for first, stop in zip(bounds[::2], bounds[1::2], strict=True))


def encode_pairs(pairs: Iterable[tuple[int, int]]) -> list[int]:
    """Encode pairs in key order. Raise `ValueError` if a key appears with two different numbers."""
    rows = sorted(pairs)
    if not rows:
        return []
    keys, numbers = zip(*rows, strict=True)
    gaps = [keys[0], *map(sub, keys[1:], keys)]
    if 0 in gaps[1:]:  # a key is repeated; drop exact duplicates and try again
        distinct = set(rows)
        if len(distinct) == len(rows):
            raise ValueError(
                f"key {keys[gaps.index(0, 1)]} appears twice in one call with different attempts: pass it once"
            )
        return encode_pairs(distinct)
    flat = [0] * (2 * len(rows))
    flat[::2], flat[1::2] = gaps, numbers
    return flat


def parse_ranges(ranges: Any, *, first_key: int, next_key: int, keys_max: int) -> list[int]:
    """Validate ranges and return the ascending bounds `[first, stop, first, stop, ...]`, or raise `CommandRefused`."""
    if not isinstance(ranges, list) or len(ranges) % 2 or not _whole_numbers(ranges):
        raise CommandRefused("malformed runs of keys")
    if not ranges:
        return []
    bounds = list(accumulate(ranges))
    if min(ranges[1::2]) < 1 or sum(ranges[1::2]) > keys_max:  # the odd positions are the counts
        raise CommandRefused(f"a command names 1 to {keys_max} keys")
    _check_handed_out(bounds[0], bounds[-1], first_key, next_key)
    return bounds


def parse_pairs(pairs: Any, *, first_key: int, next_key: int, keys_max: int) -> Pairs:
    """Validate pairs and return their strictly ascending keys and their numbers, or raise `CommandRefused`."""
    match pairs:
        case [int(key), int(number)] if first_key <= key < next_key and 0 <= number <= ATTEMPT_MAX:
            return [key], [number]  # the usual case
    if not isinstance(pairs, list) or len(pairs) % 2 or not _whole_numbers(pairs):
        raise CommandRefused("malformed pairs of keys and numbers")
    if not pairs:
        return [], []
    if len(pairs) > 2 * keys_max:
        raise CommandRefused(f"a command names 1 to {keys_max} keys")
    if len(pairs) > 2 and min(pairs[2::2]) < 1:  # the gaps between the keys
        raise CommandRefused("a key stands twice in one command")
    numbers = pairs[1::2]
    if max(numbers) > ATTEMPT_MAX:
        raise CommandRefused(f"an attempt is above {ATTEMPT_MAX}")
    keys = list(accumulate(pairs[::2]))
    _check_handed_out(keys[0], keys[-1] + 1, first_key, next_key)
    return keys, numbers


def _whole_numbers(numbers: list[Any]) -> bool:
    return not numbers or (set(map(type, numbers)) == {int} and min(numbers) >= 0)


def _check_handed_out(first: int, stop: int, first_key: int, next_key: int) -> None:
    """Refuse `range(first, stop)` unless it lies within the reserved keys, `range(first_key, next_key)`."""
    if first < first_key or stop > next_key:
        raise CommandRefused(f"keys {first} to {stop - 1} were never all handed out")
