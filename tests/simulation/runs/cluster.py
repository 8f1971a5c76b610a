"""A simulated cluster in one thread: timeline, network, nodes, clients, faults and checkers, built from a `Plan`.

`Cluster.run` runs the plan and then heals the cluster: it ends all faults, restarts the nodes and sends each member a
probe. Within ten election timeouts, plus time for a snapshot transfer, every member must answer, every call must have
ended, and the replicas must agree.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, Any

from quorate.consensus.config import LedgerConfig
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.raft_node import RaftNode
from quorate.consensus.replica.replica import Replica
from quorate.consensus.storage.journal import SyncMode
from tests.simulation.checkers.combined import Checkers, Violation
from tests.simulation.machines.clock import NodeClock, Timeline
from tests.simulation.machines.network import Network
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.faults import RUN_S, Plan
from tests.simulation.runs.injector import Injector
from tests.simulation.runs.workload import Workload

if TYPE_CHECKING:
    pass

ELECTION_MAX_S = 0.9
HEAL_S = 10 * ELECTION_MAX_S
TRANSFER_S = 3.0  # more for a node that needs a snapshot first
SPARE_NODES = 2


class Cluster:
    def __init__(self, plan: Plan, *, trace: bool = False) -> None:
        self.plan = plan
        self.timeline = Timeline()
        self.outside = NodeClock(timeline=self.timeline, boot_s=0.0)
        self.current = self.outside
        self.trace: list[str] = []
        self._traces = trace
        self.digest = 0
        self.steps = 0
        self.is_forked = False  # old copies are running, so the nodes need not agree
        self.sync = SyncMode.INTERVAL if plan.interval else SyncMode.ALWAYS
        self.config = LedgerConfig(
            election_max_s=ELECTION_MAX_S,
            lease_s=3.0,
            lease_margin_s=0.5,
            snapshot_every_s=20.0,
            snapshot_entries=plan.snapshot_entries,
            kept_entries=max(5, plan.snapshot_entries // 4),
            snapshot_chunk_bytes=plan.chunk_bytes,
        )
        self.network = Network(self.timeline, Random(f"{plan.seed}/network"))
        self.founders = tuple(f"n{number}:7000" for number in range(plan.nodes))
        self.nodes: dict[str, SimNode] = {
            name: SimNode(self, name, self.founders, joining=False) for name in self.founders
        }
        self.spares = [f"n{plan.nodes + number}:7000" for number in range(SPARE_NODES)]
        self.checkers = Checkers(self)
        self.network.watch = self.checkers.sent
        self.injector = Injector(self)
        self.workload = Workload(self)

    def run(self, *, run_s: float = RUN_S) -> None:
        """Run the plan and heal the cluster. Raises `Violation`."""
        self.injector.misconfigure_founding()
        for node in self.nodes.values():
            node.start()
        for fault in self.plan.faults:
            self.injector.schedule(fault)
        self.workload.start()
        self.timeline.run_until(run_s)
        self.heal()

    def heal(self) -> None:
        self.note("all faults end")
        self.injector.end_all()
        self.workload.stop()
        for node in list(self.nodes.values()):
            node.start()
        # A narrow link has fixed the times of the messages in its queue, so that fault lasts until they have left.
        drained_s = max([self.timeline.now_s, *(path.free_at_s for path in self.network.paths.values())])
        deadline_s = drained_s + HEAL_S + TRANSFER_S
        probes = [self.workload.probe(node) for node in self.live() if node.name in self.group()]
        while self.timeline.now_s < deadline_s and not self.checkers.is_healed(probes):
            self.timeline.run_until(min(deadline_s, self.timeline.now_s + 0.5))
        self.checkers.healed(probes)

    # -- used by the other parts of the simulation

    def live(self) -> list[SimNode]:
        return [node for node in self.nodes.values() if node.up]

    def leader(self) -> SimNode | None:
        """Return the leader with the highest term, if there is any leader."""
        leaders = [node for node in self.live() if node.replica.raft.library.is_leader()]
        return max(leaders, key=lambda node: node.replica.raft.library.term, default=None)

    def group(self) -> tuple[str, ...]:
        """Return the members according to the live node with the highest commit index."""
        known = _with_entries(self.live()) or _with_entries(self.nodes.values())
        return max(known, key=lambda raft: raft.library.commit_index).library.members if known else self.founders

    def may_lose_entries(self, node: SimNode) -> bool:
        """Return whether a quorum of every known group would keep its data if `node` lost acknowledged entries."""
        known = {raft.library.members for raft in _with_entries(self.nodes.values())}
        concerned = [group for group in known if node.name in group]
        for group in concerned:
            lacking = [name for name in group if self.nodes[name].may_have_lost_entries or self.nodes[name].rotted]
            if len({*lacking, node.name}) > (len(group) - 1) // 2:
                return False
        return bool(concerned)

    def add_spare(self) -> SimNode | None:
        """Create a node that is set to join the group, if one is left."""
        if not self.spares:
            return None
        name = self.spares.pop(0)
        node = self.nodes[name] = SimNode(self, name, self.group(), joining=True)
        return node

    def build_replica(self, node: SimNode, *, clock: Callable[[], float], rng: Random, **parts: Any) -> Replica:
        environment = Environment(
            node=node.name, contacts=node.peers, links=node.links, config=self.config, clock=clock, rng=rng
        )
        return Replica(environment, node.storage, sync=self.sync, **parts)

    def monotonic(self) -> float:
        """Return the time of the node that is running. pysyncobj has only one clock per process."""
        return self.current.monotonic()

    def restart_after_s(self, node: SimNode) -> float:
        return self.injector.restart_after_s.pop(node.name, 0.5)

    def stepped(self, node: SimNode) -> None:
        self.steps += 1
        self.digest = zlib.crc32(
            struct.pack("<dI", self.timeline.now_s, self.network.digest) + node.name.encode(), self.digest
        )
        if node.up and node.is_checked:
            self.checkers.stepped(node)

    def note(self, text: str) -> None:
        if self._traces:
            self.trace.append(f"{self.timeline.now_s:9.4f} {text}")
            print(self.trace[-1])


def _with_entries(nodes: Iterable[SimNode]) -> list[RaftNode]:
    """Return the last Raft state of the nodes that know the members, instead of presuming them."""
    return [node.replica.raft for node in nodes if hasattr(node, "replica") and not node.replica.raft.log.is_empty()]


__all__ = ["Cluster", "Violation"]
