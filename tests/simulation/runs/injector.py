"""Applies the faults of a plan to the simulated cluster, and reverts each when it ends.

A fault that makes no sense when it is due, such as crashing a node that is down, is skipped. Any fault can therefore be
removed from a plan. Permanent disk damage is limited to a minority of the nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, assert_never

from quorate.consensus import operations
from tests.simulation.machines.node import SimNode, State
from tests.simulation.runs.faults import LEADER, Fault, Kind

if TYPE_CHECKING:
    from tests.simulation.runs.cluster import Cluster

JUMP_S = 7200.0
CHANGE_S = 2.0
FOUNDED_S = 1.5  # a single node has elected itself by then
LEADER_MISSED_S = 2.5  # longer than an election


class Injector:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._running: dict[int, Callable[[], None]] = {}  # fault number -> function that ends it
        self._started = self._foreigners = 0
        self._over = False
        self.restart_after_s: dict[str, float] = {}  # of nodes that will crash inside an operation
        low, high = cluster.plan.usual_delay_s
        self._usual_delay_s = (low, high)

    def schedule(self, fault: Fault) -> None:
        self._cluster.timeline.at(fault.at_s, lambda: self._begin(fault))

    def misconfigure_founding(self) -> None:
        """If the plan says so, give one founder too few or too many peers, and later restart it with the right ones."""
        cluster = self._cluster
        if not cluster.plan.misconfigured_s:
            return
        rng = Random(f"{cluster.plan.seed}/founding")
        name, left_out = rng.sample(cluster.founders, 2)
        node = cluster.nodes[name]
        if rng.random() < 0.5:
            node.peers = tuple(peer for peer in cluster.founders if peer != left_out)
        elif (stray := cluster.add_spare()) is not None:
            stray.joining = False
            node.peers = (*cluster.founders, stray.name)

        def correct() -> None:
            node.peers = cluster.founders
            node.crash(power=False)
            node.start()

        cluster.timeline.at(cluster.plan.misconfigured_s, correct)

    def clear_faults(self, sender: str, receiver: str) -> None:
        path = self._cluster.network.path(sender, receiver)
        path.clear_faults()
        path.delay_s = self._usual_delay_s

    def end_all(self) -> None:
        """End all faults, including those without a duration."""
        self._over = True
        for number in list(self._running):
            self._running.pop(number)()
        cluster = self._cluster
        cluster.network.clear_faults()
        for node in cluster.nodes.values():
            node.resume()
            node.clock.slowness = 1.0
            node.disk.limit_bytes = node.disk.opens_left = None
            node.disk.slow_sync_s = 0.0
            node.disk.failures_due = 0
            node.disk.operations_until_crash = None

    def _begin(self, fault: Fault) -> None:
        if self._over:
            return
        node = self._target(fault)
        if node is None:
            return
        self._cluster.note(f"fault {fault} hits {node.name}")
        end = self._apply(fault, node)
        if end is not None:
            self._started += 1
            number = self._started
            self._running[number] = end
            self._cluster.timeline.after(fault.lasts_s, lambda: self._end(number, fault))

    def _end(self, number: int, fault: Fault) -> None:
        end = self._running.pop(number, None)
        if end is not None:
            self._cluster.note(f"fault ends: {fault.kind.value} of {fault.at_s:.3f} s")
            end()

    def _target(self, fault: Fault) -> SimNode | None:
        if fault.node == LEADER:
            return self._cluster.leader()
        names = sorted(self._cluster.nodes)
        return self._cluster.nodes[names[fault.node % len(names)]]

    def _other(self, fault: Fault, node: SimNode) -> str:
        names = [name for name in sorted(self._cluster.nodes) if name != node.name]
        return names[fault.other % len(names)]

    def _apply(self, fault: Fault, node: SimNode) -> Callable[[], None] | None:
        """Start a fault. Return the function that ends it, if it needs one."""
        cluster, network = self._cluster, self._cluster.network
        names = sorted(cluster.nodes)
        others = [name for name in names if name != node.name]
        match fault.kind:
            case Kind.LOSS:
                return self._disturb(fault, node, loss=0.02 + 0.4 * fault.amount**2)
            case Kind.DUPLICATE:
                return self._disturb(fault, node, duplicate=0.05 + 0.5 * fault.amount)
            case Kind.REORDER:
                return self._disturb(fault, node, reorder=True, delay_s=(0.001, 0.02 + 0.38 * fault.amount))
            case Kind.DELAY:
                return self._disturb(fault, node, delay_s=(0.001 + 0.2 * fault.amount, 0.05 + 0.35 * fault.amount))
            case Kind.NARROW:
                return self._disturb(fault, node, bytes_per_s=2e4 + 1e6 * fault.amount**2)
            case Kind.CUT:
                other = self._other(fault, node)
                return self._cut([(node.name, other), (other, node.name)], holds=fault.choice)
            case Kind.ONE_WAY_CUT:
                return self._cut([(node.name, self._other(fault, node))], holds=fault.choice)
            case Kind.ISOLATE:
                directions = [(node.name, name) for name in others] + [(name, node.name) for name in others]
                return self._cut(directions, holds=fault.choice)
            case Kind.DEAF:
                return self._cut([(name, node.name) for name in others], holds=fault.choice)
            case Kind.SPLIT:
                half = set(names[: 1 + fault.other % (len(names) - 1)])
                return self._cut(
                    [(a, b) for a in names for b in names if (a in half) != (b in half)], holds=fault.choice
                )
            case Kind.CHAIN:
                return self._cut(
                    [
                        (a, b)
                        for position, a in enumerate(names)
                        for other_position, b in enumerate(names)
                        if abs(position - other_position) > 1
                    ],
                    holds=fault.choice,
                )
            case Kind.RESET:
                for name in others if fault.choice else [self._other(fault, node)]:
                    network.close_link(node.name, name)
                return None
            case Kind.POWER_CUT | Kind.KILL:
                return self._crash([node], power=fault.kind is Kind.POWER_CUT)
            case Kind.KILL_ALL:
                return self._crash(cluster.live(), power=fault.choice)
            case Kind.CRASH_INSIDE:
                node.disk.operations_until_crash = 1 + int(fault.amount * 60)
                node.disk.crash_cuts_power = fault.choice
                self.restart_after_s[node.name] = fault.lasts_s
                return None
            case Kind.PAUSE:
                node.pause()
                return node.resume
            case Kind.SLOW_CPU:
                node.clock.slowness = 3.0 + 97.0 * fault.amount
                return lambda: setattr(node.clock, "slowness", 1.0)
            case Kind.CLOCK_JUMP:
                node.clock.wall_offset_s += (2 * fault.amount - 1) * JUMP_S
                return None
            case Kind.SLOW_SYNC:
                node.disk.slow_sync_s = 0.02 + 0.6 * fault.amount**2
                return lambda: setattr(node.disk, "slow_sync_s", 0.0)
            case Kind.DISK_FULL:
                node.failed_io = True
                node.disk.limit_bytes = node.disk.used_bytes() + int(8192 * fault.amount)
                return lambda: setattr(node.disk, "limit_bytes", None)
            case Kind.NO_DESCRIPTORS:
                if not node.reachable():
                    return None
                node.disk.opens_left = int(8 * fault.amount)
                if fault.choice:
                    node.replica.snapshots.want()
                return lambda: setattr(node.disk, "opens_left", None)
            case Kind.IO_ERROR:
                node.failed_io = True
                node.disk.failures_due, node.disk.failing_writes = 1, fault.choice
                return lambda: setattr(node.disk, "failures_due", 0)
            case Kind.BIT_ROT:
                return self._rot(fault, node)
            case Kind.WIPE:
                if not cluster.may_lose_entries(node):
                    return None
                leader = cluster.leader()
                node.wipe()
                if fault.choice and leader is not None and leader.up:  # the others must do without both for a while
                    leader.crash(power=True)
                    cluster.timeline.after(fault.lasts_s + LEADER_MISSED_S, leader.start)
                return node.start
            case Kind.SNAPSHOT:
                if node.reachable():
                    node.replica.snapshots.want()
                return None
            case Kind.ADD_NODE:
                self._add()
                return None
            case Kind.REMOVE_NODE:
                if fault.choice and not self._disks_get_lost():
                    return self._remove_two_at_isolated_leader()
                self._remove(node)
                return None
            case Kind.STRAY_NODE:
                return self._stray(fault)
            case Kind.WRONG_PEERS:
                return self._restart_with_wrong_peers(fault, node)
            case Kind.FOREIGN_NODE:
                self._invite_foreigner()
                return None
            case _:
                assert_never(fault.kind)

    def _disturb(self, fault: Fault, node: SimNode, **changes: object) -> Callable[[], None]:
        """Change the parameters of the node's paths, or of all paths if `fault.choice` is set."""
        names = sorted(self._cluster.nodes)
        directions = [(a, b) for a in names for b in names if a != b and (fault.choice or node.name in (a, b))]
        for sender, receiver in directions:
            path = self._cluster.network.path(sender, receiver)
            for name, value in changes.items():
                setattr(path, name, value)

        def end() -> None:
            for sender, receiver in directions:
                self.clear_faults(sender, receiver)

        return end

    def _cut(self, directions: list[tuple[str, str]], *, holds: bool) -> Callable[[], None]:
        network = self._cluster.network
        for sender, receiver in directions:
            network.cut(sender, receiver, holds=holds)

        def end() -> None:
            for sender, receiver in directions:
                network.reconnect(sender, receiver)

        return end

    def _crash(self, nodes: list[SimNode], *, power: bool) -> Callable[[], None]:
        for node in nodes:
            node.crash(power=power)

        def end() -> None:
            for node in nodes:
                node.start()

        return end

    def _rot(self, fault: Fault, node: SimNode) -> Callable[[], None] | None:
        """Kill the node and flip one bit of one file. This happens at most once per node, and only to a minority."""
        cluster = self._cluster
        if not node.up or node.rotted or not cluster.may_lose_entries(node):
            return None
        node.rotted = True
        synced_bytes = node.storage.journal._synced_bytes
        node.crash(power=False)
        names = [name for name in node.disk.names() if node.disk.size_bytes(name)]
        name = names[fault.other % len(names)]
        size = node.disk.size_bytes(name)
        if cluster.plan.interval and name == max(
            (known for known in names if known.startswith("journal-")), default=""
        ):
            size = min(size, synced_bytes)  # unsynced data is still in memory, so it cannot rot
        offset = int(fault.amount * size)
        node.disk.flip_bit(name, offset, fault.other % 8)
        snapshots = [known for known in names if known.startswith("snapshot-0")]
        spare = name in snapshots and len(snapshots) > 1 and name != node.received
        node.rot_is_harmless = spare or name.startswith("vote.")
        cluster.note(f"a bit of byte {offset} of {node.name}/{name} turns")
        return node.start

    def _add(self) -> None:
        cluster = self._cluster
        before = cluster.group()
        if len(before) >= 5:
            return
        node = cluster.add_spare()
        if node is not None:
            node.start()
            for other in sorted(cluster.nodes):
                for direction in ((node.name, other), (other, node.name)):
                    self.clear_faults(*direction)
            cluster.workload.change_group(lambda group: tuple(sorted({*group, node.name})))

    def _wrong_peers(self, fault: Fault, name: str) -> tuple[str, ...]:
        """Return a quorum of the group and any other nodes. Empty nodes that list only each other may found a group."""
        cluster, rng = self._cluster, Random(fault.amount)
        group = cluster.group()
        extra = [other for other in (*cluster.nodes, "nowhere:7000") if rng.random() < 0.3]
        return tuple(sorted({*rng.sample(group, len(group) // 2 + 1), *extra} - {name}))

    def _stray(self, fault: Fault) -> Callable[[], None] | None:
        cluster = self._cluster
        node = cluster.add_spare()
        if node is None:
            return None
        node.joining = False
        if fault.other % 2:
            node.peers = self._wrong_peers(fault, node.name)
        node.start()

        def add() -> None:
            cluster.workload.change_group(lambda group: tuple(sorted({*group, node.name})) if len(group) < 5 else group)

        return add if fault.choice else None

    def _restart_with_wrong_peers(self, fault: Fault, node: SimNode) -> Callable[[], None] | None:
        cluster = self._cluster
        if not node.up or not cluster.checkers.effects:  # before the founding, wrong peers would prevent it
            return None
        node.peers, node.joining = self._wrong_peers(fault, node.name), fault.other == 0
        if fault.choice and self._disks_get_lost() and cluster.may_lose_entries(node):
            node.wipe()
        return self._crash([node], power=False)

    def _invite_foreigner(self) -> None:
        """Start a node that founds a group of its own, and ask the leader to add it once both groups have an identity."""
        cluster = self._cluster
        if not all(hasattr(node, "storage") and node.storage.founding for node in cluster.nodes.values()):
            return
        self._foreigners += 1
        foreigner = SimNode(cluster, f"foreign{self._foreigners}:7000", (), joining=False)
        foreigner.start()

        def add() -> None:
            if foreigner.storage.founding is not None:
                cluster.workload.change_group(lambda group: tuple(sorted({*group, foreigner.name})), tries=2)

        cluster.timeline.after(FOUNDED_S, add)
        cluster.timeline.after(FOUNDED_S + 3 * CHANGE_S, foreigner.retire)

    def _remove(self, node: SimNode) -> None:
        """Remove a node. In a run that loses disks, remove only a damaged one, so that a healthy quorum remains."""
        cluster = self._cluster
        group = cluster.group()
        name = node.name
        if self._disks_get_lost():
            damaged = [known for known in group if cluster.nodes[known].state is State.DAMAGED]
            name = damaged[0] if damaged else ""
        if name in group and len(group) > 2:
            cluster.workload.change_group(
                lambda group: tuple(other for other in group if other != name) if len(group) > 2 else group
            )

    def _remove_two_at_isolated_leader(self) -> Callable[[], None] | None:
        """Isolate the leader and send it two removals in quick succession."""
        cluster = self._cluster
        leader = cluster.leader()
        group = cluster.group()
        if leader is None or leader.paused or leader.name not in group or len(group) < 3:
            return None
        others = [name for name in group if name != leader.name]
        directions = [(leader.name, name) for name in others] + [(name, leader.name) for name in others]
        end = self._cut(directions, holds=False)
        for number in (0, 1):
            before = tuple(name for name in group if name not in others[:number])
            after = tuple(name for name in group if name not in others[: number + 1])
            cluster.timeline.after(0.03 * number, lambda pair=(before, after): self._ask_for(leader, *pair))
        return end

    def _ask_for(self, leader: SimNode, before: tuple[str, ...], after: tuple[str, ...]) -> None:
        if leader.reachable():
            change = operations.change_group(before, after)
            self._cluster.workload.call(leader, "change group", change, CHANGE_S)

    def _disks_get_lost(self) -> bool:
        """Return whether this run may lose disks, in which case removing a healthy node could cost the quorum."""
        plan = self._cluster.plan
        return plan.interval or bool({Kind.BIT_ROT, Kind.WIPE} & set(plan.kinds))
