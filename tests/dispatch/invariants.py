"""The invariants, checked against what the simulated workers and Kafka observe."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from quorate.cluster.values.log.log_events import Progress
from quorate.consensus import ClaimState, Outcome
from tests.dispatch.scenario import GARBAGE, LIMITED, ONCE, POISON, PURGED, TENANT_LIMIT

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

POISON_RUNS_MAX = 5


class Violation(Exception):
    """An invariant does not hold."""


class Invariants:
    """`checks` counts the cases that the run has met, so that tests can tell that it met them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.starts: Counter[int] = Counter()
        self.failures: Counter[int] = Counter()
        self.effects: Counter[int] = Counter()
        self.submitted: dict[int, float] = {}  # when the submits of ordered tasks began
        self.acknowledged: dict[int, float] = {}
        self.checks: Counter[str] = Counter()
        self.has_faults = not world.scenario.is_connected

    def started(self, node: Node, key: int, after: int) -> None:
        world, submit = self._world, self._world.submits[key]
        self.starts[key] += 1
        if not self.has_faults and self.starts[key] > self.failures[key] + 1:
            raise Violation(f"started twice: key {key} on {node.name}, without any fault")
        claim = world.ledger.machine.claims.get(key)
        has_failed = claim is not None and (
            after < claim.after or (after == claim.after and claim.state is ClaimState.ENDED)
        )
        if has_failed and world.scenario.is_connected:
            raise Violation(f"failed attempt ran again: key {key}, after {after}, {claim}")
        if submit.handler == PURGED:
            raise Violation(f"paused task started: key {key}")
        if submit.handler == POISON and self.starts[key] > POISON_RUNS_MAX:
            raise Violation(f"deaths not counted: key {key} has killed {POISON_RUNS_MAX} nodes")
        if self.starts[key] == 1 and world.now - submit.at_s > submit.prompt_s:
            raise Violation(f"started late: key {key} of {submit.handler} after {world.now - submit.at_s:.2f} s")
        if submit.handler == LIMITED:
            running = [world.submits[other] for each in world.living() for other in each.workers.running]
            if sum(one.handler == LIMITED and one.tenant == submit.tenant for one in running) > TENANT_LIMIT:
                raise Violation(f"tenant limit exceeded: key {key}")
        if submit.order:
            self._check_order(key, submit.order)

    def _check_order(self, key: int, order: int) -> None:
        world = self._world
        for other in (other for node in world.living() for other in node.workers.running):
            if other != key and world.submits[other].order == order:
                raise Violation(f"out of order: key {key} runs beside {other}")
        for other, at_s in self.acknowledged.items():
            if world.submits[other].order == order and at_s < self.submitted[key]:
                self.checks["predecessors"] += 1
                if not self.is_finished(other):
                    raise Violation(f"out of order: key {key} started before {other} had finished")

    def took_effect(self, key: int) -> None:
        self.effects[key] += 1
        if self._world.submits[key].handler == ONCE and self.effects[key] > 1:
            raise Violation(f"exactly-once effect repeated: key {key}")

    def reported(self, progress: Progress) -> None:
        """Check that each record that is reported as finished has a mark or a stored successor."""
        kafka, checkpoint = self._world.kafka, progress.checkpoint
        partition = kafka.partitions[progress.partition.number]
        for offset, (key, after) in list(partition.unfinished.items()):
            is_reported = offset < progress.offset or (
                checkpoint is not None
                and offset < checkpoint.position
                and not any(offset in queue.offsets for queue in checkpoint.queues)
            )
            if is_reported:
                has_successor = kafka.latest_after[key] > after or partition.last_offset[key, after] > offset
                if not (has_successor or self.is_finished(key)):
                    raise Violation(f"committed too early: key {key} at offset {offset} of {progress.partition}")
                del partition.unfinished[offset]

    def is_finished(self, key: int) -> bool:
        if self._world.submits[key].handler == GARBAGE:
            return key in self._world.kafka.dead
        return key in self._world.ledger.machine.executed

    def check_outcomes(self) -> None:
        for key, submit in self._world.submits.items():
            expected = {PURGED: Outcome.CANCELLED, POISON: Outcome.DEAD, GARBAGE: None}.get(
                submit.handler, Outcome.DONE
            )
            expected = None if submit.last_step == "append" else expected
            outcome = self._world.ledger.machine.executed.outcome(key)
            if outcome != expected or (outcome is Outcome.DONE and not self.effects[key]):
                raise Violation(
                    f"wrong outcome: key {key} of {submit.handler} is {outcome}, {self.effects[key]} effects"
                )
