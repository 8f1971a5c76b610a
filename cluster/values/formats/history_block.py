"""A record of `<prefix>.history`: the runs that ended on one node within about a second.

Layout: two magic bytes, a version byte, then msgpack `[index, columns]`. The *index* has the node, the numbers of
recorded and omitted runs, the ranges of times and keys, the handlers and the states. A search can therefore skip most
blocks without decompressing them. The *columns* are zlib-compressed msgpack, one per field. Keys and times are
delta-encoded, and a constant column is stored as one number, so a successful run takes a few bytes. Two further zlib
streams may follow, which older nodes ignore: the tenants (from 0.5 on), and the *details* from `arguments_text` to
`retry_of` (from 0.8 on). A column of the details is nil if no run has that field.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from itertools import accumulate, repeat
from operator import sub
from typing import Any, NamedTuple, overload

import msgpack
from msgspec.msgpack import Decoder, encode

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.columns import has_any, is_constant, joined
from quorate.cluster.values.formats.unpacking import decode_record

MAGIC = b"QH"
VERSION = 1
HEAD = MAGIC + bytes([VERSION])
ERROR_BYTES_MAX = 500
RUNS_MAX = 5000  # per block
BLOCK_BYTES_MAX = 900_000  # below the broker's default message size limit
WAIT_MS_MIN = -(2**40)  # clock skew can make the time from submit to end negative, but never this much
COLUMNS_BYTES_MAX = 64 * 1024 * 1024  # decompressed; no node writes more
_Index = tuple[str, int, int, int, int, int, int, tuple[str, ...], tuple[str, ...]]  # the fields of `HistoryBlock`
_BLOCK = Decoder(tuple[_Index, bytes])
_DETAILS = Decoder(
    tuple[list[str] | None, list[str] | None, list[tuple[str, ...]] | None, list[int] | None, list[int] | None]
)
_NO_DETAILS = ("", "", (), 0, 0)
LEVEL = 1  # zlib level: twice as fast as 6, with 10% larger output


class RunState(StrEnum):
    """How a run ended. All states except those in `NOT_FINAL` also end the task."""

    DONE = "done"
    FAILED = "failed"  # the task will be retried
    DEAD = "dead"
    ABANDONED = "abandoned"  # an at-most-once task whose node was lost
    LOST = "lost"  # its worker was lost, and the task will be taken over
    CANCELLED = "cancelled"
    EXPIRED = "expired"
    IN_DOUBT = "in doubt"  # it is unknown whether the run took effect, so an operator must decide


NOT_FINAL = (RunState.FAILED, RunState.LOST, RunState.IN_DOUBT)


class EndedRun(NamedTuple):
    """One run of a task, or the end of a task that never ran.

    `key` is the task's ID, and `kind` an optional category of its handler's work. `state` is a `RunState`, or a value
    from a newer version. `run_ms` is the run's duration, or 0 if it took less than a millisecond or was not measured.
    `again_ms` is when the retry is due. The last fields are those of `TaskDescription`.
    """

    key: int
    handler: str
    kind: str
    state: str
    attempt: int
    submitted_ms: int
    ended_ms: int
    run_ms: int = 0
    error: str = ""
    again_ms: int = 0
    tenant: str = ""
    arguments_text: str = ""
    alias: str = ""
    tags: tuple[str, ...] = ()
    parent: int = 0
    retry_of: int = 0


class RunColumns(Sequence[EndedRun]):
    """Runs as one column per field of `EndedRun`, which is how they are encoded. No object is built for each run."""

    def __init__(self, columns: Iterable[Sequence[Any]]) -> None:
        self.columns = tuple(columns)

    @classmethod
    def of(cls, runs: Sequence[EndedRun]) -> RunColumns:
        return runs if isinstance(runs, RunColumns) else cls(zip(*runs, strict=True))

    @classmethod
    def joined(cls, parts: Iterable[RunColumns]) -> RunColumns:
        return cls(map(joined, zip(*(part.columns for part in parts), strict=True)))

    def __len__(self) -> int:
        return len(self.columns[0]) if self.columns else 0

    @overload
    def __getitem__(self, index: int) -> EndedRun: ...
    @overload
    def __getitem__(self, index: slice) -> RunColumns: ...
    def __getitem__(self, index: int | slice) -> EndedRun | RunColumns:
        fields = [column[index] for column in self.columns or [()]]
        return RunColumns(fields) if isinstance(index, slice) else EndedRun._make(fields)


@dataclass(frozen=True, slots=True)
class HistoryBlock:
    """A block's index and compressed `columns`. `left_out` counts the runs that were not recorded."""

    node: str
    count: int
    left_out: int
    first_ms: int
    last_ms: int
    key_min: int
    key_max: int
    handlers: tuple[str, ...]
    states: tuple[str, ...]
    columns: bytes

    def runs(self) -> list[EndedRun]:
        """Decode the runs, in the order in which they ended. Raises `RecordError`."""
        first, *more = self._streams()
        try:
            keys, handlers, kind_names, kinds, states, attempts, waits, ended, run_ms, errors, again = msgpack.unpackb(
                first, strict_map_key=False
            )
            tenant_names, tenants = msgpack.unpackb(more[0]) if more else ([""], 0)
            details = _DETAILS.decode(more[1]) if len(more) > 1 else [None] * len(_NO_DETAILS)
            ended_ms = list(accumulate(ended))
            error_column, again_column = [""] * len(ended_ms), [0] * len(ended_ms)
            for at, error in errors.items():
                error_column[at] = str(error)
            for at, wait_ms in again.items():
                again_column[at] = ended_ms[at] + wait_ms
            # The columns are in the order of `EndedRun`. Handlers, kinds and states are stored as indexes of names.
            rows = zip(
                accumulate(keys),
                map(self.handlers.__getitem__, self._column(handlers)),
                map(kind_names.__getitem__, self._column(kinds)),
                map(self.states.__getitem__, self._column(states)),
                self._column(attempts),
                map(sub, ended_ms, waits),  # submitted_ms
                ended_ms,
                self._column(run_ms),
                error_column,
                again_column,
                map(list(map(str, tenant_names)).__getitem__, self._column(tenants)),
                *(column or [empty] * len(ended_ms) for column, empty in zip(details, _NO_DETAILS, strict=True)),
                strict=True,
            )
            return list(map(tuple.__new__, repeat(EndedRun), rows))
        except Exception as error:  # msgpack raises several unrelated classes for broken bytes
            raise RecordError(f"a record of the history is damaged: {type(error).__name__}") from error

    def mentions(self, texts: Sequence[str], key: int = 0) -> bool:
        """Return whether the columns may have all these texts, in any case, and `key` among the details.

        Raises `RecordError`.
        """
        if not texts and not key:
            return True
        data = b"".join([*self._streams(), "\n".join(self.handlers).encode()])
        if key and msgpack.packb(key) not in data:
            return False
        if all(map(str.isascii, texts)):
            lowered = data.lower()
            return all(text.lower().encode() in lowered for text in texts)
        folded = data.decode(errors="replace").casefold()
        return all(text.casefold() in folded for text in texts)

    def _streams(self) -> list[bytes]:
        streams, rest = list[bytes](), self.columns
        while not streams or (rest and len(streams) < 3):
            inflater = zlib.decompressobj()
            with suppress(zlib.error):
                streams.append(inflater.decompress(rest, COLUMNS_BYTES_MAX))
            if not inflater.eof:
                raise RecordError("a record of the history is damaged: it cannot be decompressed")
            rest = inflater.unused_data
        return streams

    def _column(self, column: int | list[int]) -> list[int]:
        """Expand a constant column, which is stored as one number."""
        return [column] * self.count if isinstance(column, int) else column


