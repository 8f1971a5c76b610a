"""Restores and rollbacks of the ledger, with the real recovery, and each node's search for lost dependencies."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from pyroaring import BitMap64

from quorate.cluster.node.dependencies.losses import Loss, LossSearch
from quorate.cluster.node.recovery import ledger_rebuild, rollback
from quorate.cluster.node.recovery.key_ceiling import ceiling_for
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.formats.history_block import EndedRun
from quorate.cluster.values.formats.ledger_progress import LedgerProgress
from quorate.cluster.values.formats.owner_record import NO_LOSS
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.log.topics import results_topic
from quorate.consensus import Outcome, operations
from tests.dispatch.invariants import Violation
from tests.dispatch.kafka import PREFIX

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

DOWN_S = 3.0  # every request of the stopped nodes has arrived by then
SEARCH_S = 0.5
REPORT_S = 1.0


class Restores:
    """`former` has the outcomes from before the restore, and `lost` the keys that have neither outcome nor record since."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_stopped = False
        self.former: dict[int, Outcome] = {}
        self.lost: set[int] = set()
        self.loss = NO_LOSS
        self.count = 0
        self.gate = KeyGate()
        self.gate.is_confirmed.set()
        self._ceiling, self._reported, self._report_s = 0, LedgerProgress(), 0.0  # the first two are in Kafka

    def report(self) -> None:
        """Store the progress and the key ceiling in Kafka, about once a second."""
        world = self._world
        if world.now >= self._report_s and not world.kafka.is_down:
            self._reported, self._report_s = rollback.progress_of(LedgerCalls(world)), world.now + REPORT_S
            self._ceiling = max(self._ceiling, ceiling_for(self._reported.high_water))
            self.gate.raise_ceiling(self._ceiling)

    def begin(self, recover: Callable[[], None]) -> None:
        """Stop all nodes, and then call one of the recoveries below."""
        world = self._world
        self.is_stopped = True
        for node in world.living():
            world.changes.crash(node)
        for guest in list(world.guests.values()):
            world.guest_changes.crash_guest(guest)
        world.after(DOWN_S, partial(self._recover, recover))

    def restore(self) -> None:
        """Restore a backup of any age, or start with no ledger."""
        world = self._world
        world.ledger.restore(int(world.chance.choice((0.0, world.chance.random())) * len(world.ledger.entries)))
        self._rebuild()

    def roll_back(self) -> None:
        """Put back a copy from before the last report, and restore it when the nodes refuse it."""
        self._refuse_old_copy()
        self._rebuild()

    def roll_back_a_quorum(self) -> None:
        """Put back old copies beside a current voter, and restore that voter's ledger when the others refuse theirs.

        The consensus simulation shows that the voter keeps its entries.
        """
        ledger = self._world.ledger
        current = list(ledger.entries)
        self._refuse_old_copy()
        ledger.entries = current
        ledger.restore(len(current))
        self._rebuild()
        self._world.invariants.checks["current voter restored"] += 1

    def _refuse_old_copy(self) -> None:
        self._world.ledger.restore(kept := self._world.chance.randrange(max(1, self._reported.entry)))
        try:
            rollback.resume(LedgerCalls(self._world, kept), self._reported, self._ceiling, has_running_voter=False)
        except rollback.OutdatedLedger:
            self._world.invariants.checks["rollback refused"] += 1
        else:
            raise Violation(f"rollback not noticed: from {self._reported} to entry {kept}")

    def roll_back_unnoticed(self) -> None:
        """Put back a copy from after the last report."""
        self._world.ledger.restore(self._world.chance.randint(self._reported.entry, len(self._world.ledger.entries)))

    def _rebuild(self) -> None:
        with patch.object(ledger_rebuild, "rebuild_bursts"):
            self.loss = _Rebuild(self._world).run(self._world.wall_ms, 0, self._ceiling)
        self._reported = rollback.progress_of(LedgerCalls(self._world))

    def _recover(self, recover: Callable[[], None]) -> None:
        world, executed = self._world, self._world.ledger.machine.executed
        self.former |= {key: outcome for key in world.submits if (outcome := executed.outcome(key))}
        recover()
        rollback.resume(LedgerCalls(world), self._reported, self._ceiling, has_running_voter=False)
        self.count += 1
        survivors = world.kafka.unfinished_keys()
        self.lost = {key for key in self.former if key not in survivors and key not in world.ledger.machine.executed}
        world.trace(f"the ledger is restored, without the outcomes of {self.lost}")
        world.invariants.ledger_restored()
        self.is_stopped = False


