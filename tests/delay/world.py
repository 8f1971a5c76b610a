"""A Kafka of lists, a clock of one number, and nodes that run the real core of the delay tiers and die at any step.

The node of this world does what the shell does, one small step at a time, so that a death can come between any two: read, send, hear an
acknowledgement, begin and end a run, commit. A judge looks at each record that reaches a lane, and at each run.
"""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, field

from quorate.cluster.node.delays.delay_flow import DelayFlow, Destinations
from quorate.cluster.node.delays.delay_instructions import (
    Instruction,
    Move,
    MovingRecord,
    Pause,
    Resume,
    RunHere,
    TierPartition,
    TierRecord,
)
from quorate.cluster.node.delays.due_heap import DueHeap
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.delay_tiers import TIERS_S, tier_s
from quorate.cluster.values.log.queues import QueueId

LANE, DEAD = "lane", "dead"
QUEUE = QueueId("handler")
READ_MAX = 7


def tier_topic(wait_s: int) -> str:
    return f"tier.{wait_s}"


NEAR = "near"


@dataclass(slots=True)
class Log:
    """One partition: records of (when it was placed, key, value)."""

    records: list[tuple[int, bytes, bytes]] = field(default_factory=list)
    committed: int = 0


class World:
    """`heap_tasks_max`: small, so that it is full at times. `skew_ms`: how far the clock of those who submit is ahead. `room`: of what is
    due at once, how much a node runs itself at most."""

    def __init__(
        self, seed: int, *, partitions: int = 2, skew_ms: int = 0, heap_tasks_max: int = 50, room: int = 3
    ) -> None:
        self.rng = random.Random(seed)
        self.now_ms = 1_000_000
        self.skew_ms, self.heap_tasks_max, self.room = skew_ms, heap_tasks_max, room
        names = [NEAR, *map(tier_topic, TIERS_S)]
        self.logs = {(name, number): Log() for name in names for number in range(partitions)}
        self.partitions = partitions
        self.due: dict[int, int] = {}
        self.arrivals: list[tuple[int, int]] = []  # (now, key), in order
        self.executed: set[int] = set()
        self.begun: set[int] = set()  # by a node itself
        self.dead: list[bytes] = []
        self.reads = 0

    def submit(self, key: int, after_ms: int) -> None:
        """As the one who delays does."""
        self.due[key] = self.now_ms + after_ms
        wait_s = tier_s(after_ms)
        value = encode_delayed(Delayed(self.due[key], "normal", b"%d" % key))
        self.append(NEAR if wait_s is None else tier_topic(wait_s), encode_key(key), value, self.skew_ms)

    def append(self, topic: str, key: bytes, value: bytes, skew_ms: int = 0) -> None:
        if topic == LANE:
            number = int.from_bytes(key, "big")
            assert self.now_ms >= self.due[number], f"{number} came {self.due[number] - self.now_ms} ms early"
            assert value == header_of(QUEUE) + b"%d" % number
            self.arrivals.append((self.now_ms, number))
        elif topic == DEAD:
            self.dead.append(value)
        else:
            log = self.logs[topic, sum(key) % self.partitions]
            log.records.append((self.now_ms + skew_ms, key, value))

    def lateness_ms(self) -> dict[int, int]:
        """Of each key's first arrival."""
        first: dict[int, int] = {}
        for now_ms, key in self.arrivals:
            first.setdefault(key, now_ms - self.due[key])
        return first

    def doubles(self) -> int:
        return sum(count - 1 for count in Counter(key for _, key in self.arrivals).values())


