"""Cancellations in the task lifecycle simulation. Drives the real cancellation core and checks each reported result.

The node that handles a request reads the current ledger. The others see changes late, and not while they are cut off.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quorate.cluster.engine.cancels.cancel_answer import (
    LedgerFacts,
    can_mark_cancelled,
    decide_answer,
    unacknowledged_sessions,
)
from quorate.cluster.engine.cancels.cancelled_tasks import STOP_WAIT_S, CancelledTasks
from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.events import CancelsChanged
from quorate.cluster.engine.tables.cancels import CancelsState, acknowledge, unwanted
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import Outcome, operations
from tests.claims.checkers import Violation

if TYPE_CHECKING:
    from tests.claims.node import SimNode
    from tests.claims.world import World

STOP_PROBABILITY = 0.5  # fraction of handlers that stop when they are interrupted
PATIENCE_S = 20.0


class CancelReporterModel:
    """One node's side of cancellation, modeled on `cluster/node/flow/cancel_reporter.py`."""

    def __init__(self, node: SimNode) -> None:
        self.node, self.world = node, node.world
        self.cancelled_tasks = CancelledTasks()
        self.state = CancelsState()
        self._reported = (0, 0)
        self._is_reporting = False

    def applied(self, state: CancelsState) -> None:
        """Handle a state of the cancellations table that this node's replica has applied."""
        if state.number > self.state.number:
            self.state = state
            self.node.handle(CancelsChanged(keys=state.unwanted))
            self.world.schedule(self.turn, self.world.now + STOP_WAIT_S + 0.01, node=self.node)

    def turn(self) -> None:
        if not self.state.number:
            return
        orders = self.cancelled_tasks.update(self.state, self._running_states, self.world.now)
        for key in orders.interrupt:
            if self.world.rng.random() < STOP_PROBABILITY or not self.node.runners.runs_now(key):
                self._stop(key)
        for key in orders.kill:
            self._stop(key)
        self._report()

    def _stop(self, key: int) -> None:
        self.world.schedule(lambda: self.node.runners.stop(key), node=self.node)

    def _running_states(self, keys: Iterable[int]) -> Mapping[int, bool]:
        states = {key: self.node.core.state(key) for key in keys}
        return {key: state is State.RUNNING for key, state in states.items() if state is not None}

    def _report(self) -> None:
        session = self.node.session
        if session > self._reported[0]:
            self.cancelled_tasks.renewed()
        report = self.cancelled_tasks.report()
        if self._is_reporting or not (report.started or (session, report.number) > self._reported):
            return
        self._is_reporting = True

        def arrived() -> None:
            self.world.ledger.order(acknowledge(session, report.number, report.started))
            self.world.schedule(answered, node=self.node)

        def answered() -> None:
            self._is_reporting = False
            self._reported = max(self._reported, (session, report.number))
            self.cancelled_tasks.reported(report)
            self._report()

        self.world.send(self.node, arrived)


