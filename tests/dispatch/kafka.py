"""Kafka and a node's clients: the task topic with commits, checkpoints and deletion, and one delay tier.

Commits are not fenced. That of a former owner may arrive late, and move the committed offset in either direction.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

from pyroaring import BitMap64

from quorate.cluster.node.retries.retry_record import with_claim_required
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.checkpoint import Checkpoint, Pointer, encode_checkpoint, find_checkpoint
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import (
    RecordGroup,
    checkpoint_bytes,
    decode_logged,
    group_records,
    header_of,
    queue_of,
)
from quorate.cluster.values.log.log_events import (
    Closed,
    Fetched,
    Leaving,
    LogPartition,
    Opened,
    Progress,
    Reread,
    Scanned,
    Written,
)
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.cluster.values.log.topics import DEFAULT_LANE, dead_topic, logs_topic, results_topic, tasks_topic
from tests.dispatch.sites import Moment

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

PREFIX = "sim"
TOPIC = tasks_topic(PREFIX)
DEAD_PARTITIONS = 3
LOST_RECORD = b"", next(iter(encode_checkpoint(Checkpoint(1, 0, []), 1)))
Record = tuple[bytes, bytes]


@dataclass(slots=True, eq=False)
class Partition:
    """`first` is the first retained offset. `unfinished` and `last_offset` identify a record by its key and `after`."""

    records: list[Record] = field(default_factory=list)
    first: int = 0
    committed: int = 0
    pointer: Pointer | None = None
    unfinished: dict[int, tuple[int, int]] = field(default_factory=dict)
    last_offset: dict[tuple[int, int], int] = field(default_factory=dict)

    def resumption(self) -> tuple[int, Checkpoint | None]:
        """Return the first offset that may be unfinished, and the checkpoint that covers some of those."""
        start, pointer = max(self.committed, self.first), self.pointer
        if pointer is None or pointer.position <= start:
            return start, None
        return start, find_checkpoint(pointer, (value for _, value in self.records[pointer.first :]), start)

    def read(self, first: int, stop: int, bytes_max: int) -> tuple[list[RecordGroup], int]:
        """Return the records of a range, and the offset at which reading stopped."""
        rows, stop = [], min(stop, len(self.records))
        for offset in range(max(first, self.first), stop):
            if bytes_max <= 0:
                stop = offset
                break
            rows.append((offset, *self.records[offset]))
            bytes_max -= len(self.records[offset][1])
        return group_records(*map(list, zip(*rows, strict=True))) if rows else [], stop


class Kafka:
    """`tier` has the retries that are waiting, by offset, and `latest_after` each key's latest stored attempt.

    `dead` has the partition and the record of each key in the dead-letter topic, in the order of their first write.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.partitions = [Partition() for _ in range(world.scenario.partitions)]
        self.tier: dict[int, tuple[bytes, QueueId, bytes]] = {}
        self.dead: dict[int, tuple[int, bytes]] = {}
        self.settlements: dict[int, bytes] = {}
        self.results: set[int] = set()
        self.latest_after: Counter[int] = Counter()
        self.numbers = count(1)
        self.down_until_s = 0.0

    @property
    def is_down(self) -> bool:
        return self._world.now < self.down_until_s

    def when_up(self, request: Callable[[], None], node: Node | None = None) -> None:
        """Serve a request now, or after the outage if the node that repeats it is still alive."""
        if self.is_down:
            self._world.at(self.down_until_s, partial(self.when_up, request, node), node)
        else:
            request()

    def unfinished_records(self) -> list[Record]:
        """Return the keys and envelopes that a new owner would read, and those in the tier."""
        found = [(key, value) for key, _, value in self.tier.values()]
        for partition in self.partitions:
            start, checkpoint = partition.resumption()
            offsets = [offset for queue in checkpoint.queues for offset in queue.offsets] if checkpoint else []
            offsets += range(checkpoint.position if checkpoint else start, len(partition.records))
            for key, value in (partition.records[offset] for offset in offsets if offset >= start):
                with suppress(RecordError):
                    found.append((key, decode_logged(value)[1]))
        return found

    def unfinished_keys(self) -> BitMap64:
        return BitMap64(int(key.hex(), 16) for key, _ in self.unfinished_records())

    def number_of(self, key: bytes) -> int:
        return int(key.hex(), 16) % len(self.partitions)

    def store(self, topic: str, key: bytes, value: bytes, number: int | None = None) -> None:
        if topic == dead_topic(PREFIX):
            self.dead.setdefault(int(key.hex(), 16), (key[-1] % DEAD_PARTITIONS if number is None else number, value))
        elif topic == results_topic(PREFIX):
            self.results.add(decode_key(key))
        elif topic == logs_topic(PREFIX):
            self._world.logs.stored(value)
        elif topic == TOPIC:
            partition, after = self.partitions[self.number_of(key) if number is None else number], 0
            with suppress(RecordError):
                queue, body = decode_logged(value)
                envelope = decode_envelope(body)
                self._world.invariants.dependencies.stored(decode_key(key), queue, envelope)
                self._world.invariants.stored(decode_key(key), envelope)
                after = envelope.after
            name, offset = (int(key.hex(), 16), after), len(partition.records)
            partition.unfinished[offset], partition.last_offset[name] = name, offset
            self.append(partition, key, value)
        else:
            _, priority, value = decode_delayed(value)
            envelope, offset = decode_envelope(value), next(self.numbers)
            self._world.invariants.stored(decode_key(key), envelope)
            self.latest_after[decode_key(key)] = max(self.latest_after[decode_key(key)], envelope.after)
            self.tier[offset] = key, queue_of(envelope, priority, DEFAULT_LANE), value
            self.offer_later(offset)

    def append(self, partition: Partition, key: bytes, value: bytes) -> None:
        partition.records.append((key, value))
        for node in self._world.living():
            node.scanner.appended(self.partitions.index(partition))

    def offer_later(self, offset: int) -> None:
        self._world.after(self._world.jitter(self._world.chance.choice((0.01, 0.8))), partial(self._offer, offset))

    def _offer(self, offset: int) -> None:
        number = self.number_of(self.tier[offset][0])
        owner, *others = [node for node in self._world.living() if number in node.holdings.grants] or [None]
        if owner is not None:
            self._world.reach(owner, Moment.DUE)
        if owner is None or not owner.is_alive or self.is_down:
            self.offer_later(offset)
            return
        self._offer_to(owner, offset)
        for other in others if self._world.scenario.has_duplicate_due_tasks else ():
            self.tier[copy := next(self.numbers)] = self.tier[offset]  # each owner keeps its own account of the tier
            self._offer_to(other, copy)

    def _offer_to(self, owner: Node, offset: int) -> None:
        key, queue, value = self.tier[offset]
        origin = RecordOrigin(queue, "tier", self.number_of(key), 0, Source.TIER)
        owner.delayer.offered.add(offset)
        owner.thread.offer_due(RawRecords(origin, [key], [value], [offset]))