class Node:
    """One life of one owner of all partitions."""

    numbers = 0

    def __init__(self, world: World) -> None:
        self.world = world
        heap: DueHeap = DueHeap(tasks_max=world.heap_tasks_max)  # type: ignore[type-arg]
        self.flow = DelayFlow(
            Destinations(
                tasks=LANE,
                queue=lambda delayed: QUEUE,
                tier=tier_topic,
                local_capacity=lambda queue, wanted: world.rng.randint(0, min(wanted, world.room)),
                dead=lambda reason, value: (DEAD, reason.encode() + b" " + value),
            ),
            executed=lambda keys: [key in world.executed for key in keys],
            heap=heap,
        )
        self.heap = heap
        self.positions: dict[TierPartition, int] = {}
        self.paused: set[TierPartition] = set()
        self.sent: list[tuple[str, MovingRecord]] = []  # not yet in Kafka
        self.unheard: list[MovingRecord] = []  # in Kafka, not yet acknowledged here
        self.running: list[MovingRecord] = []
        self.begun: set[int] = set()  # by this node
        for (topic, number), log in world.logs.items():
            Node.numbers += 1
            spot = TierPartition(topic, number, Node.numbers)
            self.flow.assigned(spot, None if topic == NEAR else int(topic.rpartition(".")[2]), world.now_ms)
            self.positions[spot] = log.committed

    def step(self) -> None:
        """Any one of the things that a shell does."""
        self.world.rng.choice([self.read, self.read, self.fire, self.send, self.hear, self.end, self.commit])()

    def read(self) -> None:
        awake = [spot for spot in self.positions if spot not in self.paused and self._behind(spot)]
        if not awake:
            return
        spot = self.world.rng.choice(awake)
        first = self.positions[spot]
        records = self.world.logs[spot.topic, spot.partition].records[first : first + READ_MAX]
        self.positions[spot] += len(records)
        self.world.reads += len(records)
        read = [TierRecord(first + at, *record) for at, record in enumerate(records)]
        self._carry_out(self.flow.read(spot, read, self.world.now_ms))

    def _behind(self, spot: TierPartition) -> bool:
        return self.positions[spot] < len(self.world.logs[spot.topic, spot.partition].records)

    def fire(self) -> None:
        self._carry_out(self.flow.tick(self.world.now_ms))

    def send(self) -> None:
        if self.sent:
            topic, step = self.sent.pop(self.world.rng.randrange(len(self.sent)))
            if self.world.rng.random() < 0.1:  # no answer: it may be there or not, and is sent again
                if self.world.rng.random() < 0.5:
                    self.world.append(topic, step.key, step.value)
                self.sent.append((topic, step))
                return
            self.world.append(topic, step.key, step.value)
            self.unheard.append(step)

    def hear(self) -> None:
        if self.unheard:
            self.flow.moves_acked([self.unheard.pop(self.world.rng.randrange(len(self.unheard)))])

    def begin(self, run: RunHere) -> None:
        """A run that a former node began, and did not end, is known as such. A record that stands twice on a tier may come again while this
        node runs it: what runs tasks tells that by the key."""
        keys = {int.from_bytes(step.key, "big") for step in run.records}
        assert run.is_taken_over or not keys & (self.world.begun - self.begun)
        self.world.begun |= keys
        self.begun |= keys
        self.running += run.records
        for step in run.records:
            self.world.append(LANE, step.key, header_of(run.queue) + step.value)

    def end(self) -> None:
        if self.running:
            step = self.running.pop(self.world.rng.randrange(len(self.running)))
            self.world.executed.add(int.from_bytes(step.key, "big"))
            self.flow.ran([step])

    def commit(self) -> None:
        for spot, offset in self.flow.to_commit():
            log = self.world.logs[spot.topic, spot.partition]
            assert offset >= log.committed, "a committed offset went back"
            log.committed = offset
            self.flow.committed(spot, offset)

    def settle(self) -> None:
        """All that can be done at this moment."""
        while True:
            before = self.world.reads, len(self.world.arrivals), self.flow.moving, len(self.heap)
            self.fire()
            for _ in self.positions:
                self.read()
            while self.sent:
                self.send()
            while self.unheard:
                self.hear()
            while self.running:
                self.end()
            if before == (self.world.reads, len(self.world.arrivals), self.flow.moving, len(self.heap)):
                break
        self.commit()

    def _carry_out(self, instructions: list[Instruction]) -> None:
        for instruction in instructions:
            match instruction:
                case Move():
                    self.sent += [(instruction.topic, step) for step in instruction.records]
                case RunHere():
                    self.begin(instruction)
                case Pause():
                    self.paused.add(instruction.tier_partition)
                case Resume():
                    self.paused.discard(instruction.tier_partition)
                    self.positions[instruction.tier_partition] = instruction.offset
        assert len(self.heap) <= self.world.heap_tasks_max


def run_until_all_have_come(world: World, node: Node, *, until_ms: int) -> None:
    """The clock jumps from hour to hour."""
    while world.now_ms <= until_ms:
        node.settle()
        behind = any(node._behind(spot) for spot in node.positions if spot not in node.paused)
        next_ms = node.flow.next_ms()
        if next_ms is None and not behind:
            return
        world.now_ms = world.now_ms + 1 if behind or next_ms is None else max(world.now_ms + 1, next_ms)
