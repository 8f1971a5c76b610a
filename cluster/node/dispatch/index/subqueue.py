"""The unfinished tasks of one queue in one Kafka partition.

A node keeps a `Subqueue` for each queue in each partition that it owns, and the dispatcher takes the tasks to run from
its head.

A backlog can be much larger than memory. A subqueue therefore stores the offsets of all its tasks in compact bitmaps,
but caches the *bodies* (Kafka keys and values) of only the first ones, in *chunks* of records that were read together.
When the cached bodies run low, the caller reads the range `next_to_read` from Kafka again and passes it to `fill`.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

from pyroaring import BitMap64

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.queues import OVERFLOW
from quorate.cluster.values.log.records import RecordOrigin

RECORD_OVERHEAD_BYTES = 130  # of the Python objects for one cached offset, key and value
CHUNK_OVERHEAD_BYTES = 350
PREFETCH_BYTES = 4 << 20  # a subqueue stops reading ahead when it has cached this much
FEW_RECORDS = 8  # looking up this many offsets is cheaper than building a bitmap of them


@dataclass(slots=True)
class _Chunk:
    """Cached records that were read together. The first `taken` of them are no longer waiting.

    `stored_ms` estimates when the first was stored. `size` is their estimated memory use in bytes.
    """

    group: RecordGroup
    stored_ms: int
    size: int
    taken: int = 0

    def head(self) -> int:
        """Return the first offset that is still waiting."""
        return self.group.offsets[self.taken]

    def waiting(self) -> Sequence[int]:
        return self.group.offsets[self.taken :]


@dataclass(slots=True)
class Gate:
    """The offsets of the dependents that may not start (`dependents.py`).

    Attributes:
        closed: All of them, including those that were taken to be cancelled, dead-lettered or rewritten.
        blocked: Those that are not taken.
        unread: The blocked ones that must be read from Kafka and judged.
    """

    closed: BitMap64 = field(default_factory=BitMap64)
    blocked: BitMap64 = field(default_factory=BitMap64)
    unread: BitMap64 = field(default_factory=BitMap64)


class Subqueue:
    """One queue's part of a partition.

    An unfinished task is in one of three states:

    - Waiting, with its body cached in a chunk. `take` returns only such tasks.
    - Waiting, without a cached body. Its offset is in `uncached`.
    - *Taken*: in progress here, passed to another node, or parked. Its offset is only in `open`. A taken task can be
      *given back*, and then waits again.

    A dependent counts as taken until it is *released* from its gate.

    Attributes:
        origin: The queue and the partition.
        gate: None unless the tasks are dependents.
        open: The offsets of all unfinished tasks, whether waiting or taken.
        uncached: The offsets of the waiting tasks whose bodies are not cached.
        cached: The number of waiting tasks whose bodies are cached.
        cached_bytes: The estimated memory use of the chunks.
        since_ms: When the oldest waiting task was stored, as far as that is known.
        read_ahead: How many bodies to keep cached ahead of the dispatcher. It is 0 until the dispatcher first
            chooses this queue.
        suspects: If the partition's previous owner died, it may have been running the first tasks of the queue. This
            counts how many of those are left. They need permission from the Raft group before they run.
        swept_below: The offset below which the *sweep*, a background pass over long-waiting tasks (`sweep/`), has
            already examined the tasks.
        purged: The number of tasks that the sweep has taken because of a purge, and has not read yet.
        swept_s: When the subqueue was last swept.
        record_bytes: The mean size of a record.
        used_s: When tasks were last taken or bodies last read.
    """

    __slots__ = (
        *("_chunks", "read_ahead", "cached", "cached_bytes", "gate", "open", "origin", "record_bytes"),
        *("purged", "since_ms", "suspects", "swept_below", "swept_s", "uncached", "used_s"),
    )

    def __init__(self, origin: RecordOrigin, *, suspects: int, now: float) -> None:
        self.origin = origin
        self.suspects = suspects
        self.open = BitMap64()
        self.uncached = BitMap64()
        self.gate = Gate() if origin.queue.dependent else None
        self._chunks: deque[_Chunk] = deque()
        self.cached = self.cached_bytes = self.since_ms = self.read_ahead = self.swept_below = self.purged = 0
        self.record_bytes = 0.0
        self.used_s = float("-inf")
        self.swept_s = now

    @property
    def waiting(self) -> int:
        return self.cached + len(self.uncached)

    @property
    def blocked(self) -> int:
        """The number of tasks that wait for their dependencies."""
        return 0 if self.gate is None else len(self.gate.blocked)

    @property
    def needs_bodies(self) -> bool:
        """Whether to read more bodies from Kafka now.

        That is the case if the cache is low, or if an uncached task comes before the first cached one, as happens when
        a task is given back.
        """
        if not (self.uncached and self.read_ahead):
            return False
        is_low = self.cached < self.read_ahead and self.cached_bytes < PREFETCH_BYTES
        return is_low or (bool(self._chunks) and self.uncached.min() < self._chunks[0].head())

    def first_body(self) -> bytes | None:
        """Return the body of the first cached task, if there is one."""
        return self._chunks[0].group.values[self._chunks[0].taken] if self._chunks else None

    def cached_keys(self) -> list[bytes]:
        """Return the record keys of the waiting tasks whose bodies are cached."""
        return [key for chunk in self._chunks for key in chunk.group.keys[chunk.taken :]]

    def stored_ms(self, value: bytes) -> int:
        """Return the earliest time at which the task with this record value can have entered the queue."""
        with suppress(RecordError):
            return max(self.since_ms, decode_envelope(value).submitted_ms)
        return self.since_ms

    def append(self, group: RecordGroup, offsets: BitMap64, size: int, stored_ms: int) -> None:
        """Add newly read records at the tail. `offsets` are those of `group`, and `size` is its size in bytes.

        Their bodies are cached only if the bodies of all earlier waiting tasks are.
        """
        if not self.waiting or stored_ms < self.since_ms:
            self.since_ms = stored_ms
        before = len(self.open)
        self.open |= offsets
        self.record_bytes = (before * self.record_bytes + size) / (before + len(offsets))
        if self.gate is not None:
            return
        if self.uncached or self.origin.queue.tenant == OVERFLOW:
            self.uncached |= offsets
        else:
            self._chunks.append(self._new_chunk(group, size, stored_ms))

    def fill(self, group: RecordGroup, stored_ms: int) -> None:
        """Cache the bodies of waiting records that were read again. None of them may be cached yet."""
        if self.uncached:
            self.uncached -= BitMap64(group.offsets)
        chunk = self._new_chunk(group, sum(map(len, group.values)), stored_ms)
        self._chunks.append(chunk)
        if len(self._chunks) > 1:
            self._chunks = deque(sorted(self._chunks, key=_Chunk.head))

    def take(self, count: int, bytes_max: int) -> RecordGroup:
        """Take cached records from the head: at most `count`, and about `bytes_max` bytes.

        The first record is taken even if it is larger than `bytes_max`. The offsets stay in `open`.
        """
        offsets: list[int] = []
        keys: list[bytes] = []
        values: list[bytes] = []
        while self._chunks and len(offsets) < count and bytes_max > 0:
            chunk = self._chunks[0]
            if offsets and chunk.head() < offsets[-1]:
                break  # chunks overlap after tasks were given back, and a batch must be in ascending order
            group, mean_bytes = chunk.group, chunk.size // len(chunk.group.offsets)
            records_that_fit = max(0 if offsets else 1, bytes_max // mean_bytes)
            part = slice(chunk.taken, chunk.taken + min(count - len(offsets), records_that_fit))
            offsets += group.offsets[part]
            keys += group.keys[part]
            values += group.values[part]
            if part.stop < len(group.offsets):  # a limit was reached inside this chunk, so the chunk stays cached
                chunk.taken = part.stop
                break
            bytes_max -= (len(group.offsets) - chunk.taken) * mean_bytes
            self.cached_bytes -= self._chunks.popleft().size
        self.cached -= len(offsets)
        if self._chunks:
            self.since_ms = self._chunks[0].stored_ms
        return RecordGroup(self.origin.queue, offsets, keys, values)

    def evict(self, size: int) -> None:
        """Drop cached bodies from the tail until `size` bytes have been freed or the cache is empty."""
        keep_bytes = self.cached_bytes - size
        while self._chunks and self.cached_bytes > keep_bytes:
            self._uncache(self._chunks.pop())

    def remove_waiting(self, offsets: BitMap64) -> BitMap64:
        """Mark the waiting tasks among `offsets` as taken, wherever they are in the queue, and return their offsets.

        A chunk that contains one of them is dropped from the cache as a whole. Its other tasks keep waiting, uncached.
        """
        last, kept = offsets.max(), []
        while self._chunks and self._chunks[0].group.offsets[0] <= last:
            chunk = self._chunks.popleft()
            if offsets.intersect(BitMap64(chunk.waiting())):
                self._uncache(chunk)
            else:
                kept.append(chunk)
        self._chunks.extendleft(reversed(kept))
        found = self.uncached & offsets
        self.uncached -= found
        return found

    def next_to_read(self) -> tuple[int, int]:
        """Return the range of offsets that holds the next bodies to cache, as `(start, stop)`."""
        wanted = list(islice(self.uncached, 2 * self.read_ahead))
        return wanted[0], wanted[-1] + 1

    def _new_chunk(self, group: RecordGroup, size: int, stored_ms: int) -> _Chunk:
        """Create a chunk, and add it to the cache's counts."""
        size += CHUNK_OVERHEAD_BYTES + RECORD_OVERHEAD_BYTES * len(group.offsets)
        self.cached += len(group.offsets)
        self.cached_bytes += size
        return _Chunk(group, stored_ms, size)

    def _uncache(self, chunk: _Chunk) -> None:
        """Move the waiting tasks of a dropped chunk to `uncached`, and subtract it from the cache's counts."""
        offsets = chunk.waiting()
        self.uncached.update(offsets)
        self.cached -= len(offsets)
        self.cached_bytes -= chunk.size


