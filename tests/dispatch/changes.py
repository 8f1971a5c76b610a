"""Faults, and changes to the nodes. Each public method with a node is an action of `scenario.Change`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from quorate.cluster.node.partitions.partitions_table import evict_command
from quorate.executor import Limits
from tests.dispatch.ledger import LEASE_MARGIN_S, LEASE_S
from tests.dispatch.node import Node
from tests.dispatch.scenario import OUTAGE_S, PLAIN

if TYPE_CHECKING:
    from tests.dispatch.world import World

EVICT_S = 0.3  # partitions move sooner than claims do
RESTART_S = (0.2, 1.0, 3.0)
NOTICE_S = 1.0
DRAIN_S = 1.5
TROUBLE_S = 6.0
ELECTION_S, BROKER_DOWN_S = (0.3, 3.0), (1.0, 8.0)  # ranges
DAY_MS = 86_400_000
CLOCK_STEPS_MS = (700, 70_000, 400 * DAY_MS)


class Changes:
    def __init__(self, world: World) -> None:
        self._world = world
        self.boot_clock_error_ms = 0

    def start(self, name: str, *, is_voter: bool = True, is_special: bool = False) -> None:
        if self._world.restores.is_stopped:
            self._world.after(0.5, partial(self.start, name, is_voter=is_voter, is_special=is_special))
        else:
            self._world.nodes[name] = Node(self._world, name, is_voter=is_voter, is_special=is_special)

    def restore(self, _: Node) -> None:
        self._world.restores.begin(self._world.restores.restore)

    def roll_back(self, _: Node) -> None:
        self._world.restores.begin(self._world.restores.roll_back)

    def roll_back_a_quorum(self, _: Node) -> None:
        self._world.restores.begin(self._world.restores.roll_back_a_quorum)

    def roll_back_unnoticed(self, _: Node) -> None:
        self._world.restores.begin(self._world.restores.roll_back_unnoticed)

    def limit(self, node: Node) -> None:
        """Lower the node's share of a limit on PLAIN for a while."""
        chance = self._world.chance
        if node.is_alive:
            node.workers.tune(chance.choice((Limits(handlers={PLAIN: chance.randint(0, 1)}), Limits(rates={PLAIN: 5}))))
            self._world.after(DRAIN_S, partial(node.workers.tune, Limits()), node)

    def crash_worker(self, node: Node) -> None:
        busy = [each for each in node.workers.supervisor.runners.values() if each.running()]
        if busy and node.is_alive:
            self._world.chance.choice(busy).kill_as_crash()

    def break_workers(self, node: Node) -> None:
        """End a node's idle workers, and make new ones fail for a while, as a failing start hook does."""
        if node.is_alive and node.workers.handlers:
            node.workers.are_failing = True
            self._world.after(TROUBLE_S, partial(setattr, node.workers, "are_failing", False))
            for worker in node.workers.supervisor.runners.values():
                if worker.is_idle:
                    worker.kill_as_crash()

    def fill_memory(self, node: Node) -> None:
        node.workers.is_short_of_memory = True
        self._world.after(TROUBLE_S, partial(setattr, node.workers, "is_short_of_memory", False))

    def outage(self, _: Node) -> None:
        """Make every call of PLAIN fail for a while."""
        self._world.down.add(PLAIN)
        self._world.after(OUTAGE_S, self._world.down.clear)

    def step_clock(self, node: Node) -> None:
        """Set the wall clock of a node's flow thread back or forward, and perhaps correct it later."""
        world, chance = self._world, self._world.chance
        node.clock_error_ms += chance.choice((-1, 1)) * chance.choice(CLOCK_STEPS_MS)
        successes = world.invariants.successes
        successes.clock_lead_s = max(successes.clock_lead_s, node.clock_error_ms / 1000)
        world.invariants.checks["clock stepped"] += 1
        if chance.random() < 0.7:
            world.after(world.jitter(3.0), partial(setattr, node, "clock_error_ms", 0))

    def reset_clocks(self, _: Node) -> None:
        """Make the nodes that start from now on believe that it is yesterday."""
        self.boot_clock_error_ms = -DAY_MS

    def join(self, _: Node) -> None:
        self.start(f"n{len(self._world.nodes)}")

    def drain(self, node: Node, *, is_drained: bool = True) -> None:
        node.is_drained = node.flow.is_drained = is_drained
        node.keep_soon()
        if is_drained:
            self._world.after(DRAIN_S, partial(self.drain, node, is_drained=False), node)

    def restart(self, node: Node) -> None:
        """Shut a node down gracefully, and start it again."""
        if node.is_alive and not node.is_stopping:
            node.is_stopping = True
            if self._world.guests:
                node.hosting.stop()
            node.flow.stop_running()
            node.workers.begin_to_stop()
            node.keep_soon()
            self._exit_when_idle(node)

    def crash(self, node: Node) -> None:
        """Kill a node. Unless its machine has failed too, its last will may close its session early."""
        world = self._world
        if node.is_alive:
            world.trace(f"{node.name} crashes")
            world.invariants.has_faults = True
            world.invariants.checks["remote run outlives its node"] += node.workers.is_remote and bool(
                node.workers.running
            )
            self._end(node, is_outwaited=self.outwaits_its_lease(node))
            world.after(EVICT_S, partial(self._evict, node))
            if not self.outwaits_its_lease(node) and world.chance.random() < 0.5:
                world.after(EVICT_S, partial(world.ledger.close, node.keys.session))

    def crash_all(self, _: Node) -> None:
        for node in self._world.living():
            self.crash(node)

    def crash_leader(self, node: Node) -> None:
        """Kill another node, and commit nothing until a new leader is elected."""
        world = self._world
        world.invariants.has_faults = True
        world.ledger.elect(world.now + world.chance.uniform(*ELECTION_S))
        if others := [each for each in world.living() if each is not node]:
            self.crash(world.chance.choice(others))

    def crash_broker(self, _: Node) -> None:
        world = self._world
        world.invariants.has_faults = True
        world.kafka.down_until_s = world.now + world.chance.uniform(*BROKER_DOWN_S)

    def outwaits_its_lease(self, node: Node) -> bool:
        """Return whether a crashed node's session is left to expire, as `LastWill` and `RemoteLeaseMarker` arrange."""
        return node.workers.is_remote

    def cut(self, node: Node, *, is_mute: bool = True, is_deaf: bool = True) -> None:
        """Cut a node off from the others. It keeps reading and committing its partitions after it was evicted."""
        world = self._world
        if not node.is_cut:
            node.is_mute, node.is_deaf, lasts_s = is_mute, is_deaf, self._leave(node)
            world.after(NOTICE_S, lambda: setattr(node, "has_noticed_cut", node.is_cut))
            world.after(lasts_s, lambda: vars(node).update(is_mute=False, is_deaf=False, has_noticed_cut=False))

    def mute(self, node: Node) -> None:
        """Cut only what a node sends."""
        self.cut(node, is_deaf=False)

    def deafen(self, node: Node) -> None:
        """Cut only what a node receives."""
        self.cut(node, is_mute=False)

    def pause(self, node: Node) -> None:
        """Suspend a node's process. Its workers go on."""
        node.paused_until_s = max(node.paused_until_s, self._world.now + self._leave(node))

    def _leave(self, node: Node) -> float:
        """Have an absent node evicted, and return how long it stays away."""
        self._world.invariants.has_faults = True
        self._world.after(EVICT_S, partial(self._evict, node))
        return self._world.chance.choice(self._world.scenario.absences_s)

    def _exit_when_idle(self, node: Node) -> None:
        if len(node.flow.tasks) or node.hosting.sites or node.keys.session in self._world.ledger.table.state.sessions:
            self._world.after(0.02, partial(self._exit_when_idle, node), node)
        else:
            self._end(node)
            self._world.ledger.close(node.keys.session)

    def _evict(self, node: Node) -> None:
        self._world.ledger.append(evict_command([node.keys.session]))

    def _end(self, node: Node, *, is_outwaited: bool = False) -> None:
        world, node.is_alive = self._world, False
        node.workers.close()
        node.hosting.close()
        world.invariants.checks.update(node.thread.counters)
        for offset in sorted(node.delayer.offered):
            world.kafka.offer_later(offset)
        start = partial(self.start, node.name, is_voter=node.is_voter, is_special=node.is_special)
        world.after(world.chance.choice(RESTART_S) + (LEASE_S + LEASE_MARGIN_S) * is_outwaited, start)
