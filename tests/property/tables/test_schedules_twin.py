"""The table of schedules against a naive twin: for each schedule a plain record of what was fired, stored and skipped. And two replicas
against each other, one of which begins with a snapshot."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState, Skipped
from quorate.cluster.node.schedules.schedules_table import (
    SchedulesTable,
    add,
    confirm,
    fire,
    pause,
    remove,
    resume,
    run,
)
from quorate.cluster.values.schedule import Schedule
from quorate.consensus import CommandRefused, Context
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine

NAMES = ("a", "b", "c")
MAX = 2
KEYS = 1000  # handed out

names = st.sampled_from(NAMES)
schedules = st.builds(
    Schedule,
    name=names,
    handler=st.sampled_from(["h", "g"]),
    arguments=st.just(b""),
    every_ms=st.sampled_from([0, 1000]),
    at_ms=st.sampled_from([0, 50]),
    overlap=st.sampled_from(["allow", "skip"]),
)


@dataclass(frozen=True)
class Step:
    """A number in place of what the table alone can say: which decision a `fire` follows, which firing a `confirm` names."""

    verb: str
    name: str
    number: int = 0
    schedule: Schedule | None = None


steps = st.one_of(
    st.builds(lambda one, number: Step("add", one.name, number, one), schedules, st.integers(0, 1)),
    st.builds(Step, st.sampled_from(["remove", "pause", "resume", "run"]), names),
    st.builds(Step, st.sampled_from(["fire", "stale", "confirm"]), names, st.integers(0, 3)),
    st.builds(Step, st.sampled_from(["fire", "confirm"]), st.just("a"), st.integers(2, 3)),
)


@dataclass
class Naive:
    schedule: Schedule
    decided_through_ms: int
    is_paused: bool = False
    fired: list[Firing] = field(default_factory=list)
    stored: list[Firing] = field(default_factory=list)  # in the order in which that was told


class Drawn:
    """Turns steps into commands, with fresh keys, at a time that only grows."""

    def __init__(self) -> None:
        self.now_ms = 0
        self._key = 0

    def command(self, step: Step, state: ScheduleState | None) -> list[Any]:
        self.now_ms += 2  # less than a decision goes on: the clock of its leader may be ahead
        match step.verb:
            case "add":
                assert step.schedule is not None
                return add(step.schedule, "me", is_replacing=bool(step.number))
            case "remove":
                return remove(step.name)
            case "pause" | "resume":
                return (pause if step.verb == "pause" else resume)(step.name, "me")
            case "run":
                return run(step.name, self.key())
            case "confirm":
                waiting = () if state is None else state.open[: step.number]
                return confirm(step.name, [one.key for one in waiting])
            case _:
                known = state or ScheduleState(
                    schedule=Schedule(name=step.name, handler="h", arguments=b""),
                    number=1,
                    who="",
                    added_ms=0,
                    changed_ms=0,
                    decided_through_ms=0,
                )
                first_ms = known.decided_through_ms + 1
                firings = [Firing(first_ms + n, self.key()) for n in range(step.number)]
                command = fire(known, first_ms + 5, firings, Skipped(first_ms, first_ms + 1, "misfire"))
                if step.verb == "stale":
                    command[4] -= 1
                return command

    def key(self) -> int:
        self._key += 1
        return self._key


def expected(naive: dict[str, Naive], step: Step, command: list[Any], now_ms: int) -> bool:
    """Does to `naive` what the command should do. False: it should be refused."""
    one = naive.get(step.name)
    if step.verb == "add":
        told = step.schedule
        assert told is not None
        if one is not None and one.schedule == told:
            return True
        if one is not None and not step.number:
            return False
        if one is None and len(naive) == MAX:
            over = [name for name, each in naive.items() if is_over(each)]
            if not over:
                return False
            del naive[over[0]]
        begins_ms = 0 if told.at_ms else now_ms
        if one is None:
            naive[step.name] = Naive(told, begins_ms)
        else:
            before, one.schedule = one.schedule, told
            if any(getattr(before, name) != getattr(told, name) for name in ("cron", "every_ms", "at_ms", "zone")):
                one.decided_through_ms = begins_ms if told.at_ms else max(now_ms, one.decided_through_ms)
        return True
    if one is None:
        return False
    match step.verb:
        case "remove":
            del naive[step.name]
        case "pause":
            one.is_paused = True
        case "resume":
            if one.is_paused and not one.schedule.at_ms:
                one.decided_through_ms = max(one.decided_through_ms, now_ms)
            one.is_paused = False
        case "run":
            if one.schedule.overlap == "skip" and one.fired:  # nothing is ever executed here
                return False
            one.fired.append(Firing(now_ms, command[3]))
        case "fire":
            one.fired += [Firing(*pair) for pair in zip(command[7][::2], command[7][1::2], strict=True)]
            one.decided_through_ms = command[5]
        case "stale":
            return False
        case "confirm":
            one.stored += [each for each in one.fired if each.key in command[3] and each not in one.stored]
    return True


def is_over(one: Naive) -> bool:
    return 0 < one.schedule.at_ms <= one.decided_through_ms and len(one.stored) == len(one.fired)


def entry(seq: int, time_ms: int, command: list[Any]) -> bytes:
    return encode_entry(Entry(7, seq, 0, time_ms, [command]))


@given(st.lists(steps, max_size=40), st.integers(0, 40))
def test_the_table_is_as_its_naive_twin_and_as_a_replica_from_a_snapshot(given_steps: list[Step], at: int) -> None:
    tables = [SchedulesTable(schedules_max=MAX) for _ in range(3)]
    machines = [LedgerMachine([table]) for table in tables[:2]]
    opens = [Opcode.OPEN_SESSION, "a:1", machines[0].sessions.next_nonce("a:1")]
    for machine in machines:
        machine.blocks.next_key = KEYS
        machine.apply(entry(1, 0, opens), 1)
    naive: dict[str, Naive] = {}
    drawn = Drawn()
    for seq, step in enumerate(given_steps, 2):
        command = drawn.command(step, tables[0].get(step.name))
        data = entry(seq, drawn.now_ms, command)
        answers = [machine.apply(data, 1).answers for machine in machines]
        assert answers[0] is not None
        assert isinstance(answers[0][0], dict) != expected(naive, step, command, drawn.now_ms), step
        if seq == min(at, len(given_steps)) + 1:
            late = LedgerMachine([tables[2]])
            late.load(list(machines[0].freeze()))
            machines.append(late)
        assert len({machine.hash for machine in machines}) == 1
        states = tables[0].states()
        assert list(states) == list(naive)
        for name, one in naive.items():
            state = states[name]
            waiting = tuple(each for each in one.fired if each not in one.stored)
            assert (state.schedule, state.decided_through_ms, state.is_paused) == (
                one.schedule,
                one.decided_through_ms,
                one.is_paused,
            )
            assert (state.open, state.fired) == (waiting, len(one.fired))
            assert state.last == (one.stored[-1] if one.stored else None)
            assert state.is_over == is_over(one)
    assert all(table.states() == tables[0].states() for table in tables[: len(machines)])


plain_data = st.recursive(
    st.none() | st.booleans() | st.integers(-(1 << 63), (1 << 64) - 1) | st.floats() | st.text() | st.binary(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=12,
)


@given(st.lists(plain_data, max_size=7), st.sampled_from(["add", "run", "fire", "confirm", "pause", "remove"]))
def test_no_data_whatever_makes_it_raise_anything_but_a_refusal(fields: list[Any], verb: str) -> None:
    machine = LedgerMachine()
    machine.blocks.next_key = KEYS
    where = Context(proposer=1, time_ms=5, sessions=machine.sessions, blocks=machine.blocks, executed=machine.executed)
    table = SchedulesTable()
    schedule = Schedule(name="a", handler="h", arguments=b"", every_ms=1000)
    table.apply(add(schedule, "me", is_replacing=False), where)
    before = table.states()
    for command in (
        [67, *fields],
        [67, verb, *fields],
        [67, verb, "a", *fields],
        [67, "add", fields, "me", True],
        [67, "fire", "a", 1, 5, 9, None, fields],
        [67, "fire", "a", 1, 5, 9, fields, []],
        [67, "confirm", "a", fields],
    ):
        try:
            table.apply(command, where)
        except CommandRefused:
            assert table.states() == before
        before = table.states()
