"""The restore of the ledger from a backup, with the real `LedgerRebuild`, and each node's search for lost dependencies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from pyroaring import BitMap64

from quorate.cluster.node.dependencies.losses import Loss, LossSearch
from quorate.cluster.node.recovery import ledger_rebuild
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.formats.history_block import EndedRun
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.log.topics import results_topic
from quorate.consensus import Outcome, operations
from tests.dispatch.kafka import PREFIX

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

DOWN_S = 3.0  # every request of the stopped nodes has arrived by then
SEARCH_S = 0.5


class Restores:
    """`former` has the outcomes from before the restore, and `lost` the keys that have neither outcome nor record since."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_stopped = False
        self.former: dict[int, Outcome] = {}
        self.lost: set[int] = set()
        self.lost_below = 0

    def begin(self) -> None:
        """Stop all nodes, and restore a backup of any age."""
        world = self._world
        self.is_stopped = True
        for node in world.living():
            world.changes.crash(node)
        world.after(DOWN_S, self._restore)

    def _restore(self) -> None:
        world, executed = self._world, self._world.ledger.machine.executed
        self.former = {key: outcome for key in world.submits if (outcome := executed.outcome(key))}
        world.ledger.restore(share=world.chance.choice((0.0, world.chance.random())))
        with patch.object(ledger_rebuild, "rebuild_bursts"):
            self.lost_below = _Rebuild(world).run(world.wall_ms, 0).below
        survivors = world.kafka.unfinished_keys()
        self.lost = {key for key in self.former if key not in survivors and key not in world.ledger.machine.executed}
        world.trace(f"the ledger is restored, without the outcomes of {self.lost}")
        world.invariants.ledger_restored()
        self.is_stopped = False


class _Rebuild(ledger_rebuild.LedgerRebuild):
    """Reads the simulated Kafka. The history has a sample of the outcomes."""

    def __init__(self, world: World) -> None:
        self._world = world
        super().__init__("", PREFIX, _LedgerCalls(world), world.ledger.orders)

    def newest_key(self) -> int:
        return max(self._world.submits)

    def _queued(self) -> tuple[BitMap64, int]:
        return self._world.kafka.unfinished_keys(), 0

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


class _LedgerCalls:
    """The calls of `KeyService` that a rebuild makes, answered by the leader."""

    def __init__(self, world: World) -> None:
        self._ledger = world.ledger

    def high_water(self) -> int:
        return self._ledger.machine.blocks.next_key

    def reserve(self, count: int) -> None:
        self._ledger.append(operations.reserve(count).command(1))

    def execute(self, keys: Sequence[int], outcome: Outcome) -> None:
        self._ledger.append(operations.execute(keys, outcome).command(1))

    def bind_many(self, links: Sequence[Any], timeout_s: float) -> list[Any]:
        return [self._ledger.decide(operations.bind(*link)) for link in links]

    def confirm_many(self, pairs: Sequence[Any], timeout_s: float) -> list[Any]:
        return [self._ledger.decide(operations.confirm(*pair)) for pair in pairs]


class Searcher:
    """Runs the real `LossSearch` of one node, and provides its `Evidence`."""

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node, self.watched = world, node, node.flow._queues.watched
        self._losses = [Loss(world.restores.lost_below, "the ledger was restored")]
        self._search = LossSearch(node.keys, self)
        node.flow.lose_ledger(world.restores.lost_below)
        node.flow.follow_losses(self._search)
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