def select(group: RecordGroup, positions: Sequence[int]) -> RecordGroup:
    """Return the records at these positions of a group."""
    if len(positions) == len(group.offsets):
        return group
    offsets, keys, values = group.offsets, group.keys, group.values
    return RecordGroup(
        group.queue, [offsets[at] for at in positions], [keys[at] for at in positions], [values[at] for at in positions]
    )


def among(group: RecordGroup, offsets: BitMap64) -> RecordGroup:
    """Return the records of a group that have one of these offsets."""
    if len(group.offsets) > FEW_RECORDS and BitMap64(group.offsets).issubset(offsets):
        return group
    return select(group, [at for at, offset in enumerate(group.offsets) if offset in offsets])


class PrefetchQueue:
    """Subqueues that wait for a read from Kafka. Handlers alternate, so one with many tenants delays no other."""

    def __init__(self) -> None:
        self._by_handler: OrderedDict[str, OrderedDict[Subqueue, None]] = OrderedDict()

    def __bool__(self) -> bool:
        return bool(self._by_handler)

    def add(self, subqueue: Subqueue) -> None:
        self._by_handler.setdefault(subqueue.origin.queue.handler, OrderedDict())[subqueue] = None

    def discard(self, subqueue: Subqueue) -> None:
        handler = subqueue.origin.queue.handler
        if (waiting := self._by_handler.get(handler)) is not None:
            waiting.pop(subqueue, None)
            if not waiting:
                del self._by_handler[handler]

    def pop(self) -> Subqueue:
        """Remove and return the subqueue that has waited longest among those of the next handler."""
        handler, waiting = self._by_handler.popitem(last=False)
        subqueue, _ = waiting.popitem(last=False)
        if waiting:
            self._by_handler[handler] = waiting
        return subqueue
