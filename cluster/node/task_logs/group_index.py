"""A node's index of the logs topic, which says where the groups with a task's log are.

The index divides the topic into *chunks*, short ranges of offsets, and has the set of task keys in each. It also keeps
the newest groups themselves, so that the followers of running tasks cost no request to Kafka. Its size is bounded by
that of the topic.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from pyroaring import BitMap64

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.task_log_group import group_keys
from quorate.cluster.values.log.records import Span

CHUNK_GROUPS = 1000
CHUNK_BYTES = 256 << 10
RECENT_GROUPS_MAX = 2000
RECENT_BYTES_MAX = 4 << 20
_STOP = attrgetter("stop")


@dataclass(slots=True)
class _Chunk:
    first: int
    stop: int
    keys: BitMap64
    size_bytes: int = CHUNK_BYTES  # a restored chunk counts as full


class GroupIndex:
    """Not thread-safe.

    Attributes:
        stop: The offset below which all groups are indexed.
        has_deletions: Whether Kafka has deleted any groups.
    """

    def __init__(self) -> None:
        self.stop = 0
        self.has_deletions = False
        self._chunks: list[_Chunk] = []
        self._recent: dict[int, tuple[frozenset[int], bytes]] = {}  # by offset, ascending
        self._recent_bytes = 0

    def add(self, offset: int, record: bytes) -> Sequence[int]:
        """Index the next record, and return the keys of its tasks. A record that is not a group has none."""
        if offset < self.stop:
            return ()
        self.stop = offset + 1
        try:
            keys = group_keys(record)
        except RecordError:
            return ()
        chunk = self._chunks[-1] if self._chunks else None
        if chunk is None or offset - chunk.first >= CHUNK_GROUPS or chunk.size_bytes >= CHUNK_BYTES:
            if chunk is not None:
                chunk.keys.run_optimize()
            self._chunks.append(chunk := _Chunk(offset, offset, BitMap64(), 0))
        chunk.keys.update(keys)
        chunk.stop, chunk.size_bytes = offset + 1, chunk.size_bytes + len(record)
        self._recent[offset] = frozenset(keys), record
        self._recent_bytes += len(record)
        while len(self._recent) > RECENT_GROUPS_MAX or self._recent_bytes > RECENT_BYTES_MAX:
            self._recent_bytes -= len(self._recent.pop(next(iter(self._recent)))[1])
        return keys

    def forget_below(self, first: int) -> None:
        """Drop the chunks that Kafka has deleted."""
        del self._chunks[: bisect_right(self._chunks, first, key=_STOP)]
        self.stop, self.has_deletions = max(self.stop, first), first > 0

    def find(self, key: int, first: int) -> tuple[list[Span], list[tuple[int, bytes]]]:
        """Return where a task's groups from the offset `first` on are: in these spans of Kafka, and then these."""
        recent_first = next(iter(self._recent), self.stop)
        spans: list[Span] = []
        recent: list[tuple[int, bytes]] = []
        for chunk in self._chunks[bisect_right(self._chunks, first, key=_STOP) :]:
            if key not in chunk.keys:
                continue
            if (start := max(first, chunk.first)) < (stop := min(chunk.stop, recent_first)):
                spans.append(Span(spans.pop().first if spans and spans[-1].stop == start else start, stop))
            for offset in range(max(start, recent_first), chunk.stop):
                if (group := self._recent.get(offset)) is not None and key in group[0]:
                    recent.append((offset, group[1]))
        return spans, recent

    def state(self) -> list[Any]:
        """Return everything except the recent groups, as lists, integers and bytes."""
        return [self.stop, [(chunk.first, chunk.stop, chunk.keys.serialize()) for chunk in self._chunks]]

    def restore(self, state: Sequence[Any]) -> None:
        """Fill an empty index from the `state` of another."""
        self.stop, chunks = state
        self._chunks = [_Chunk(first, stop, BitMap64.deserialize(keys)) for first, stop, keys in chunks]