def encode_blocks(node: str, runs: Sequence[EndedRun], left_out: int = 0) -> Iterator[bytes]:
    """Encode runs in as many blocks as the size limits require, or none if there are no runs."""
    for start in range(0, len(runs), RUNS_MAX):
        part, its_left_out = runs[start : start + RUNS_MAX], 0 if start else left_out
        if len(block := encode_block(node, part, its_left_out)) <= BLOCK_BYTES_MAX or len(part) == 1:
            yield block
        else:
            yield from encode_blocks(node, part[: len(part) // 2])
            yield from encode_blocks(node, part[len(part) // 2 :], its_left_out)


def encode_block(node: str, runs: Sequence[EndedRun], left_out: int = 0) -> bytes:
    """Encode one block. `runs` must not be empty."""
    keys, handlers, kinds, states, attempts, submitted, ended, run_ms, *rest = RunColumns.of(runs).columns
    errors, again, tenants, *details = rest
    handler_names, kind_names, state_names = map(_distinct, (handlers, kinds, states))
    waits = list(map(sub, ended, submitted))  # the submit time is stored as its distance from the end
    if min(waits) < WAIT_MS_MIN:  # an implausible submit time, from a task record that another program wrote
        waits = [max(0, wait) for wait in waits]
    columns = (
        _differences(keys),
        _indexes(handlers, handler_names),
        kind_names,
        _indexes(kinds, kind_names),
        _indexes(states, state_names),
        _collapse_constant(attempts),
        waits,
        _differences(ended),
        _collapse_constant(run_ms),
        # Errors and retry delays are rare, so they are stored as maps from the run's position.
        {at: error for at, error in enumerate(errors) if error} if has_any(errors) else {},
        {at: again_ms - ended[at] for at, again_ms in enumerate(again) if again_ms} if has_any(again) else {},
    )
    times, by_key = set(ended), sorted(keys)  # nearly in order, so this is faster than `min` and `max`
    index = (node, len(runs), left_out, min(times), max(times), by_key[0], by_key[-1], handler_names, state_names)
    compressed = zlib.compress(encode(columns), LEVEL)
    tenant_names, present = _distinct(tenants), [list(column) if has_any(column) else None for column in details]
    if any(tenant_names) or any(present):
        compressed += zlib.compress(msgpack.packb((tenant_names, _indexes(tenants, tenant_names))), LEVEL)
    if any(present):
        compressed += zlib.compress(encode(present), LEVEL)
    return HEAD + bytes(msgpack.packb((index, compressed)))


def decode_block(value: bytes) -> HistoryBlock:
    """Decode a block's index, leaving its columns compressed. Raises `RecordError`."""
    if value[:2] != MAGIC:
        raise RecordError("the record is not a Quorate history record (magic bytes missing)")
    if value[2:3] != HEAD[2:]:
        raise RecordError(f"the record has history version {value[2:3].hex()}, this node reads version {VERSION}")
    index, columns = decode_record(_BLOCK, value[3:], "a record of the history")
    return HistoryBlock(*index, columns)


def _differences(numbers: Sequence[int]) -> list[int]:
    """Return the first number, followed by the difference between each number and its predecessor."""
    return [numbers[0], *map(sub, numbers[1:], numbers)]


def _indexes(values: Sequence[str], names: Sequence[str]) -> int | list[int]:
    """Return the index of each value in `names`, or just 0 if there is only one name."""
    if len(names) == 1:
        return 0
    indexes = {name: at for at, name in enumerate(names)}
    return list(map(indexes.__getitem__, values))


def _collapse_constant(numbers: Sequence[int]) -> int | Sequence[int]:
    return numbers[0] if is_constant(numbers) else list(numbers)


def _distinct(names: Sequence[str]) -> tuple[str, ...]:
    return (names[0],) if is_constant(names) else tuple(dict.fromkeys(names))
