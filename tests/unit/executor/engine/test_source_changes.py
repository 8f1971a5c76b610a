"""Tasks and runners follow the versions of their handlers."""

from __future__ import annotations

from dataclasses import replace

from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.source_changes import SWEEP_S, SourceChanges
from quorate.executor.engine.source_versions import SourceVersions
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source, of_modules
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Send, Start
from quorate.executor.scheduling.scheduler import Scheduler, SchedulerSettings
from quorate.executor.values.task import Status, Task

FIRST = of_modules(("shop",))
SECOND = replace(FIRST, version="2")
PAY, MAIL = Handler(name="pay"), Handler(name="mail")


class World:
    """The cores of an executor. Runners start at once and declare `pay` and `mail`."""

    def __init__(self) -> None:
        known = self.table = HandlerTable({})
        self.now = 0.0
        self.scheduler = Scheduler(
            Labels(known.handlers_and_checks),
            known.handlers_and_checks,
            SchedulerSettings(workers=1, cores=2),
            source=FIRST,
        )
        self.outcomes = OutcomeTracker(self.scheduler)
        sources = SourceVersions(FIRST)
        at_least_once = Guarantee.AT_LEAST_ONCE
        self.changes = SourceChanges(sources, known, self.scheduler, self.outcomes, at_least_once, lambda: True)
        self.loaded: dict[int, Source] = {}
        self.sent: list[Send] = []
        self.turn()

    def turn(self) -> None:
        self.now += SWEEP_S
        self.changes.turn(self.now)
        while told := self.scheduler.instructions(self.now):
            for each in told:
                if isinstance(each, Start):
                    self.loaded[each.runner] = each.source
                    self.changes.loaded(each.source, [PAY, MAIL], self.now)
                    self.scheduler.ready(each.runner, self.now)
                elif isinstance(each, Send):
                    self.sent.append(each)

    def offer(self, handler: str, *seqs: int) -> None:
        self.scheduler.offer([Task(seq, seq, 1, handler, b"") for seq in seqs], self.now)
        self.turn()

    def end_all(self) -> None:
        """All that was sent is done, until nothing is."""
        while self.sent:
            batch = self.sent.pop(0)
            numbers = [*range(batch.first, batch.first + len(batch.tasks))]
            self.outcomes.done(batch.runner, numbers, [], self.now)
            self.turn()


def test_a_handler_that_did_well_in_the_new_version_is_not_held_back_for_one_that_nobody_calls() -> None:
    world = World()
    world.changes.add(SECOND, world.now)
    world.turn()
    assert world.scheduler.backlog.unproven == {"pay", "mail"}
    world.offer("pay", 1)
    assert world.loaded[world.sent[-1].runner] == SECOND
    world.end_all()
    assert world.scheduler.backlog.unproven == {"mail"}


def test_only_changed_declarations_are_applied_again() -> None:
    world = World()
    applied = world.table.handlers["pay"]
    world.changes.loaded(FIRST, [PAY, MAIL], world.now)
    assert world.table.handlers["pay"] is applied
    world.changes.loaded(FIRST, [replace(PAY, timeout_s=3.0)], world.now)
    assert [(each.name, each.timeout_s) for each in world.table.handlers.values()] == [("pay", 3.0)]


def test_what_a_dying_runner_gives_back_of_a_withdrawn_handler_ends_too() -> None:
    world = World()
    world.offer("pay", *range(1, 6))
    (first, *_), waiting = world.sent, 5 - len(world.sent)
    world.changes.disable("modules", world.now)
    assert [outcome.status for outcome in world.outcomes.take()[0]] == [Status.UNKNOWN_HANDLER] * waiting
    world.outcomes.recalled(first.runner, [first.first], world.now)
    world.turn()
    world.turn()
    assert [(one.seq, one.status) for one in world.outcomes.take()[0]] == [(1, Status.UNKNOWN_HANDLER)]
