"""The event loop of the task lifecycle simulation: three nodes, a model of Kafka and a ledger in virtual time.

Sending, delivering and answering an instruction are separate actions, so a fault can fall between them. Actions that
are due run in random order, and all randomness comes from the plan's seed. After the faults stop, every task must
finish.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from heapq import heappop, heappush

from quorate.executor.checks import Answer
from tests.claims.cancelling import Cancelling
from tests.claims.checkers import Violation, Witness
from tests.claims.faults import Faults
from tests.claims.kafka import Kafka, Stored
from tests.claims.ledger import Ledger
from tests.claims.node import SimNode
from tests.claims.plan import FAULTS_S, Plan

CALM_S = 4000.0  # enough for a task to be in doubt and for an operator to resolve it
CALM_SLOW_S = 0.5
ACTIONS_MAX = 60_000
NODES = "abc"
SINGLE_FAULT_S = 25.0  # duration of a plan's single fault; longer than a lease


class World:
    def __init__(self, plan: Plan, *, trace: Callable[[str], None] | None = None, is_mutant: bool = False) -> None:
        """`is_mutant` turns off the core's own assertions, so that the checkers must find the defect."""
        self.plan, self._trace, self.is_mutant = plan, trace, is_mutant
        self.rng = random.Random(plan.seed)
        self.now = 0.0
        self.actions = self.steps = 0
        self.faults_ended = False
        self.completes_for_others = False  # set by a mutant
        self._due: list[tuple[float, int, Callable[[], None], SimNode | None, bool]] = []
        self._ready: list[tuple[Callable[[], None], SimNode | None, bool]] = []
        self._number = 0
        self.terms = plan.terms
        self.blind, self.unsure, self.slow_s = set(plan.blind), plan.unsure, plan.slow_s
        self.witness = Witness({key: terms.guarantee for key, terms in plan.terms.items()})
        self.ledger = Ledger(len(plan.terms))
        self.renewed: dict[int, float] = {}  # session -> when the leader last saw it renewed
        self.kafka = Kafka(plan.partitions)
        self.nodes = [SimNode(self, name) for name in NODES]
        self.faults = Faults(self)
        self.cancelling = Cancelling(self)

    def schedule(self, do: Callable[[], None], at: float | None = None, *, node: SimNode | None = None) -> None:
        """Schedule an action. With `node`, it is dropped if that node dies and postponed while it is paused.

        Without `at`, it runs after a short random delay and counts as a step, before which a fault may be injected.
        """
        self._number += 1
        due = self.now + self.rng.random() * self.slow_s if at is None else at
        heappush(self._due, (due, self._number, do, node, at is None))

    def send(self, node: SimNode, arrived: Callable[[], None]) -> None:
        """Send a message. It waits while the node is cut off, and may still arrive after the node has died."""
        delay_s = self.rng.choice((0.01, 0.01, 1.0, 20.0 * self.slow_s)) * self.rng.random()
        survives = self.rng.random() < 0.5

        def deliver() -> None:
            if node.cut_until > self.now and node.is_alive:
                self.schedule(deliver, node.cut_until)
            elif node.is_alive or survives:
                arrived()

        self.schedule(deliver, self.now + delay_s)

    def run(self) -> None:
        """Run until every task has finished. Raises `Violation`."""
        self._begin()
        while not self._is_over():
            if not self._step():
                raise Violation("nothing is left to do")
            if self.actions > ACTIONS_MAX or self.now > FAULTS_S + CALM_S:
                raise Violation(self._why_not_over())
        self._check_end()

    def trace(self, text: str) -> None:
        if self._trace is not None:
            self._trace(f"{self.now:9.3f} {text}")

    def put(self, stored: Stored) -> None:
        self.rng.choice(self.kafka.partitions).records.append(stored)

    def put_later(self, stored: Stored, after_s: float) -> None:
        """Store a record through a delay tier, which may deliver it twice."""
        self.trace(f"stored for later: {stored}")
        self.kafka.waiting += 1

        def moved() -> None:
            self.put(stored)
            if self.rng.random() < 0.05 and not self.faults_ended:
                self.schedule(moved, self.now + self.rng.uniform(0, 5))
            else:
                self.kafka.waiting -= 1

        self.schedule(moved, self.now + after_s)

    def check_answer(self, key: int) -> Answer:
        if key in self.blind or self.rng.random() < self.unsure:
            return Answer.UNKNOWN
        return Answer.DONE if self.witness.effects[key] else Answer.NOT_DONE

    def end_faults(self) -> None:
        self.trace("no faults any more")
        self.faults_ended = True
        self.unsure = 0.0
        self.slow_s = min(self.slow_s, CALM_SLOW_S)

    def _begin(self) -> None:
        for key in self.terms:
            at = self.rng.choice((0.0, self.plan.submits_s)) * self.rng.random()
            for _ in range(2 if self.rng.random() < 0.15 else 1):
                self._submit(key, at)
        for node in self.nodes:
            node.begin()
        self.faults.begin()
        self.cancelling.begin()

    def _submit(self, key: int, at: float) -> None:
        self.kafka.waiting += 1

        def acknowledged() -> None:
            self.kafka.waiting -= 1
            self.put(Stored(key=key))

        self.schedule(acknowledged, at)

    def _step(self) -> bool:
        self.now += self.rng.random() * 0.001
        while self._due and self._due[0][0] <= self.now:
            _, _, do, node, is_step = heappop(self._due)
            self._ready.append((do, node, is_step))
        if not self._ready:
            if not self._due:
                return False
            self.now = self._due[0][0]
            return True
        index = self.rng.randrange(len(self._ready))
        self._ready[index], self._ready[-1] = self._ready[-1], self._ready[index]
        do, node, is_step = self._ready.pop()
        self.actions += 1
        if node is not None and is_step and node.is_alive and node.paused_until <= self.now:
            self._maybe_inject(node)
        if node is None:
            do()
        elif node.is_alive and node.paused_until > self.now:
            self.schedule(do, node.paused_until, node=node)
        elif node.is_alive:
            do()
        return True

    def _maybe_inject(self, node: SimNode) -> None:
        """Inject a fault just before a step of this node, if the plan calls for one."""
        self.steps += 1
        match self.plan.at_step:
            case (step, fault_kind) if step == self.steps:
                self.faults.inject(node, fault_kind, SINGLE_FAULT_S)
            case None if not self.faults_ended and self.rng.random() < self.plan.sudden:
                self.faults.inject_random(node)

    def _is_over(self) -> bool:
        return (
            (self.faults_ended or self.plan.at_step is not None)
            and self.kafka.is_empty()
            and all(key in self.ledger.machine.executed for key in self.terms)
            and not any(len(node.core) for node in self.nodes if node.is_alive)
        )

    def _why_not_over(self) -> str:
        machine = self.ledger.machine
        open_keys = [key for key in self.terms if key not in machine.executed]
        lags = [each.lag for each in self.kafka.partitions]
        in_hand = {
            str(node): {key: node.core.state(key) for key in self.terms if key in node.core} for node in self.nodes
        }
        return (
            f"no end after {self.now:.0f} s and {self.actions} acts: keys {open_keys} not executed, lag {lags}, "
            f"{self.kafka.waiting} wait, claims {list(machine.claims.all())}, in hand {in_hand}"
        )

    def _check_end(self) -> None:
        machine = self.ledger.machine
        for key in self.terms:
            self.witness.check_end(key, machine.executed.outcome(key))
            if self.plan.poison and key not in self.plan.poison:
                self.witness.check_innocent(key, machine.executed.outcome(key))
            self.cancelling.check_end(key, machine.executed.outcome(key))
        if len(machine.claims):
            raise Violation(f"claims are left: {list(machine.claims.all())}")
