"""One process of a simulated node: the real `TaskLife` core, and a shell that carries out its instructions.

The shell is as unreliable as its contract allows. Messages are delayed and reordered, and a crash can interrupt an
exchange at any point.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, assert_never

from quorate.cluster.engine.life.events import (
    ClaimAnswered,
    DoubtAnswered,
    Event,
    FailAnswered,
    LeaseChanged,
    MarkAnswered,
    ReleaseAnswered,
    SessionOpened,
    Stopping,
    Tick,
    WriteAcked,
)
from quorate.cluster.engine.life.instructions import (
    Check,
    Claim,
    Complete,
    Doubt,
    Fail,
    GiveBack,
    Instruction,
    MarkClaimed,
    MarkUnclaimed,
    Release,
    Run,
    Stop,
    StoreDead,
    StoreResults,
    StoreRetry,
)
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.consensus import ClaimAnswer, ClaimKind, ClaimState, operations
from quorate.consensus.operations import Operation
from tests.claims.cancelling import CancelReporterModel
from tests.claims.checkers import Deliveries, Violation
from tests.claims.kafka import Stored, uncounted_of
from tests.claims.ledger import SessionClosed, StaleProposer
from tests.claims.reader import Reader
from tests.claims.runners import Runners

if TYPE_CHECKING:
    from tests.claims.world import World

LEASE_S, MARGIN_S, RENEW_S = 10.0, 1.0, 3.0
KILL_S = 2.0  # runs are stopped this long before the lease ends


class SimNode:
    def __init__(self, world: World, name: str) -> None:
        self.world, self.name = world, name
        self.core = TaskLife()
        self.deliveries = Deliveries(world.ledger.machine)
        self.proposer = world.ledger.new_proposer()
        self.session = 0
        self.lease_until = 0.0
        self.paused_until = self.cut_until = 0.0
        self.is_alive = True
        self.is_expelled = self.is_stopping = self.lease_warning_sent = False
        self.runners, self.reader, self.cancel_reporter = Runners(self), Reader(self), CancelReporterModel(self)
        self.tick_at: float | None = None

    def begin(self) -> None:
        self.open_session()
        self.renewing()
        self.reader.committing()

    # -- events in, instructions out

    def handle(self, event: Event) -> None:
        if not self.is_alive:
            return
        self.world.trace(f"{self} hears {event}")
        instructions = self.core.handle(event, self.world.now)
        self.deliveries.check(event, instructions, self.core)
        for instruction in instructions:
            self.world.trace(f"{self}   wants {instruction}")
            self.carry_out(instruction)
        if not self.world.is_mutant:
            self.core.check_invariants()
        self.runners.see_claims()
        self.cancel_reporter.turn()
        due = self.core.next_due()
        if due is not None and (self.tick_at is None or due < self.tick_at):
            self.tick_at = due
            self.world.schedule(self.tick, due, node=self)

    def tick(self) -> None:
        self.tick_at = None
        self.handle(Tick())

    def carry_out(self, instruction: Instruction) -> None:
        match instruction:
            case Claim(pairs=pairs):
                self.ask(operations.claim(pairs), pairs, self.claimed)
            case Release(pairs=pairs):
                self.ask(
                    operations.release(pairs), pairs, lambda keys, answers: ReleaseAnswered(keys=keys, owns=answers)
                )
            case Fail(pairs=pairs):
                self.ask(operations.fail(pairs), pairs, lambda keys, answers: FailAnswered(keys=keys, owns=answers))
            case MarkClaimed(pairs=pairs, outcome=outcome):
                self.ask(
                    operations.execute(pairs, outcome),
                    pairs,
                    lambda keys, answers: MarkAnswered(keys=keys, answers=answers),
                )
            case MarkUnclaimed(keys=keys, outcome=outcome):
                self.ask(
                    operations.execute(keys, outcome),
                    [(key, 0) for key in keys],
                    lambda keys, answers: MarkAnswered(keys=keys, answers=answers),
                )
            case Doubt(key=key, why=why):
                self.ask(
                    operations.doubt([key], why),
                    [(key, 0)],
                    lambda keys, answers: DoubtAnswered(keys=keys, doubted=set(answers)),
                )
            case Run(tasks=tasks, session=session):
                for task in tasks:
                    if task.key in self.cancel_reporter.state.unwanted:
                        raise Violation(f"key {task.key} was offered on {self}, which knew of its cancellation")
                    self.runners.offer(task, session)
            case Check(tasks=tasks):
                for task in tasks:
                    self.runners.check(task)
            case Stop(keys=keys):
                for key in keys:
                    self.world.schedule(lambda key=key: self.runners.stop(key), node=self)  # type: ignore[misc]
            case StoreResults(keys=keys):
                for key in keys:
                    self.store(key, lambda key=key: self.world.kafka.results.append(key))  # type: ignore[misc]
            case StoreDead(key=key):
                self.store(key, lambda: self.world.kafka.dead.append(key))
            case StoreRetry():
                self.store(instruction.key, self.retry_of(instruction))
            case GiveBack(origin=origin, offsets=offsets):
                self.reader.give_back(origin, list(offsets))
            case Complete(origin=origin, offsets=offsets):
                self.reader.complete(origin, list(offsets))
            case _:
                assert_never(instruction)

    def claimed(self, keys: list[int], answers: list[ClaimAnswer]) -> ClaimAnswered:
        held = [key for key, each in zip(keys, answers, strict=True) if each.kind is ClaimKind.HELD]
        claims = [self.world.ledger.machine.claims.get(key) for key in held]
        doubted = {each.key for each in claims if each is not None and each.state is ClaimState.IN_DOUBT}
        return ClaimAnswered(keys=keys, answers=answers, doubted=doubted)

    def retry_of(self, instruction: StoreRetry) -> Callable[[], None]:
        record = self.core.record(instruction.key)
        assert record is not None
        retry = Stored(
            key=instruction.key,
            after=instruction.attempt,
            uncounted=uncounted_of(record) + (not instruction.is_counted),
            deaths=instruction.deaths,
        )
        return lambda: self.world.put_later(retry, instruction.after_s)

    # -- calls to Kafka and the ledger

    def store(self, key: int, put: Callable[[], None]) -> None:
        """Write a record to Kafka. If the acknowledgment is lost, write it again."""

        def arrived() -> None:
            put()
            if self.world.rng.random() < 0.05:
                self.world.send(self, arrived)
            else:
                self.world.schedule(lambda: self.handle(WriteAcked(keys=[key])), node=self)

        self.world.send(self, arrived)

    def ask(self, operation: Operation[Any], pairs: Any, event: Callable[[list[int], Any], Event]) -> None:
        keys = [key for key, _ in pairs]
        entry = self.world.ledger.entry(self.proposer, operation.command(self.session))

        def arrived(again: bool = False) -> None:
            try:
                answers = self.world.ledger.arrive(entry, operation, keys, again=again)
            except StaleProposer:
                return
            except SessionClosed:
                self.world.schedule(refused, node=self)
                return
            if self.world.rng.random() < 0.1:  # outcome unknown: repeat under the same call ID
                self.world.send(self, lambda: arrived(True))
            elif self.world.rng.random() < 0.02:  # the call ID is forgotten too: make a new call
                self.ask(operation, pairs, event)
            else:
                self.world.schedule(lambda: self.handle(event(keys, answers)), node=self)

        def refused() -> None:
            self.open_session()
            self.ask(operation, pairs, event)

        self.world.send(self, arrived)

    # -- session and lease

    def open_session(self) -> None:
        """Open a session if the current one is closed. This takes no time, since only the moment of closing matters."""
        machine = self.world.ledger.machine
        if not machine.sessions.open(self.session):
            self.session = self.world.ledger.open(self.proposer, self.name)
            self.world.renewed[self.session] = self.world.now
            self.lease_until = self.world.now + LEASE_S
            self.lease_warning_sent = False
            self.watch_lease()
            self.cancel_reporter.applied(self.world.ledger.cancels.state)
            self.handle(SessionOpened(session=self.session))

    def renewing(self) -> None:
        self.world.schedule(self.renewing, self.world.now + RENEW_S, node=self)
        sent_at, session = self.world.now, self.session

        def arrived() -> None:
            try:
                self.world.ledger.renew(self.proposer, session)
            except StaleProposer:
                return
            except SessionClosed:
                self.world.schedule(self.open_session, node=self)
                return
            self.world.renewed[session] = self.world.now
            self.world.schedule(lambda: self.renewed(session, sent_at + LEASE_S), node=self)

        self.world.send(self, arrived)

    def renewed(self, session: int, until: float) -> None:
        if session != self.session:
            return
        self.lease_until = max(self.lease_until, until)
        if self.lease_warning_sent and self.lease_until - KILL_S > self.world.now:
            self.lease_warning_sent = False
            self.handle(LeaseChanged(is_held=True))
        self.watch_lease()

    def watch_lease(self) -> None:
        """Schedule the lease warning, which a pause delays, and the runners' own deadline, which it does not."""
        until = self.lease_until

        def near() -> None:
            if until == self.lease_until and not self.lease_warning_sent:
                self.lease_warning_sent = True
                self.handle(LeaseChanged(is_held=False))

        self.world.schedule(near, until - KILL_S, node=self)
        self.world.schedule(self.runners.lease_ends, until)

    # -- shutdown

    def stop_node(self) -> None:
        """Shut down gracefully, as on SIGTERM: start nothing, return unstarted tasks, and then exit."""
        if self.is_alive and not self.is_stopping:
            self.is_stopping = True
            self.handle(Stopping())
            self.world.schedule(lambda: self.world.faults.kill(self), self.world.now + self.world.rng.uniform(1, 8))

    def die(self) -> None:
        self.is_alive = False
        self.runners.die()

    def __str__(self) -> str:
        return f"{self.name}/{self.session}"
