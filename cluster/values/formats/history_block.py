"""A record of `<prefix>.history`: the runs that ended on one node within about a second.

Layout: two magic bytes, a version byte, then msgpack `[index, columns]`. The *index* has the node, the numbers of
recorded and omitted runs, the ranges of times and keys, the handlers and the states. A search can therefore skip most
blocks without decompressing them. The *columns* are zlib-compressed msgpack, one per field. Keys and times are
delta-encoded, and a constant column is stored as one number, so a successful run takes a few bytes. If a run has
a tenant, that column follows as a second zlib stream, which nodes before 0.5 ignore.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import accumulate
from operator import sub
from typing import NamedTuple

import msgpack
from msgspec.msgpack import Decoder

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.unpacking import decode_record

MAGIC = b"QH"
VERSION = 1
HEAD = MAGIC + bytes([VERSION])
ERROR_BYTES_MAX = 500
RUNS_MAX = 20_000  # per block
BLOCK_BYTES_MAX = 900_000  # below the broker's default message size limit
WAIT_MS_MIN = -(2**40)  # clock skew can make the time from submit to end negative, but never this much
COLUMNS_BYTES_MAX = 64 * 1024 * 1024  # decompressed; no node writes more
_Index = tuple[str, int, int, int, int, int, int, tuple[str, ...], tuple[str, ...]]  # the fields of `HistoryBlock`
_BLOCK = Decoder(tuple[_Index, bytes])
LEVEL = 1  # zlib level: twice as fast as 6, with 10% larger output


class RunState(StrEnum):
    """How a run ended. All states except `FAILED` and `IN_DOUBT` also end the task."""

    DONE = "done"
    FAILED = "failed"  # the task will be retried
    DEAD = "dead"
    ABANDONED = "abandoned"  # an at-most-once task whose node was lost
    CANCELLED = "cancelled"
    EXPIRED = "expired"
    IN_DOUBT = "in doubt"  # it is unknown whether the run took effect, so an operator must decide


class EndedRun(NamedTuple):
    """One run of a task, or the end of a task that never ran.

    `key` is the task's ID, and `kind` an optional category of its handler's work. `state` is a `RunState`, or a value
    from a newer version. `run_ms` is the run's duration, or 0 if it took less than a millisecond or was not measured.
    `again_ms` is when the retry is due.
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


@dataclass(frozen=True, slots=True)
class HistoryBlock:
    """A block's index and compressed `columns`. `left_out` counts successful runs that were not recorded."""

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
        try:
            inflater = zlib.decompressobj()
            keys, handlers, kind_names, kinds, states, attempts, waits, ended, run_ms, errors, again = msgpack.unpackb(
                inflater.decompress(self.columns, COLUMNS_BYTES_MAX), strict_map_key=False
            )
            ended_ms = list(accumulate(ended))
            # The columns are in the order of `EndedRun`. Handlers, kinds and states are stored as indexes of names.
            rows = zip(
                accumulate(keys),
                map(self.handlers.__getitem__, self._column(handlers)),
                map(kind_names.__getitem__, self._column(kinds)),
                map(self.states.__getitem__, self._column(states)),
                self._column(attempts),
                (end - waited for end, waited in zip(ended_ms, waits, strict=True)),  # submitted_ms
                ended_ms,
                self._column(run_ms),
                strict=True,
            )
            runs = [EndedRun(*row) for row in rows]
            for at, error in errors.items():
                runs[at] = runs[at]._replace(error=str(error))
            for at, wait_ms in again.items():
                runs[at] = runs[at]._replace(again_ms=runs[at].ended_ms + wait_ms)
            if inflater.unused_data:
                names, tenants = msgpack.unpackb(
                    zlib.decompressobj().decompress(inflater.unused_data, COLUMNS_BYTES_MAX)
                )
                runs = [
                    run._replace(tenant=str(names[at])) for run, at in zip(runs, self._column(tenants), strict=True)
                ]
        except Exception as error:  # zlib and msgpack raise several unrelated classes for broken bytes
            raise RecordError(f"a record of the history is damaged: {type(error).__name__}") from error
        return runs

    def _column(self, column: int | list[int]) -> list[int]:
        """Expand a constant column, which is stored as one number."""
        return [column] * self.count if isinstance(column, int) else column


def encode_blocks(node: str, runs: Sequence[EndedRun], left_out: int = 0) -> Iterator[bytes]:
    """Encode runs in as many blocks as the size limits require, or none if there are no runs."""
    if not runs:
        return
    if len(runs) <= RUNS_MAX and (
        len(block := encode_block(node, runs, left_out)) <= BLOCK_BYTES_MAX or len(runs) == 1
    ):
        yield block
        return
    half = len(runs) // 2
    yield from encode_blocks(node, runs[:half])
    yield from encode_blocks(node, runs[half:], left_out)


def encode_block(node: str, runs: Sequence[EndedRun], left_out: int = 0) -> bytes:
    """Encode one block. `runs` must not be empty."""
    keys, handlers, kinds, states, attempts, submitted, ended, run_ms, errors, again, tenants = zip(*runs, strict=True)
    handler_names, kind_names, state_names = (tuple(dict.fromkeys(names)) for names in (handlers, kinds, states))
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
        {at: error for at, error in enumerate(errors) if error} if any(errors) else {},
        {at: again_ms - ended[at] for at, again_ms in enumerate(again) if again_ms} if any(again) else {},
    )
    index = (node, len(runs), left_out, min(ended), max(ended), min(keys), max(keys), handler_names, state_names)
    compressed = zlib.compress(msgpack.packb(columns), LEVEL)
    if any(tenant_names := tuple(dict.fromkeys(tenants))):
        compressed += zlib.compress(msgpack.packb((tenant_names, _indexes(tenants, tenant_names))), LEVEL)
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
    return numbers[0] if len(set(numbers)) == 1 else numbers
