"""The consumer of one simulated node: it reads what it is assigned, completes what it was told, and commits now and then."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorate.cluster.engine.life.claimed_task import Ended, Record, needs_claim
from quorate.cluster.engine.life.events import Adopted, Arrived, Endings, Revoked
from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.kafka.consuming.offset_window import OffsetWindow
from quorate.cluster.values.records import RecordPlace
from quorate.executor import Task
from tests.claims.kafka import Stored

if TYPE_CHECKING:
    from tests.claims.node import Life


@dataclass(eq=False, slots=True)
class Assignment:
    place: RecordPlace
    window: OffsetWindow
    position: int
    claim_below: int  # what a former owner may have begun


class Reader:
    def __init__(self, life: Life) -> None:
        self.life, self.world = life, life.world
        self.assignments: dict[int, Assignment] = {}
        self.former: list[Assignment] = []  # for a mutant only

    def assigned(self, number: int, place: RecordPlace) -> None:
        partition = self.world.kafka.partitions[number]
        position = partition.committed
        claim_below = min(position + self.world.plan.window, len(partition.records))
        self.assignments[number] = Assignment(place, OffsetWindow(), position, claim_below)
        self.fetch(place)

    def revoked(self, number: int) -> None:
        assignment = self.assignments.pop(number, None)
        if assignment is not None:
            self.former.append(assignment)
            self.life.hear(Revoked(place=assignment.place))

    def fetch(self, place: RecordPlace) -> None:
        assignment = self.assignments.get(place.partition)
        if assignment is None or assignment.place != place or self.life.is_stopping:
            return
        self.world.act(lambda: self.fetch(place), self.world.now + self.world.chance.uniform(0.1, 1.0), life=self.life)
        log = self.world.kafka.partitions[place.partition].records
        for stored in log[assignment.position : assignment.position + self.world.chance.randint(1, 4)]:
            if self.life.core.is_isolating:
                return
            offset = assignment.position
            assignment.position += 1
            assignment.window.deliver([offset])
            self.read(assignment, stored, offset)

    def read(self, assignment: Assignment, stored: Stored, offset: int) -> None:
        world, key = self.world, stored.key
        terms = world.terms[key]
        task = Task(key, key, 0, "h", b"", "", 2)
        is_claimed = needs_claim(
            terms, after=stored.after, is_taken_over=offset < assignment.claim_below, is_marked=stored.is_marked
        )
        is_first_run = not needs_claim(terms, after=stored.after, is_taken_over=False, is_marked=stored.is_marked)
        deaths = 1 if is_claimed and is_first_run else stored.deaths
        record = Record(task, stored.after, assignment.place, offset, terms, b"%d" % stored.uncounted, deaths)
        executed = {key} if key in world.ledger.machine.executed and world.chance.random() < 0.7 else set()
        if is_claimed or key in self.life.core or executed or key in world.ledger.machine.executed:
            self.life.hear(Arrived(records=[record], executed=executed))
        elif key in self.life.withdrawing.state.unwanted:
            self.life.hear(Adopted(records=[record]))
            self.life.hear(Endings(endings=[Ended(key, Ending.CANCELLED)]))
        else:
            self.life.hear(Adopted(records=[record]))
            self.life.runners.offer(task._replace(attempt=1), 0)

    def complete(self, place: RecordPlace, offsets: list[int]) -> None:
        assignment = self.assignments.get(place.partition)
        if assignment is not None and assignment.place == place:
            assignment.window.complete(offsets)
        elif self.world.completes_for_others:
            for former in self.former:
                if former.place == place:
                    former.window.complete(offsets)

    def committing(self) -> None:
        self.world.act(self.committing, self.world.now + self.world.chance.uniform(0.2, 3), life=self.life)
        if self.life.cut_until <= self.world.now:
            self.commit()

    def commit(self) -> None:
        former = self.former if self.world.completes_for_others else []
        for assignment in (*former, *self.assignments.values()):
            offset = assignment.window.to_commit()
            if offset is not None and self.world.kafka.commit(self.life, assignment.place.partition, offset):
                assignment.window.mark_committed(offset)
