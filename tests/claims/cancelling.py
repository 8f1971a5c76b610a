"""Somebody cancels tasks of a simulated cluster, by the real core of it; and what must be true of each answer.

The node that was asked reads the ledger as it is; the others hear late, or not at all while they are cut off.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quorate.cluster.engine.cancels.cancel_answer import LedgerFacts, decide_answer, may_be_marked, silent
from quorate.cluster.engine.cancels.cancelled_tasks import STOP_WAIT_S, CancelledTasks
from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.events import CancelsChanged
from quorate.cluster.engine.tables.cancels import CancelsState, acknowledge, unwanted
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import Outcome, operations
from tests.claims.judges import Broken

if TYPE_CHECKING:
    from tests.claims.node import Life
    from tests.claims.world import World

HEEDS = 0.5  # of the handlers that are interrupted
PATIENCE_S = 20.0


class Withdrawing:
    """A node's part: what `cluster/node/flow/cancel_reporter.py` does for a real one."""

    def __init__(self, life: Life) -> None:
        self.life, self.world = life, life.world
        self.withdrawals = CancelledTasks()
        self.state = CancelsState()
        self._told = (0, 0)
        self._is_telling = False

    def applied(self, state: CancelsState) -> None:
        """This node's replica has come so far."""
        if state.number > self.state.number:
            self.state = state
            self.life.hear(CancelsChanged(keys=state.unwanted))
            self.world.act(self.turn, self.world.now + STOP_WAIT_S + 0.01, life=self.life)

    def turn(self) -> None:
        if not self.state.number:
            return
        orders = self.withdrawals.update(self.state, self._in_hand, self.world.now)
        for key in orders.interrupt:
            if self.world.chance.random() < HEEDS or not self.life.runners.runs_now(key):
                self._stop(key)
        for key in orders.kill:
            self._stop(key)
        self._tell()

    def _stop(self, key: int) -> None:
        self.world.act(lambda: self.life.runners.stop(key), life=self.life)

    def _in_hand(self, keys: Iterable[int]) -> Mapping[int, bool]:
        states = {key: self.life.core.state(key) for key in keys}
        return {key: state is State.RUNNING for key, state in states.items() if state is not None}

    def _tell(self) -> None:
        session = self.life.session
        if session > self._told[0]:
            self.withdrawals.renewed()
        report = self.withdrawals.report()
        if self._is_telling or not (report.started or (session, report.number) > self._told):
            return
        self._is_telling = True

        def arrived() -> None:
            self.world.ledger.order(acknowledge(session, report.number, report.started))
            self.world.act(answered, life=self.life)

        def answered() -> None:
            self._is_telling = False
            self._told = max(self._told, (session, report.number))
            self.withdrawals.reported(report)
            self._tell()

        self.world.send(self.life, arrived)


