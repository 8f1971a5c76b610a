"""Fault injection for the task lifecycle simulation, and models of what reacts to faults.

Those are partition assignment, the leader's closing of expired sessions, and an operator who resolves doubt.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Decision, operations
from quorate.consensus.operations import Operation
from tests.claims.node import LEASE_S, MARGIN_S, SimNode
from tests.claims.plan import FAULT_KINDS, FAULTS_S, FaultKind

if TYPE_CHECKING:
    from tests.claims.world import World


class Faults:
    def __init__(self, world: World) -> None:
        self.world, self.plan, self.rng = world, world.plan, world.rng
        self._assignments = 0

    def begin(self) -> None:
        for number in range(len(self.world.kafka.partitions)):
            self.assign(number)
        self.leader()
        self.operator()
        self.world.schedule(self.fault, self.rng.expovariate(1 / self.plan.fault_every_s))
        self.world.schedule(self.world.end_faults, FAULTS_S)

    def fault(self) -> None:
        if self.world.faults_ended:
            return
        self.world.schedule(self.fault, self.world.now + self.rng.expovariate(1 / self.plan.fault_every_s))
        alive = [node for node in self.world.nodes if node.is_alive]
        if alive and self.rng.random() < 0.05:
            for node in alive:
                self.kill(node)
        elif alive:
            self.inject_random(self.rng.choice(alive))

    def inject_random(self, node: SimNode) -> None:
        lasts_s = self.rng.choice(self.plan.lasts_s) * self.rng.random()
        self.inject(node, self.rng.choices(FAULT_KINDS, self.plan.fault_weights)[0], lasts_s)

    def inject(self, node: SimNode, fault_kind: FaultKind, lasts_s: float) -> None:
        now = self.world.now
        self.world.trace(f"{node}: {fault_kind.value}, {lasts_s:.1f} s")
        match fault_kind:
            case FaultKind.KILL:
                self.kill(node)
            case FaultKind.PAUSE:
                node.paused_until = now + lasts_s
                self._expel_after(node, lasts_s)
            case FaultKind.CUT:
                node.cut_until = now + lasts_s
                self._expel_after(node, lasts_s)
            case FaultKind.MOVE:
                owned = [number for number, each in enumerate(self.world.kafka.partitions) if each.owner is node]
                if owned:
                    self.move(self.rng.choice(owned))
            case FaultKind.STOP:
                node.stop_node()

    # -- partition assignment

    def assign(self, number: int) -> None:
        """Assign a partition to a random live member."""
        members = [each for each in self.world.nodes if each.is_alive and not (each.is_expelled or each.is_stopping)]
        if not members:
            self.world.schedule(lambda: self.assign(number), self.world.now + 1.0)
            return
        self._assignments += 1
        node = self.world.kafka.partitions[number].owner = self.rng.choice(members)
        origin = RecordOrigin(QueueId("h"), "t", number, self._assignments)

        def notify() -> None:
            if self.world.kafka.partitions[number].owner is node and not node.is_stopping:
                node.reader.assigned(number, origin)

        self.world.schedule(notify, node=node)

    def move(self, number: int) -> None:
        """Move a partition gracefully. Its owner may or may not commit its completed offsets first."""
        node = self.world.kafka.partitions[number].owner
        if node is None:
            return

        def revoke() -> None:
            if self.world.kafka.partitions[number].owner is node:
                if self.rng.random() < 0.7 and node.cut_until <= self.world.now:
                    node.reader.commit()
                node.reader.revoked(number)
                self.assign(number)

        self.world.schedule(revoke, node=node)

    def _expel_after(self, node: SimNode, lasts_s: float) -> None:
        patience_s = self.rng.uniform(4, 10)
        if lasts_s > patience_s:
            self.world.schedule(lambda: self.expel(node), self.world.now + patience_s)

    def expel(self, node: SimNode) -> None:
        """Reassign the partitions of an unresponsive node. The node finds out when it comes back."""
        if node.is_expelled or not node.is_alive:
            return
        self.world.trace(f"{node} is expelled from the group")
        node.is_expelled = True
        for number, partition in enumerate(self.world.kafka.partitions):
            if partition.owner is node:
                partition.owner = None
                self.assign(number)
        back = max(self.world.now, node.paused_until, node.cut_until) + self.rng.random()
        self.world.schedule(lambda: self.join_again(node), back, node=node)

    def join_again(self, node: SimNode) -> None:
        for number in list(node.reader.assignments):
            node.reader.revoked(number)
        node.is_expelled = False

    def kill(self, node: SimNode) -> None:
        if not node.is_alive:
            return
        self.world.trace(f"{node} is killed")
        node.die()
        self.world.schedule(
            lambda: self.restart(node), self.world.now + self.rng.choice((1.0, 5.0, 20.0)) * self.rng.random()
        )
        for number, partition in enumerate(self.world.kafka.partitions):
            if partition.owner is node:
                partition.owner = None
                at = self.world.now + self.rng.uniform(0.5, 8)
                self.world.schedule(lambda number=number: self.assign(number), at)  # type: ignore[misc]

    def restart(self, node: SimNode) -> None:
        fresh = SimNode(self.world, node.name)
        self.world.nodes[self.world.nodes.index(node)] = fresh
        fresh.begin()
        if self.rng.random() < 0.5:
            number = self.rng.randrange(len(self.world.kafka.partitions))
            self.world.schedule(lambda: self.move(number), self.world.now + 1.0)

    # -- the leader of the ledger, and the operator

    def leader(self) -> None:
        self.world.schedule(self.leader, self.world.now + 0.5)
        for session, at in list(self.world.renewed.items()):
            if self.world.now - at > LEASE_S + MARGIN_S:
                del self.world.renewed[session]
                if self.world.ledger.machine.sessions.open(session):
                    self.world.trace(f"session {session} is closed")
                    self.world.ledger.close(session)

    def operator(self) -> None:
        """Resolve tasks in doubt according to their real effects. Their checks keep answering unknown."""
        self.world.schedule(self.operator, self.world.now + self.rng.uniform(20, 120))
        for key in self.world.ledger.machine.claims.in_doubt():
            if self.rng.random() < 0.5:
                decision = Decision.EXECUTED if self.world.witness.effects[key] else Decision.RETRY
                self.world.trace(f"the operator says of key {key}: {decision.name}")
                resolving: Operation[list[int]] = operations.resolve([key], decision)
                if self.world.ledger.decide(resolving) and decision is Decision.EXECUTED:
                    self.world.ledger.fresh_marks[key] += 1