class Producer:
    """An acknowledgement may be lost, so that the records are stored again. Two losses in a row count as a fault."""

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node = world, node
        self._unacknowledged: set[Record] = set()

    def send(self, topic: str, records: Sequence[Record], answered: Callable[..., None], number: int | None) -> None:
        world = self._world
        world.step(self._node)

        def arrive() -> None:
            for key, value in records:
                world.kafka.store(topic, key, value, number)
            world.after(world.jitter(0.02), answer, self._node)

        def answer() -> None:
            reason = "timed out" if world.chance.random() < loss else None
            if reason and not self._unacknowledged.isdisjoint(records):
                world.progress.disturb()
            (self._unacknowledged.update if reason else self._unacknowledged.difference_update)(records)
            answered([(at, reason) for at in range(len(records))])

        loss = 0.5 if world.kafka.is_down else 0.05
        delay_s = world.jitter(world.chance.choice((0.01, 0.01, 0.4)))
        world.transmit(self._node, delay_s, partial(world.kafka.when_up, arrive, self._node))


class Delayer:
    """`offered` has the offsets of the tier that the node's flow has not answered for."""

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node, self._kafka = world, node, world.kafka
        self.offered: set[int] = set()

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> None:
        self._world.reach_in_turn(self._node, Moment.LEAVING_TIER)
        for offset in offsets:
            self.offered.remove(offset)
            del self._kafka.tier[offset]

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int], was_dispatched: bool) -> None:
        for key, queue, value in map(self._kafka.tier.__getitem__, offsets):
            self._kafka.store(TOPIC, key, header_of(queue) + (with_claim_required(value) if was_dispatched else value))
        self.complete(origin, offsets)


@dataclass(slots=True)
class _Assignment:
    """`offset` and `pointer` are what the scanner last committed."""

    id: LogPartition
    epoch: int
    position: int
    offset: int
    pointer: Pointer | None
    is_leaving: bool = False
    is_released: bool = False


