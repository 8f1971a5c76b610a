"""Leaders come, go, and do not know that they are none any more; answers are lost, clocks differ and jump: each fire time is one task.

Three nodes do what `scheduler.py` does, on the real ledger machine, and may be cut off at every step or go on with what they knew. Any of
them may act at any time, which is worse than Raft allows. In the end one of them works undisturbed.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from quorate.cluster.node.schedules.agenda import Agenda
from quorate.cluster.node.schedules.firing_decision import decide, fire_times_of, storable
from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, add, confirm, fire
from quorate.cluster.values.schedule import Schedule
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine

SEEDS = 30
STEPS = 1500
START_MS = 1_000_000


class World:
    """The ledger, Kafka's records as (schedule, fire time) -> keys, and the hour."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.now_ms = START_MS
        self.table = SchedulesTable()
        self.machine = LedgerMachine([self.table])
        self.machine.apply(
            encode_entry(Entry(7, 1, 0, 0, [[Opcode.OPEN_SESSION, "a:1", self.machine.sessions.next_nonce("a:1")]])), 1
        )
        self.machine.blocks.next_key = 1 << 40
        self.records: dict[tuple[str, int], set[int]] = {}
        self._seq, self._key = 1, 0

    def propose(self, command: list[Any]) -> None:
        """Refusals are heard of as little as answers: the table says what holds."""
        self._seq += 1
        self.machine.apply(encode_entry(Entry(7, self._seq, 0, self.now_ms, [command])), 1)

    def key(self) -> int:
        self._key += 1
        return self._key


def leading(world: World, clock_ms: int) -> Iterator[None]:
    """One life as leader. `clock_ms`: how far its clock is ahead. Each `yield` is where it may be cut off, or wait while others act."""
    agenda = Agenda()
    while True:
        agenda.follow(world.table.states())
        yield
        now_ms = world.now_ms + clock_ms
        for entry in agenda.due(now_ms, 10):
            found = decide(entry.state, entry.times, now_ms, lambda key: True)
            yield
            if found is not None:
                firings = [Firing(time_ms, world.key()) for time_ms in found.times]
                world.propose(fire(entry.state, found.through_ms, firings, found.skipped))
                yield
        agenda.follow(world.table.states())
        waiting: list[tuple[str, Firing]] = []
        for name in sorted(agenda.open):
            state = world.table.get(name)
            assert state is not None
            waiting += [(name, firing) for firing in storable(state, lambda key: True)]
        for name, firing in waiting:
            yield
            world.records.setdefault((name, firing.time_ms), set()).add(firing.key)
            yield
            world.propose(confirm(name, [firing.key]))


def schedules() -> list[Schedule]:
    told: dict[str, Any] = {"handler": "h", "arguments": b"", "misfire": "all"}
    return [
        Schedule(name="second", every_ms=1000, **told),
        Schedule(name="queued", every_ms=3000, overlap="queue", **told),
        Schedule(name="jitter", every_ms=5000, jitter_ms=4000, **told),
        Schedule(name="once", at_ms=START_MS + 30_000, **told),
    ]


@pytest.mark.parametrize("seed", range(SEEDS))
def test_each_fire_time_is_one_task_whoever_leads(seed: int) -> None:
    world = World(seed)
    for schedule in schedules():
        world.propose(add(schedule, "me", is_replacing=False))
    nodes: dict[int, Iterator[None]] = {}
    for _ in range(STEPS):
        node = world.random.randrange(3)
        if node not in nodes or world.random.random() < 0.02:
            nodes[node] = leading(world, world.random.choice([0, 0, -2000, 700, 5000]))
        next(nodes[node])
        world.now_ms += world.random.choice([0, 0, 20, 100, 400])
    last = leading(world, 0)
    world.now_ms += 10_000
    for _ in range(2000):
        next(last)
    for name, state in world.table.states().items():
        assert (state.open, state.skipped) == ((), None)
        expected = times_until(state)
        assert len(expected) > 20 or state.is_over
        stored = {time_ms: keys for (one, time_ms), keys in world.records.items() if one == name}
        assert sorted(stored) == expected
        assert all(len(keys) == 1 for keys in stored.values())
    keys = [key for each in world.records.values() for key in each]
    assert len(keys) == len(set(keys))


def times_until(state: ScheduleState) -> list[int]:
    found = []
    for time_ms in fire_times_of(state).after(0 if state.schedule.at_ms else state.added_ms):
        if time_ms > state.decided_through_ms:
            break
        found.append(time_ms)
    return found