class Cancelling:
    """Issues the plan's cancellations and checks their results.

    `cancelled` maps each key that was reported as cancelled to its excused nodes: those whose session was closed at the
    time. They have not seen the cancellation, so they may still start or continue an unclaimed first run.
    """

    def __init__(self, world: World) -> None:
        self.world, self.ledger = world, world.ledger
        self.cancelled: dict[int, set[SimNode]] = {}
        self.ran_on: defaultdict[int, set[SimNode]] = defaultdict(set)  # nodes that ran the key at or after the request
        self.tried: set[int] = set()  # keys that were cancelled after failed attempts

    def begin(self) -> None:
        for at, key, is_forced in self.world.plan.cancels:
            self.world.schedule(lambda key=key, is_forced=is_forced: self._request(key, is_forced), at)  # type: ignore[misc]

    def started(self, key: int, node: SimNode, *, is_claimed: bool) -> None:
        self.ran_on[key].add(node)
        if key in self.cancelled:
            self.world.witness.checks["started by a node that was cut off"] += 1
            if is_claimed or node not in self.cancelled[key]:
                raise Violation(f"key {key} was started on {node} after it was told as cancelled")

    def check_end(self, key: int, outcome: Outcome | None) -> None:
        if key in self.cancelled and outcome is not Outcome.CANCELLED:
            raise Violation(f"key {key} was told as cancelled, and is {outcome}")
        if outcome is Outcome.CANCELLED and not any(key == one for _, one, _ in self.world.plan.cancels):
            raise Violation(f"key {key} is cancelled, and nobody wanted it")

    def _request(self, key: int, is_forced: bool) -> None:
        self.world.trace(f"key {key} is not wanted any more, by force: {is_forced}")
        before = self._known(key)
        number = self.ledger.order(unwanted([key], is_forced=is_forced))
        self.ran_on[key] = {node for node in self.world.nodes if node.is_alive and node.runners.runs_now(key)}
        for node in self.world.nodes:
            self._spread(node)
        self._await(key, number, before, self.world.now + PATIENCE_S * self.world.rng.random())

    def _spread(self, node: SimNode) -> None:
        state = self.ledger.cancels.state
        self.world.send(node, lambda: self.world.schedule(lambda: node.cancel_reporter.applied(state), node=node))

    def _await(self, key: int, number: int, before: LedgerFacts, until: float) -> None:
        sessions = [one for one, session in self.ledger.machine.sessions.items() if session.open]
        left = unacknowledged_sessions(self.ledger.cancels.state, number, sessions[1:])  # the first is the leader's own
        if left and self.world.now < until:
            at = self.world.now + self.world.rng.uniform(0, 0.2)
            self.world.schedule(lambda: self._await(key, number, before, until), at)
            return
        excused = {node for node in self.world.nodes if not self._session_state(node.session)[1]}
        begun, then = self.ledger.cancels.state.started, self._known(key)

        def mark() -> None:
            if not left and can_mark_cancelled(then, begun, self._session_state):
                self.ledger.decide(operations.cancel([key]))
                if then.attempt:
                    self.tried.add(key)
            self.world.schedule(respond)

        def respond() -> None:
            names = {str(session) for session in left}
            attempt = max(before.attempt, then.attempt)
            now = self._known(key)
            self._check(
                decide_answer(now, begun, self._session_state, silent_nodes=names, attempt=attempt), now, excused
            )

        self.world.schedule(mark)

    def _check(self, result: Cancellation, known: LedgerFacts, excused: set[SimNode]) -> None:
        key = result.key
        self.world.trace(f"told: {result}")
        self.world.witness.checks[f"told: {result.state.value}"] += 1
        match result.state:
            case CancelState.CANCELLED:
                self.cancelled.setdefault(key, excused)
                running = [
                    node for node in self.world.nodes if node.runners.runs_now(key) and not self._is_second(node, key)
                ]
                if set(running) - excused:
                    raise Violation(f"key {key} runs on {running[0]} when it is told as cancelled")
                alive = {node for node in self.ran_on[key] - excused if node.is_alive}
                if alive and result.node is None and not result.attempt:
                    raise Violation(f"key {key} had begun on {alive.pop()}, and nobody says so")
            case CancelState.TOO_LATE if known.outcome in (None, Outcome.CANCELLED):
                raise Violation(f"key {key} is told as too late, and is {known.outcome}")
            case CancelState.UNSURE:
                self.world.schedule(lambda: self._request(key, False), self.world.now + 1.0)
            case _:
                pass

    def _is_second(self, node: SimNode, key: int) -> bool:
        """Return whether the node is dead, or its unclaimed run was superseded by another node's claim. Both may then
        run.
        """
        task = node.core._store.tasks.get(key)
        return not node.is_alive or (task is not None and task.is_superseded)

    def _known(self, key: int) -> LedgerFacts:
        machine = self.ledger.machine
        return LedgerFacts(
            key=key,
            outcome=machine.executed.outcome(key),
            claim=machine.claims.get(key),
            high_water=machine.blocks.next_key,
        )

    def _session_state(self, session: int) -> tuple[str, bool]:
        return str(session), self.ledger.machine.sessions.open(session)
