"""`TaskQueues` alone, with a real ledger machine and a log in memory, for tests that drive it step by step."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, TypeVar

from quorate.cluster.node.dispatch.instructions import Instruction
from quorate.cluster.node.dispatch.loans.loan_messages import Message, encode_message
from quorate.cluster.node.dispatch.task_queues import TaskQueues
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.values.formats.envelope import COST, EXPIRES, ORDER, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import checkpoint_bytes, header_of
from quorate.cluster.values.log.log_events import Fetched, LogPartition, Opened, Reread, Scanned
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Outcome
from quorate.consensus.key_reads import KeyReads
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.sharded_bitmap import from_keys
from quorate.executor import Batch, Limit, Obstacle, ObstacleKind
from tests.dispatch.kafka import TOPIC, Partition

PARTITION = LogPartition(TOPIC, 0, 1)
Kind = TypeVar("Kind")


@dataclass(slots=True)
class Capacity:
    """Slots that all handlers share."""

    free: int

    def room(self, handler: str, kind: str) -> int:
        return max(0, self.free)

    def obstacle(self, handler: str, kind: str) -> Obstacle | None:
        return None if self.free > 0 else Obstacle(ObstacleKind.SLOTS, detail="io-short")

    def isolated(self) -> dict[tuple[str, str], int]:
        return {}

    def reserve(self, handler: str, kind: str, count: int) -> None:
        self.free -= count

    def mean_s(self, handler: str, kind: str) -> float:
        return 0.001

    def is_measured(self, handler: str, kind: str) -> bool:
        return True

    def group(self, handler: str, kind: str) -> str:
        return "all"

    def slot_class(self, handler: str, kind: str) -> str:
        return "all"

    def rank(self, handler: str, kind: str) -> int:
        return 0

    def is_full(self, handler: str, kind: str) -> bool:
        return self.free <= 0

    def queue_kind(self, handler: str, kind: str) -> str:
        return kind

    def is_long(self, handler: str, kind: str) -> bool:
        return False


class Reads(KeyReads):
    session = 1

    def __init__(self) -> None:
        self.machine = LedgerMachine()
        self._raft = SimpleNamespace(ledger=self.machine)  # type: ignore[assignment]

    def mark(self, *keys: int, outcome: Outcome = Outcome.DONE) -> None:
        self.machine.executed.mark(from_keys(keys), outcome)


@dataclass
class State:
    """The `NodeState` of a node that has every handler that is not `absent` or renamed."""

    rules: OperatorRules = field(default_factory=OperatorRules)
    orders: OrderTable = field(default_factory=OrderTable)
    predecessors: dict[int, int] = field(default_factory=dict)
    in_flight: set[int] = field(default_factory=set)
    paused_kinds: set[str] = field(default_factory=set)
    cancelled: int = 0
    in_flight_bytes: dict[str, int] = field(default_factory=dict)
    unwritten_bytes: int = 0
    batches: dict[str, Batch] = field(default_factory=dict)
    limits_by_handler: dict[str, list[Limit]] = field(default_factory=dict)
    permits: TaskPermits = field(default_factory=lambda: TaskPermits(Account(PermitsTable())))
    address: str = "here"
    name: str = "n1"
    handlers: tuple[str, ...] = ("a",)
    is_drained: bool = False
    is_connected: bool = True
    absent: set[str] = field(default_factory=set)
    are_limits_known: bool = True
    settles_s: float = 0.0
    lost_keys: dict[int, str] = field(default_factory=dict)
    parents: dict[int, QueueId] = field(default_factory=dict)

    def knows_limits(self, handler: str) -> bool:
        return self.are_limits_known

    def limit(self, kind: object, handler: str) -> None:
        return None

    def capacity(self) -> Capacity:
        return Capacity(1)

    def settle_s(self, envelope: Envelope) -> float:
        return self.settles_s

    def waiting_in_flight(self) -> list[Any]:
        return []

    def checked_queues(self) -> list[QueueId]:
        return []

    def waiting_parents(self) -> dict[int, QueueId]:
        return self.parents

    def lost(self) -> dict[int, str]:
        return self.lost_keys

    def lane(self, queue: QueueId) -> str:
        return "io-short"

    def limits(self, handler: str) -> list[Limit]:
        return self.limits_by_handler.get(handler, [])

    def batch(self, handler: str) -> Batch | None:
        return None if handler in self.absent else self.batches.get(handler)

    def borrowers_batch(self, handler: str) -> Batch | None:
        return self.batches.get(handler)

    def keys_from(self, assignment_id: object) -> set[int]:
        return self.in_flight

    def in_other_executors(self, keys):
        return set()

    def peers(self) -> list[str]:
        return ["peer"]

    def is_for_workers(self, handler: str) -> bool:
        return False

    has_worker = is_for_workers

    def is_paused(self, queue: QueueId) -> bool:
        rules = self.rules
        return queue.handler in rules.paused or queue.tenant in rules.paused_tenants or queue.kind in self.paused_kinds

    def can_run(self, queue: QueueId) -> bool:
        return bool(queue.handler) and queue.handler not in {*self.rules.renames, *self.absent}

    def rename(self, queue: QueueId) -> tuple[Rename, str] | None:
        return (self.rules.renames[queue.handler], queue.lane) if queue.handler in self.rules.renames else None

    def cancellations(self) -> int:
        return self.cancelled

    def unacknowledged_cancels(self, keys: Sequence[int]) -> set[int]:
        return set()


class OneNode:
    """The owner of one partition. The key of a submitted task is its offset plus one."""

    def __init__(self, *, cache_bytes: int = 1 << 20, inherited: int = 0, orders: OrderTable | None = None) -> None:
        self.ledger, self.state, self.log, self.now = Reads(), State(), Partition(), 0.0
        self.state.orders = self.state.orders if orders is None else orders
        self.queues = TaskQueues(self.ledger, self.state, cache_bytes=cache_bytes, first_loan=1)
        self.queues.handle_log_event(Opened(PARTITION, 0, inherited, None, not inherited), *self.time)

    @property
    def time(self) -> tuple[float, int]:
        return self.now, int(1000 * self.now)

    def submit(
        self, queue: QueueId, count: int = 1, *, size: int = 1, expires_ms: int = 0, order: int = 0, cost: int = 0
    ) -> None:
        options = {name: value for name, value in ((EXPIRES, expires_ms), (ORDER, order), (COST, cost)) if value}
        envelope = Envelope(handler=queue.handler, arguments=bytes(size), submitted_ms=self.time[1], options=options)
        first, value = len(self.log.records), header_of(queue) + encode_envelope(envelope)
        self.append([(encode_key(first + at + 1), value) for at in range(count)])

    def append(self, records: Sequence[tuple[bytes, bytes]]) -> None:
        first = len(self.log.records)
        self.log.records += records
        groups, stop = self.log.read(first, len(self.log.records), 1 << 40)
        size = checkpoint_bytes(value for _, value in records)
        self.queues.handle_log_event(Scanned(PARTITION, groups, stop, self.time[1], size), *self.time)

    def dispatch(self, slots: int) -> list[Instruction]:
        return self.queues.own.dispatch(Capacity(slots), 1 << 30, *self.time)

    def receive(self, message: Message) -> list[Instruction]:
        return self.queues.receive("peer", encode_message(message), *self.time, may_lend=True)

    def run(self, seconds: float, step_s: float = 0.1) -> list[Instruction]:
        """Let time pass and answer the rereads. Return all instructions."""
        found: list[Instruction] = []
        for _ in range(round(seconds / step_s)):
            self.now += step_s
            found += self.answer_rereads(self.queues.turn(*self.time, is_connected=True))
        return found

    def answer_rereads(self, instructions: list[Instruction]) -> list[Instruction]:
        """Answer each reread once, as the scanner does. Return `instructions` and those that the answers cause."""
        found = list(instructions)
        for request in only(Reread, instructions):
            found += self.queues.handle_log_event(Fetched(request, *self.log.read(*request[3:])), *self.time)
        return found


def only(kind: type[Kind], items: Sequence[Any]) -> list[Kind]:
    return [item for item in items if isinstance(item, kind)]
