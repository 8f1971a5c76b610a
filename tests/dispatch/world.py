"""A cluster in virtual time, as a function of its scenario. A run ends when every task has finished and nothing is left."""

from __future__ import annotations

import logging
import random
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from itertools import count
from unittest.mock import patch

from quorate.cluster.engine.dispatch import index, partition, sweep
from quorate.cluster.engine.tables import order_upkeep, task_order
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.values.formats.envelope import ORDER, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.changes import Changes
from tests.dispatch.invariants import Invariants, Violation
from tests.dispatch.kafka import TOPIC, Kafka
from tests.dispatch.ledger import Ledger
from tests.dispatch.mutants import MUTANTS
from tests.dispatch.node import Node
from tests.dispatch.scenario import (
    BLOCKED,
    GARBAGE,
    LIMITED,
    PLAIN,
    PURGED,
    TENANT_LIMIT,
    Change,
    Scenario,
    Submit,
    draw,
)

START_MS = 1_800_000_000_000
LOSS_UNTIL_S = 6.0
END_S = 90.0
LOOK_S = 0.25
# Thresholds are lowered, so that a few tasks and seconds reach them.
THRESHOLDS = (
    (sweep, "COPY_AFTER", ((500, 0.4),)),
    (partition, "SAMPLE_BYTES_MIN", 200),
    (partition, "CHECKPOINT_EVERY_S", 0.2),
    (index, "SUSPECTS_MAX", 30),
    (index, "READ_AHEAD", (2, 16)),
    (index, "PROTECTED_S", 0.3),
    (order_upkeep, "SKIP_AFTER_S", 1.0),
)


class _Crash(BaseException):
    """Ends the turn in which a node crashes."""


