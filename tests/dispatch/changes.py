"""What operators and faults do to a simulated cluster. Each public method with a node is an action of `scenario.Change`."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from quorate.cluster.engine.tables.partitions import evict_command
from quorate.cluster.engine.tables.renames import Rename
from quorate.consensus.ledger.commands import Opcode
from tests.dispatch.node import Node
from tests.dispatch.scenario import PLAIN, PURGED, RENAMED

if TYPE_CHECKING:
    from tests.dispatch.world import World

EVICT_S = 0.3  # partitions move sooner than claims do
RESTART_S = (0.2, 1.0, 3.0)
CUT_S = 3.0
DRAIN_S = 1.5


class Changes:
    def __init__(self, world: World) -> None:
        self._world = world

    def start(self, name: str, *, is_voter: bool = True, is_special: bool = False) -> None:
        self._world.nodes[name] = Node(self._world, name, is_voter=is_voter, is_special=is_special)

    def resume(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, paused={PURGED})

    def purge(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, purged_handlers={PURGED: 2 * self._world.wall_ms})

    def rename(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, renames={RENAMED: Rename(RENAMED, PLAIN)})

    def join(self, _: Node) -> None:
        self.start(f"n{len(self._world.nodes)}")

    def drain(self, node: Node, *, is_drained: bool = True) -> None:
        node.is_drained = node.flow.is_drained = is_drained
        node.keep_soon()
        if is_drained:
            self._world.after(DRAIN_S, partial(self.drain, node, is_drained=False), node)

    def restart(self, node: Node) -> None:
        """Shut a node down gracefully, and start it again."""
        if not node.is_stopping:
            node.is_stopping = True
            node.flow.stop_running()
            node.keep_soon()
        if len(node.flow._tasks) or node.keys.session in self._world.ledger.table.state.sessions:
            self._world.after(0.02, partial(self.restart, node), node)
        else:
            self._end(node)
            self._world.ledger.append([Opcode.CLOSE_SESSION, node.keys.session])

    def crash(self, node: Node) -> None:
        if node.is_alive:
            self._world.trace(f"{node.name} crashes")
            self._world.invariants.has_faults = True
            self._end(node)
            self._world.after(EVICT_S, partial(self._evict, node))

    def cut(self, node: Node) -> None:
        """Cut a node off from the others. It keeps reading and committing its partitions after it was evicted."""
        if not node.is_cut:
            node.is_cut = True
            self._world.after(EVICT_S, partial(self._evict, node))
            self._world.after(CUT_S / 3, partial(setattr, node, "is_cut_off", True))
            self._world.after(CUT_S, lambda: vars(node).update(is_cut=False, is_cut_off=False))

    def _evict(self, node: Node) -> None:
        self._world.ledger.append(evict_command([node.keys.session]))

    def _end(self, node: Node) -> None:
        world, node.is_alive = self._world, False
        world.invariants.checks.update(node.flow.counters)
        for offset in sorted(node.delayer.offered):
            world.kafka.offer_later(offset)
        start = partial(self.start, node.name, is_voter=node.is_voter, is_special=node.is_special)
        world.after(world.chance.choice(RESTART_S), start)
