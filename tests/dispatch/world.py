"""A cluster in virtual time, as a function of its scenario. A run ends when every task has finished and nothing is left."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any, Protocol

from quorate.cluster.node.dead_letters.dead_search import retry_of_dead
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering import order_upkeep, task_order
from quorate.cluster.values.dependencies import Dependencies
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    COST,
    DEPENDENCIES,
    EXPIRES,
    GUARANTEE,
    ORDER,
    TENANT,
    Envelope,
    encode_envelope,
    encode_key,
)
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import DUE
from quorate.executor.internal_api import pack_keys
from tests.dispatch.blocking import Blocking
from tests.dispatch.changes import Changes
from tests.dispatch.debouncing import Debouncing
from tests.dispatch.guest import Guest
from tests.dispatch.guest_changes import GuestChanges
from tests.dispatch.invariants import Invariants, Violation
from tests.dispatch.kafka import TOPIC, Kafka
from tests.dispatch.key_holders import KeyHolder
from tests.dispatch.ledger import Ledger
from tests.dispatch.node import Node
from tests.dispatch.operator import Operator
from tests.dispatch.progress import Progress
from tests.dispatch.restores import Restores
from tests.dispatch.scenario import BLOCKED, GARBAGE, LIMITED, PLAIN, PURGED, TENANT_LIMIT, Change, Scenario, Submit
from tests.dispatch.sites import SITES, Moment
from tests.dispatch.task_logs import TaskLogs

START_MS = 1_800_000_000_000
LOSS_UNTIL_S = 6.0
END_S = 200.0
LOOK_S = 0.25
WAKING_S = 0.3  # how much later than its other threads the flow thread of a paused node may continue
RESUBMIT_S = 5.0
EXECUTOR_ACTIONS = ("limit", "crash_worker", "break_workers", "fill_memory")


class _Crash(BaseException):
    """Ends the turn in which a node crashes."""


class Process(Protocol):
    """A node or a worker. Its actions are postponed while it is paused, and dropped once it has died."""

    is_alive: bool
    paused_until_s: float


class World:
    def __init__(self, scenario: Scenario, *, is_traced: bool = False) -> None:
        self.scenario, self.is_traced, self.chance = scenario, is_traced, random.Random(scenario.seed)
        self.now, self.steps = 0.0, 0
        self._events: list[tuple[float, int, Callable[[], object], Process | None]] = []
        self._order = count()
        self.sprung_s: list[float] = []  # when each trap has sprung
        self.suspended: Node | None = None  # the node that was paused in the middle of a turn
        self._last_submit_s = 0.0
        self.submits: dict[int, Submit] = {}
        self.held_keys: dict[int, int] = {}  # for each key that a client has reserved, the recoveries before that
        self.handlers = scenario.declarations()
        self.down: set[str] = set()  # the handlers whose calls all fail
        self.rules = OperatorRules(paused={BLOCKED, PURGED}, tenants={LIMITED: TENANT_LIMIT})
        self.nodes: dict[str, Node] = {}
        self.guests: dict[str, Guest] = {}
        self.blocking, self.guest_changes = Blocking(self), GuestChanges(self)
        self.invariants, self.changes, self.operator = Invariants(self), Changes(self), Operator(self)
        self.kafka, self.ledger, self.restores = Kafka(self), Ledger(self), Restores(self)
        self.debouncing, self.progress, self.logs = Debouncing(self), Progress(self), TaskLogs(self)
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

    def runners(self) -> list[Node | Guest]:
        """Return the living nodes and guests."""
        return [each for each in (*self.nodes.values(), *self.guests.values()) if each.is_alive]

    def jitter(self, longest_s: float) -> float:
        return longest_s * self.chance.random()

    def ledger_delay_s(self) -> float:
        """Return the delay of a proposal or a replica. Most are short, so that they overtake the long ones."""
        return self.jitter(self.chance.choice((0.004, 0.004, self.scenario.lag_s)))

    def at(self, at_s: float, action: Callable[[], object], node: Process | None = None) -> None:
        """Schedule an action, which may belong to a process."""
        heappush(self._events, (at_s, next(self._order), action, node))

    def after(self, delay_s: float, action: Callable[[], object], node: Process | None = None) -> None:
        self.at(self.now + delay_s, action, node)

    def transmit(self, node: Node, delay_s: float, arrive: Callable[[], None]) -> None:
        """Schedule the arrival of a request, which may or may not survive the death of its sender."""
        self.after(delay_s, arrive, self.chance.choice((node, None)))

    def step(self, node: Node) -> None:
        """Count an action that is visible outside the node. The scenario may inject a fault just before it."""
        self.steps += 1
        if self.steps == self.scenario.fault_step:
            self._act(self.scenario.step_fault, node)
            self._interrupt_turn(node)

    def reach(self, node: Node, step: object) -> bool:
        """Spring the next trap if it is set for this step, and return whether it was."""
        traps = self.scenario.traps[len(self.sprung_s) :]
        if not (traps and node.is_alive and self.suspended is None and SITES[traps[0].point](node, step)):
            return False
        self.sprung_s.append(self.now)
        self.invariants.checks["trap"] += 1
        self._act(traps[0].action, node)
        return True

    def reach_in_turn(self, node: Node, step: object) -> None:
        if self.reach(node, step):
            self._interrupt_turn(node)

    def _interrupt_turn(self, node: Node) -> None:
        """Run the rest of the world while the node is paused, and end its turn if it has died."""
        if node.paused_until_s > self.now:
            self.suspended, waking_s = node, self.chance.choice((0.0, WAKING_S))
            while self.now < node.paused_until_s + waking_s:
                self.run_until(node.paused_until_s + waking_s)
            self.suspended = None
        if not node.host.is_alive:
            raise _Crash

    def trace(self, text: str) -> None:
        if self.is_traced:
            print(f"{self.now:8.4f} {text}")

    def run(self) -> None:
        """Raises `Violation`."""
        self.begin()
        self.drain()
        self.invariants.check_outcomes()
        self.debouncing.check_outcomes()
        self.logs.check_outcomes()
        for each in self.living():
            self.invariants.checks.update(each.thread.counters)

    def run_until(self, until_s: float) -> None:
        while self._events[0][0] < until_s:
            self.now, _, action, node = heappop(self._events)
            if node is not None and node.paused_until_s > self.now:
                self.at(node.paused_until_s, action, node)
            elif node is None or node.is_alive:
                with suppress(_Crash):
                    action()
        self.now = max(self.now, until_s)

    def drain(self) -> None:
        """Run until every task has finished and nothing is left."""
        while left := self.now < self._last_submit_s + LOOK_S or self._left():
            if self.now >= END_S:
                raise Violation(f"never drained: {left!r:.800}")
            self.run_until(self.now + LOOK_S)

    def begin(self) -> None:
        scenario = self.scenario
        for number in range(scenario.nodes):
            is_voter = number < scenario.nodes - scenario.non_voters
            self.changes.start(f"n{number}", is_voter=is_voter, is_special=number == scenario.nodes - 1)
        for number in range(scenario.guests):
            self.guest_changes.start(f"g{number}", is_special=number == scenario.guests - 1)
        for submit in scenario.submits:
            self.add(submit)
        for holder in scenario.key_holders:
            self._last_submit_s = max(self._last_submit_s, KeyHolder(self, *holder).until_s)
        self.debouncing.begin()
        self._lead()
        for change in scenario.changes:
            self.at(change.at_s, partial(self._change, change))

    def add(self, submit: Submit, key: int = 0) -> int:
        """Schedule the submit of a new task, and return its key."""
        if (key := key or len(self.submits) + 1) in self.submits:
            raise Violation(f"shared key: {key} belongs to two tasks")
        self.submits[key], store = submit, self._store_of(key, submit)
        for copy in range(submit.records):
            at_s = submit.at_s + submit.delay_s + copy * self.jitter(self.chance.choice((0.0, submit.repeat_s)))
            self._submit_at(at_s, partial(self.submit_in_order, key, submit, store) if submit.order else store)
        return key

    def _submit_at(self, at_s: float, store: Callable[[], object]) -> None:
        """Submit through the first node. The client repeats a submit that a fault has hit."""

        def submit() -> None:
            if not self.reach(self.nodes["n0"], Moment.SUBMITTING):
                store()
                if not self.reach(self.nodes["n0"], Moment.SUBMITTED):
                    return
            self._submit_at(self.now + RESUBMIT_S, store)

        self._last_submit_s = max(self._last_submit_s, at_s)
        self.at(at_s, submit)

    def _store_of(self, key: int, submit: Submit) -> Callable[[], None]:
        """Return the write of a task's record: to the task topic, or to the delay tier once it is due."""
        if submit.duplicate_of:
            return partial(self.invariants.dependencies.duplicate, key, submit.duplicate_of)
        expires_ms = submit.expires_s and START_MS + int(1000 * (submit.at_s + submit.delay_s + submit.expires_s))
        tenant = submit.delay_s and submit.tenant
        given = {ORDER: submit.order, GUARANTEE: submit.guarantee, EXPIRES: expires_ms, TENANT: tenant}
        given[COST] = submit.cost * (submit.cost > 1)
        given[DEPENDENCIES] = submit.after and Dependencies(pack_keys(submit.after), submit.run_if)
        options = {name: value for name, value in given.items() if value}
        handler, raw_key = PLAIN if submit.handler == GARBAGE else submit.handler, encode_key(key)
        envelope = Envelope(
            handler=handler, kind=submit.kind, arguments=bytes(submit.size), submitted_ms=START_MS, options=options
        )
        for dead_key in reversed(submit.retry_of):
            envelope = retry_of_dead(envelope, dead_key, START_MS)
        if submit.delay_s:
            delayed = Delayed(0, DUE if submit.when_due == "run" else submit.priority, encode_envelope(envelope))
            return partial(self.kafka.store, "tier", raw_key, encode_delayed(delayed))
        queue = QueueId(
            handler,
            submit.kind,
            submit.priority,
            tenant=submit.tenant,
            expires=bool(expires_ms),
            ordered=bool(submit.order),
            dependent=bool(submit.after),
        )
        value = header_of(queue) + encode_envelope(envelope)
        if submit.handler == GARBAGE:  # a damaged header, envelope or key
            raw_key, value = ((raw_key, b"?"), (raw_key, header_of(queue)), (bytes(1) + raw_key, value))[key % 3]
        return partial(self.kafka.store, TOPIC, raw_key, value)

    def submit_in_order(self, key: int, submit: Submit, store: Callable[[], object]) -> None:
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

    def _lead(self) -> None:
        """Do the periodic work of the leader and of the operator."""
        self.ledger.close_expired()
        self.progress.look()
        if not self.restores.is_stopped:
            self.operator.look()
            self.restores.report()
        self.debouncing.lead()
        for command in self._order_upkeep.poll(self.now):
            self.ledger.append(command)
        self.after(LOOK_S, self._lead)

    def _change(self, change: Change) -> None:
        is_shared = change.action in EXECUTOR_ACTIONS and self.guests
        if hasattr(self.guest_changes, change.action) or (is_shared and self.chance.random() < 0.6):
            self._act(change.action, self.guests[f"g{change.node % len(self.guests)}"])
        else:
            self._act(change.action, self.nodes[f"n{change.node}"])

    def _act(self, action: str, place: Any) -> None:
        """Apply an action to the node or the guest that is closest to `place`, which may also be a guest on one host."""
        if hasattr(self.guest_changes, action):
            actor, target = self.guest_changes, self._guest_of(place) if isinstance(place, Node) else place.guest
        else:
            actor = self.operator if hasattr(self.operator, action) else self.changes
            target = getattr(place, "guest", place) if action in EXECUTOR_ACTIONS else place.host
        self.trace(f"{action}: {target.name}")
        self.progress.acted(action)
        self.invariants.guests.acted(action)
        getattr(actor, action)(target)

    def _guest_of(self, node: Node) -> Guest:
        guests = list(self.guests.values())
        return self.chance.choice([guest for guest in guests if guest.host is node] or guests)

    def _left(self) -> object:
        """Return what keeps the run from ending, or something false."""
        stored = (key for key, submit in self.submits.items() if submit.last_step != "append")
        unfinished = [key for key in stored if not self.invariants.is_finished(key)]
        lags = [len(each.records) - max(each.committed, each.first) for each in self.kafka.partitions]
        nodes = {node.name: found for node in self.runners() if (found := node.leftovers())}
        parts = {"keys": unfinished, "lags": any(lags) and lags, "tier": list(self.kafka.tier), "nodes": nodes}
        parts["orders"] = list(self.ledger.orders.items())
        parts["bursts"] = self.debouncing.left()
        parts["claims"] = [each for each in self.ledger.machine.claims.all() if each.key not in self.restores.lost]
        parts["runs"] = list(self.invariants.runs)
        parts["cancellations"] = self.scenario.cancel_timeout_s and self.operator.open_cancels
        parts["restore"] = self.restores.is_stopped
        parts["dead tasks"] = self.operator.to_retry()
        return {name: part for name, part in parts.items() if part}