class _Rebuild(ledger_rebuild.LedgerRebuild):
    """Reads the simulated Kafka. The history has a sample of the outcomes."""

    def __init__(self, world: World) -> None:
        self._world = world
        super().__init__("", PREFIX, LedgerCalls(world), world.ledger.orders)

    def newest_key(self) -> int:
        return max(self._world.submits)

    def _queued(self, now_ms: int) -> tuple[BitMap64, BitMap64, int]:
        return self._world.kafka.unfinished_keys(), self._world.kafka.unfinished_keys(), 0

    def _runs(self, since_ms: int) -> Iterator[EndedRun]:
        share = self._world.chance.choice((0.0, 0.8, 1.0))
        for key, outcome in self._world.restores.former.items():
            if self._world.chance.random() < share and not self._world.submits[key].duplicate_of:
                yield EndedRun(key, "", "", outcome.value, 1, 0, 0)

    def _records(self, topic: str) -> Iterator[StoredRecord]:
        kafka = self._world.kafka
        dead = [*((key, value) for key, (_, value) in kafka.dead.items()), *kafka.settlements.items()]
        for key, value in [(key, b"") for key in kafka.results] if topic == results_topic(PREFIX) else dead:
            yield StoredRecord(0, 0, 0, encode_key(key), value)


class LedgerCalls:
    """The calls of `KeyService` that a recovery makes, answered by the leader. `entry` overrides its entry number."""

    def __init__(self, world: World, entry: int | None = None) -> None:
        self._ledger, self._entry = world.ledger, len(world.ledger.entries) if entry is None else entry

    def statistics(self) -> SimpleNamespace:
        executed = len(self._ledger.machine.executed)
        return SimpleNamespace(last_applied=self._entry, high_water=self.high_water(), executed_count=executed)

    def high_water(self) -> int:
        return self._ledger.machine.blocks.next_key

    def reserve(self, count: int, timeout_s: float = 0.0) -> range:
        operation = operations.reserve(count)
        return operation.read(*self._ledger.append(operation.command(1)))

    def skip_keys(self, first_key: int, next_key: int, unless_above: int) -> None:
        self._ledger.append(operations.skip_keys(first_key, next_key, unless_above).command(1))

    def reserve_future(self, count: int) -> Future[range]:
        future = Future[range]()
        future.set_result(self.reserve(count))
        return future

    def execute(self, keys: Sequence[int], outcome: Outcome) -> None:
        self._ledger.append(operations.execute(keys, outcome).command(1))

    def bind_many(self, links: Sequence[Any], timeout_s: float) -> list[Any]:
        return [self._ledger.decide(operations.bind(*link)) for link in links]

    def confirm_many(self, pairs: Sequence[Any], timeout_s: float) -> list[Any]:
        return [self._ledger.decide(operations.confirm(*pair)) for pair in pairs]


class Searcher:
    """Runs the real `LossSearch` of one node, and provides its `Evidence`."""

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node, self.watched = world, node, node.thread._queues.watched
        self._losses = [Loss(world.restores.loss.below, "the ledger was restored")]
        self._search = LossSearch(node.keys, self)
        node.life.lose_ledger(world.restores.loss)
        node.thread.follow_losses(self._search)
        world.after(SEARCH_S, self._check, node)

    def _check(self) -> None:
        self._world.after(SEARCH_S, self._check, self._node)
        if not (self._node.is_cut or self._world.kafka.is_down or self._world.suspended):
            self._search.search()
            self._world.invariants.checks["lost dependency"] += bool(self._search.lost)

    def now(self) -> float:
        return self._world.now

    def losses(self) -> list[Loss]:
        return self._losses

    def live_keys(self) -> BitMap64:
        return self._world.kafka.unfinished_keys()

    def dead_letters(self, *, is_current: bool) -> set[int]:
        return self._world.operator.dead_letters()

    def barrier(self) -> None:
        self._node.keys.catch_up()