class Scanner:
    """Follows the contract of `log_events.py`.

    In a scenario with `own_writes`, the owner has written that share of the records, and its scan pauses after them.
    """

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node, self._partitions = world, node, world.kafka.partitions
        self._owned: dict[int, _Assignment] = {}
        self._is_polling = False
        self._grants: Mapping[int, Grant] = {}

    def is_handing_over(self) -> bool:
        return any(each.is_leaving and not each.is_released for each in self._owned.values())

    def released(self) -> list[int]:
        return [number for number, each in self._owned.items() if each.is_released]

    def assign(self, grants: Mapping[int, Grant]) -> None:
        self._grants = grants
        for number, each in list(self._owned.items()):
            if number not in grants or grants[number].epoch != each.epoch:
                del self._owned[number]
                if not each.is_released:
                    self._node.inbox.put(Closed(each.id))
        for number, grant in grants.items():
            each = self._owned.get(number) or self._open(number, grant)
            if grant.is_leaving and not each.is_leaving:
                each.is_leaving = True
                self._node.inbox.put(Leaving(each.id))

    def appended(self, number: int) -> None:
        world, records = self._world, self._partitions[number].records
        if not (
            world.scenario.own_writes and number in self._owned and world.chance.random() < world.scenario.own_writes
        ):
            return self.poll_soon()
        record = records[-1]
        if world.chance.random() < world.scenario.lost_writes:
            world.invariants.checks["acknowledged record lost"] += 1
            record = LOST_RECORD
        report = partial(self._node.inbox.put, Written([(number, len(records) - 1, *record)]))
        world.after(world.jitter(0.002), report, self._node)
        world.after(world.jitter(0.4), self.poll_soon, self._node)

    def scan_now(self) -> None:
        self.poll_soon()

    def reopen(self, partition: LogPartition) -> None:
        def replace() -> None:
            if (each := self._owned.get(partition.number)) and each.id == partition and not each.is_released:
                self._world.invariants.checks["partition reopened"] += 1
                del self._owned[partition.number]
                self._node.inbox.put(Closed(partition))
                self._open(partition.number, self._grants[partition.number]._replace(is_clean=False))
                self.assign(self._grants)

        self._world.after(0.0, replace, self._node)

    def poll_soon(self) -> None:
        if self._owned and not self._is_polling:
            self._is_polling = True
            self._world.after(
                self._world.jitter(0.01), partial(self._world.kafka.when_up, self._poll, self._node), self._node
            )

    def reread(self, request: Reread) -> None:
        def answer() -> None:
            self._world.invariants.checks["reread"] += 1
            has_failed = self._world.kafka.is_down or self._world.chance.random() < self._world.loss
            found = ([], request.first) if has_failed else self._partitions[request.partition].read(*request[3:])
            self._node.inbox.put(Fetched(request, *found))

        self._world.after(self._world.jitter(0.02), answer, self._node)

    def save(self, progress: Progress) -> None:
        world, each = self._world, self._owned.get(progress.partition.number)
        world.invariants.reported(progress)
        if each is None or each.id != progress.partition:
            return
        world.step(self._node)
        if progress.checkpoint is not None and world.scenario.has_checkpoints:
            partition, name = self._partitions[each.id.number], next(world.kafka.numbers)
            first = len(partition.records)
            for value in encode_checkpoint(progress.checkpoint, name):
                world.kafka.append(partition, b"", value)
            each.pointer = Pointer(name, progress.checkpoint.position, first, len(partition.records))
        each.offset = progress.offset
        self._commit(each, is_last=progress.is_last)

    def commit_again(self) -> None:
        """Repair what the late commit of a former owner has overwritten."""
        for number, each in self._owned.items():
            if not each.is_leaving and self._partitions[number].committed < each.offset:
                self._commit(each, is_last=False)

    def _commit(self, each: _Assignment, *, is_last: bool) -> None:
        world, partition, state = self._world, self._partitions[each.id.number], (each.offset, each.pointer)

        def arrive() -> None:
            world.invariants.checks["late commit"] += not self._node.is_alive or self._owned.get(each.id.number) != each
            partition.committed, partition.pointer = state
            if world.chance.random() < 0.3:
                partition.first = max(partition.first, partition.committed)
            if is_last:
                each.is_released = True
                world.invariants.checks["handover"] += 1
                self._node.inbox.put(Closed(each.id))
                self._node.keep_soon()
            if 0 < partition.committed == len(partition.records):
                world.reach(self._node, Moment.ALL_COMMITTED)

        is_late = not is_last and world.chance.random() < 0.1
        world.transmit(
            self._node, world.jitter(2.0 if is_late else 0.01), partial(world.kafka.when_up, arrive, self._node)
        )

    def _open(self, number: int, grant: Grant) -> _Assignment:
        partition = self._partitions[number]
        (start, checkpoint), pointer = partition.resumption(), partition.pointer
        if grant.epoch > 1 and start < len(partition.records):
            self._world.invariants.checks["rescan" if checkpoint is None else "rescan from checkpoint"] += 1
        name = LogPartition(TOPIC, number, next(self._world.kafka.numbers))
        position = start if checkpoint is None else checkpoint.position
        self._owned[number] = _Assignment(name, grant.epoch, position, start, pointer)
        self._node.inbox.put(Opened(name, start, len(partition.records), checkpoint, grant.is_clean))
        self.poll_soon()
        return self._owned[number]

    def _poll(self) -> None:
        self._is_polling = False
        for number, each in self._owned.items():
            if not each.is_released and each.position < len(self._partitions[number].records):
                partition, first = self._partitions[number], each.position
                groups, each.position = partition.read(first, first + self._world.chance.choice((1, 5, 200)), 1 << 20)
                size = checkpoint_bytes(value for _, value in partition.records[first : each.position])
                self._node.inbox.put(Scanned(each.id, groups, each.position, self._world.wall_ms, size))
                self.poll_soon()