class Cancelling:
    """`excused`: nodes whose session was closed when the others had looked. They may go on with a first run that nobody has claimed, and
    even begin it: a node that was cut off for so long hears nothing."""

    def __init__(self, world: World) -> None:
        self.world, self.ledger = world, world.ledger
        self.cancelled: dict[int, set[Life]] = {}
        self.lively: defaultdict[int, set[Life]] = defaultdict(set)  # where it ran when it became unwanted, or later
        self.tried: set[int] = set()  # marked after attempts that had failed

    def begin(self) -> None:
        for at, key, is_forced in self.world.plan.cancels:
            self.world.act(lambda key=key, is_forced=is_forced: self._ask(key, is_forced), at)  # type: ignore[misc]

    def started(self, key: int, life: Life, *, is_claimed: bool) -> None:
        self.lively[key].add(life)
        if key in self.cancelled:
            self.world.witness.checks["started by a node that was cut off"] += 1
            if is_claimed or life not in self.cancelled[key]:
                raise Broken(f"key {key} was started on {life} after it was told as cancelled")

    def judge_end(self, key: int, outcome: Outcome | None) -> None:
        if key in self.cancelled and outcome is not Outcome.CANCELLED:
            raise Broken(f"key {key} was told as cancelled, and is {outcome}")
        if outcome is Outcome.CANCELLED and not any(key == one for _, one, _ in self.world.plan.cancels):
            raise Broken(f"key {key} is cancelled, and nobody wanted it")

    def _ask(self, key: int, is_forced: bool) -> None:
        self.world.trace(f"key {key} is not wanted any more, by force: {is_forced}")
        before = self._known(key)
        number = self.ledger.order(unwanted([key], is_forced=is_forced))
        self.lively[key] = {life for life in self.world.lives if life.is_alive and life.runners.runs_now(key)}
        for life in self.world.lives:
            self._spread(life)
        self._await(key, number, before, self.world.now + PATIENCE_S * self.world.chance.random())

    def _spread(self, life: Life) -> None:
        state = self.ledger.cancels.state
        self.world.send(life, lambda: self.world.act(lambda: life.withdrawing.applied(state), life=life))

    def _await(self, key: int, number: int, before: LedgerFacts, until: float) -> None:
        sessions = [one for one, session in self.ledger.machine.sessions.items() if session.open]
        left = silent(self.ledger.cancels.state, number, sessions[1:])  # the first is the leader's own
        if left and self.world.now < until:
            at = self.world.now + self.world.chance.uniform(0, 0.2)
            self.world.act(lambda: self._await(key, number, before, until), at)
            return
        excused = {life for life in self.world.lives if not self._whose(life.session)[1]}
        begun, then = self.ledger.cancels.state.started, self._known(key)

        def mark() -> None:
            if not left and may_be_marked(then, begun, self._whose):
                self.ledger.decide(operations.cancel([key]))
                if then.attempt:
                    self.tried.add(key)
            self.world.act(tell)

        def tell() -> None:
            names = {str(session) for session in left}
            attempt = max(before.attempt, then.attempt)
            now = self._known(key)
            self._judge(decide_answer(now, begun, self._whose, silent_nodes=names, attempt=attempt), now, excused)

        self.world.act(mark)

    def _judge(self, told: Cancellation, known: LedgerFacts, excused: set[Life]) -> None:
        key = told.key
        self.world.trace(f"told: {told}")
        self.world.witness.checks[f"told: {told.state.value}"] += 1
        match told.state:
            case CancelState.CANCELLED:
                self.cancelled.setdefault(key, excused)
                running = [
                    life for life in self.world.lives if life.runners.runs_now(key) and not self._is_second(life, key)
                ]
                if set(running) - excused:
                    raise Broken(f"key {key} runs on {running[0]} when it is told as cancelled")
                alive = {life for life in self.lively[key] - excused if life.is_alive}
                if alive and told.node is None and not told.attempt:
                    raise Broken(f"key {key} had begun on {alive.pop()}, and nobody says so")
            case CancelState.TOO_LATE if known.outcome in (None, Outcome.CANCELLED):
                raise Broken(f"key {key} is told as too late, and is {known.outcome}")
            case CancelState.UNSURE:
                self.world.act(lambda: self._ask(key, False), self.world.now + 1.0)
            case _:
                pass

    def _is_second(self, life: Life, key: int) -> bool:
        """A first run without a claim, whose key another node has claimed since its partition moved: both may run on."""
        task = life.core._store.tasks.get(key)
        return not life.is_alive or (task is not None and task.is_superseded)

    def _known(self, key: int) -> LedgerFacts:
        machine = self.ledger.machine
        return LedgerFacts(
            key=key,
            outcome=machine.executed.outcome(key),
            claim=machine.claims.get(key),
            high_water=machine.blocks.next_key,
        )

    def _whose(self, session: int) -> tuple[str, bool]:
        return str(session), self.ledger.machine.sessions.open(session)
