"""The partitions of one simulated node: it dispatches their records in order, holds those of busy keys, and commits.

This is a small model of `cluster/engine/dispatch`, which has its own simulation in `tests/dispatch`. The real
`RecordClassifier` decides which records are claimed.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorate.cluster.engine.life.claimed_task import Record, RunEnd
from quorate.cluster.engine.life.events import RecordsArrived, Revoked, RunsAdopted, RunsEnded
from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.engine.life.record_classifier import RecordClassifier
from quorate.cluster.engine.life.retry_record import NODE_DEATHS
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.tables.operator_rules import NO_RULES
from quorate.cluster.kafka.consuming.offset_window import OffsetWindow
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.consensus import ClaimState
from quorate.executor import CheckTerms, Guarantee, Handler, Task
from tests.claims.kafka import Stored

if TYPE_CHECKING:
    from tests.claims.node import SimNode

CHECKS = {Guarantee.EXACTLY_ONCE: CheckTerms()}
TERMS = HandlerTerms({one.value: Handler(name=one.value, guarantee=one, check=CHECKS.get(one)) for one in Guarantee})
REPLICA_LAGS = 0.4  # how often the local replica does not know of a key yet when one of its records is first read


@dataclass(eq=False, slots=True)
class Assignment:
    origin: RecordOrigin
    window: OffsetWindow
    position: int
    suspect_below: int  # a previous owner may have started the records below this offset
    waiting: list[int] = field(default_factory=list)  # offsets that are held or were given back


class Reader:
    def __init__(self, node: SimNode) -> None:
        self.node, self.world = node, node.world
        self.classifier = RecordClassifier(TERMS, node.core.keys(), frozenset, lambda: NO_RULES)
        self.assignments: dict[int, Assignment] = {}
        self.former: list[Assignment] = []  # used only by a mutant

    def assigned(self, number: int, origin: RecordOrigin) -> None:
        partition = self.world.kafka.partitions[number]
        position = partition.committed
        suspect_below = min(position + self.world.plan.window, len(partition.records))
        self.assignments[number] = Assignment(origin, OffsetWindow(), position, suspect_below)
        self.fetch(origin)

    def revoked(self, number: int) -> None:
        assignment = self.assignments.pop(number, None)
        if assignment is not None:
            self.former.append(assignment)
            self.node.handle(Revoked(assignment_id=assignment.origin.assignment_id))

    def fetch(self, origin: RecordOrigin) -> None:
        world, assignment = self.world, self._current(origin)
        if assignment is None or self.node.is_stopping:
            return
        world.schedule(lambda: self.fetch(origin), world.now + world.rng.uniform(0.1, 1.0), node=self.node)
        log = world.kafka.partitions[origin.partition].records
        for offset in sorted(assignment.waiting):
            if not self.node.core.is_isolating:
                assignment.waiting.remove(offset)
                self.admit(assignment, log[offset], offset)
        for stored in log[assignment.position : assignment.position + world.rng.randint(1, 4)]:
            if self.node.core.is_isolating:
                return
            offset = assignment.position
            assignment.position += 1
            assignment.window.deliver([offset])
            if not world.plan.poison and world.rng.random() < REPLICA_LAGS:
                self.read(assignment, stored, offset, True)
            else:
                self.admit(assignment, stored, offset)

    def admit(self, assignment: Assignment, stored: Stored, offset: int) -> None:
        machine = self.world.ledger.machine
        claim = machine.claims.get(stored.key)
        if stored.key in machine.executed:
            assignment.window.complete([offset])
        elif claim is not None and (
            claim.state is ClaimState.IN_DOUBT
            or (claim.standing() and claim.session != self.node.session and machine.sessions.open(claim.session))
        ):
            self.world.witness.checks["held records"] += 1
            assignment.waiting.append(offset)
        else:
            self.read(assignment, stored, offset, False)

    def read(self, assignment: Assignment, stored: Stored, offset: int, is_lagging: bool) -> None:
        key, origin, machine = stored.key, assignment.origin, self.world.ledger.machine
        terms, uncounted = self.world.terms[key], b"%d" % stored.uncounted
        options = {NODE_DEATHS: stored.deaths} if stored.deaths else {}
        value = encode_envelope(
            Envelope(handler=terms.guarantee.value, arguments=b"", after=stored.after, options=options)
        )
        records = RawRecords(
            origin, [encode_key(key)], [value], [offset], key in machine.executed, assignment.suspect_below
        )
        claim = None if is_lagging else machine.claims.get(key)
        [event] = self.classifier.events(records, {} if claim is None else {key: claim})
        if isinstance(event, RecordsArrived):
            self.node.handle(RecordsArrived(records=[event.records[0]._replace(terms=terms, value=uncounted)]))
            return
        task = Task(key, key, 0, terms.guarantee.value, b"")
        self.node.handle(RunsAdopted(records=[Record(task, stored.after, origin, offset, terms, uncounted)]))
        if key in self.node.cancel_reporter.state.unwanted:
            self.node.handle(RunsEnded(endings=[RunEnd(key, Ending.CANCELLED)]))
        else:
            self.node.runners.offer(task._replace(attempt=1), 0)

    def complete(self, origin: RecordOrigin, offsets: list[int]) -> None:
        if (assignment := self._current(origin)) is not None:
            assignment.window.complete(offsets)
        elif self.world.completes_for_others:
            for former in self.former:
                if former.origin == origin:
                    former.window.complete(offsets)

    def give_back(self, origin: RecordOrigin, offsets: list[int]) -> None:
        self.world.witness.checks["records given back"] += len(offsets)
        if (assignment := self._current(origin)) is not None:
            assignment.waiting += offsets

    def _current(self, origin: RecordOrigin) -> Assignment | None:
        assignment = self.assignments.get(origin.partition)
        return assignment if assignment is not None and assignment.origin == origin else None

    def committing(self) -> None:
        self.world.schedule(self.committing, self.world.now + self.world.rng.uniform(0.2, 3), node=self.node)
        if self.node.cut_until <= self.world.now:
            self.commit()

    def commit(self) -> None:
        former = self.former if self.world.completes_for_others else []
        for assignment in (*former, *self.assignments.values()):
            offset = assignment.window.to_commit()
            if offset is not None and self.world.kafka.commit(self.node, assignment.origin.partition, offset):
                assignment.window.mark_committed(offset)