class World:
    def __init__(self, scenario: Scenario, *, is_traced: bool = False) -> None:
        self.scenario, self.is_traced, self.chance = scenario, is_traced, random.Random(scenario.seed)
        self.now, self.steps = 0.0, 0
        self._events: list[tuple[float, int, Callable[[], object], Node | None]] = []
        self._order = count()
        self.submits = dict(enumerate(scenario.submits, 1))
        self.rules = OperatorRules(paused={BLOCKED, PURGED}, tenants={LIMITED: TENANT_LIMIT})
        self.nodes: dict[str, Node] = {}
        self.invariants, self.changes = Invariants(self), Changes(self)
        self.kafka, self.ledger = Kafka(self), Ledger(self)
        executed = self.ledger.machine.executed
        self._order_upkeep = order_upkeep.OrderUpkeep(
            self.ledger.orders, lambda keys: [key in executed for key in keys]
        )

    @property
    def wall_ms(self) -> int:
        return START_MS + int(1000 * self.now)

    @property
    def loss(self) -> float:
        return self.scenario.loss if self.now < LOSS_UNTIL_S else 0.0

    def living(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.is_alive]

    def jitter(self, longest_s: float) -> float:
        return longest_s * self.chance.random()

    def ledger_delay_s(self) -> float:
        """Return the delay of a proposal or a replica. Most are short, so that they overtake the long ones."""
        return self.jitter(self.chance.choice((0.004, 0.004, self.scenario.lag_s)))

    def at(self, at_s: float, action: Callable[[], object], node: Node | None = None) -> None:
        """Schedule an action. It is dropped if it belongs to a node that has died by then."""
        heappush(self._events, (at_s, next(self._order), action, node))

    def after(self, delay_s: float, action: Callable[[], object], node: Node | None = None) -> None:
        self.at(self.now + delay_s, action, node)

    def transmit(self, node: Node, delay_s: float, arrive: Callable[[], None]) -> None:
        """Schedule the arrival of a request, which may or may not survive the death of its sender."""
        self.after(delay_s, arrive, self.chance.choice((node, None)))

    def step(self, node: Node) -> None:
        """Count an action that is visible outside the node. The scenario may crash the node just before it."""
        self.steps += 1
        if self.steps == self.scenario.crash_step:
            self.changes.crash(node)
            raise _Crash

    def trace(self, text: str) -> None:
        if self.is_traced:
            print(f"{self.now:8.4f} {text}")

    def run(self) -> None:
        """Raises `Violation`."""
        self._begin()
        look_s = LOOK_S + max(submit.at_s for submit in self.scenario.submits)
        while self.now < look_s or (left := self._left()):
            if self.now >= END_S:
                raise Violation(f"never drained: {left!r:.800}")
            if self.now >= look_s:
                look_s = self.now + LOOK_S
            self.now, _, action, node = heappop(self._events)
            if node is None or node.is_alive:
                try:
                    action()
                except _Crash:
                    continue
        self.invariants.check_outcomes()
        for each in self.living():
            self.invariants.checks.update(each.flow.counters)

    def _begin(self) -> None:
        scenario = self.scenario
        for number in range(scenario.nodes):
            is_voter = number < scenario.nodes - scenario.non_voters
            self.changes.start(f"n{number}", is_voter=is_voter, is_special=number == scenario.nodes - 1)
        for key, submit in self.submits.items():
            options = {ORDER: submit.order} if submit.order else {}
            envelope = Envelope(
                handler=submit.handler, arguments=bytes(submit.size), submitted_ms=START_MS, options=options
            )
            queue = QueueId(
                PLAIN if submit.handler == GARBAGE else submit.handler, tenant=submit.tenant, ordered=bool(submit.order)
            )
            raw_key, value = encode_key(key), header_of(queue) + encode_envelope(envelope)
            if submit.handler == GARBAGE:  # a damaged header, envelope or key
                raw_key, value = ((raw_key, b"?"), (raw_key, header_of(queue)), (bytes(1) + raw_key, value))[key % 3]
            for copy in range(submit.records):
                at_s = submit.at_s + copy * self.jitter(self.chance.choice((0.0, 0.3)))
                store = partial(self.kafka.store, TOPIC, raw_key, value)
                self.at(at_s, partial(self._submit_in_order, key, submit, store) if submit.order else store)
        if any(submit.order for submit in scenario.submits):
            self._keep_orders()
        for change in scenario.changes:
            self.at(change.at_s, partial(self._change, change))

    def _submit_in_order(self, key: int, submit: Submit, store: Callable[[], object]) -> None:
        """Take the steps of a submit with an order key, up to the one after which its submitter dies."""

        def confirm() -> None:
            self.ledger.append(task_order.confirm([(submit.order, key)]))
            self.invariants.acknowledged.setdefault(key, self.now)

        self.invariants.submitted.setdefault(key, self.now)
        self.ledger.append(task_order.append([(submit.order, key)]))
        if submit.last_step != "append":
            self.after(stored_s := self.jitter(0.01), store)
            if submit.last_step == "confirm":
                self.after(stored_s + self.ledger_delay_s(), confirm)

    def _keep_orders(self) -> None:
        for command in self._order_upkeep.poll(self.now):
            self.ledger.append(command)
        self.after(LOOK_S, self._keep_orders)

    def _change(self, change: Change) -> None:
        self.trace(str(change))
        getattr(self.changes, change.action)(self.nodes[f"n{change.node}"])

    def _left(self) -> object:
        """Return what keeps the run from ending, or something false."""
        stored = (key for key, submit in self.submits.items() if submit.last_step != "append")
        unfinished = [key for key in stored if not self.invariants.is_finished(key)]
        lags = [len(each.records) - max(each.committed, each.first) for each in self.kafka.partitions]
        nodes = {node.name: found for node in self.living() if (found := node.leftovers())}
        parts = {"keys": unfinished, "lags": any(lags) and lags, "tier": list(self.kafka.tier), "nodes": nodes}
        parts["orders"] = list(self.ledger.orders.items())
        parts["claims"] = list(self.ledger.machine.claims.all())
        return {name: part for name, part in parts.items() if part}


@dataclass(frozen=True, slots=True)
class Result:
    seed: int
    why: str
    steps: int
    checks: Counter[str]
    cpu_s: float

    @property
    def clean(self) -> bool:
        return not self.why


def play(scenario: Scenario, mutant: str | None = None, *, is_traced: bool = False) -> Result:
    started_s, why = time.process_time(), ""
    with ExitStack() as stack:
        for owner, name, value in (*THRESHOLDS, *([MUTANTS[mutant].change] if mutant else [])):
            stack.enter_context(patch.object(owner, name, value))
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.CRITICAL)
        world = World(scenario, is_traced=is_traced)
        try:
            world.run()
        except Violation as error:
            why = f"{error} (at {world.now:.3f} s)"
        except Exception as error:
            if is_traced:
                raise
            why = f"raised {error!r}"
    return Result(scenario.seed, why, world.steps, +world.invariants.checks, time.process_time() - started_s)


def play_seed(seed: int, mutant: str | None = None, *, is_traced: bool = False) -> Result:
    """Play the random scenario of a seed, or the kind of scenario in which a mutant shows."""
    return play((MUTANTS[mutant].scenario if mutant else draw)(seed), mutant, is_traced=is_traced)
