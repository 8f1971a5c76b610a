"""What waits for others of its tenant still hears what operators say."""

from __future__ import annotations

import pytest

from quorate.cluster.engine.load.tenant_queues import WAITS_MAX_S
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.node.flow.tenant_gate import LOOK_S, TenantGate
from quorate.cluster.values.envelope import TENANT, Envelope, decode_envelope, encode_envelope
from quorate.cluster.values.refusals import encode_new_task
from quorate.cluster.values.task import NewTask
from quorate.consensus import Share
from quorate.executor import Task, encode_arguments

pytestmark = pytest.mark.unit

SESSION = 7
LIMITED = OperatorRules(tenants={"charge": 1})


class World:
    def __init__(self) -> None:
        self.rules, self.unwanted = LIMITED, set[int]()
        self.gate = TenantGate(lambda: self.rules, self.record, self.unwanted.__contains__, lambda: None)

    def record(self, key: int) -> bytes:
        return encode_envelope(Envelope(handler="charge", arguments=b"", options={TENANT: "acme"} if key < 100 else {}))

    def sort(self, *keys: int, now: float, session: int = SESSION) -> tuple[list[int], list[int], list[int]]:
        """Keys that begin, are put aside, are judged again."""
        tasks = [Task(key, key, 1, "charge", b"", lease=SESSION) for key in keys]
        begin, aside, again = ([task.key for task in part] for part in self.gate.sort(tasks, session, now))
        return begin, aside, again

    def allot(self) -> None:
        self.gate.allot(lambda queues: queues.allot(SESSION, lambda _: Share(1, 1), [], lambda _: {}, 0))


def test_one_begins_when_the_one_before_it_has_ended() -> None:
    world = World()
    assert world.sort(1, 2, 100, now=0.0) == ([100], [], [])
    assert world.gate.waits(1)
    world.allot()
    assert world.sort(now=0.1) == ([1], [], [])
    assert world.sort(now=0.2) == ([], [], [])
    world.gate.ended([1, 100])
    assert world.sort(now=0.3) == ([2], [], [])


def test_what_waits_hears_of_cancels_pauses_purges_and_of_the_end_of_the_limit() -> None:
    world = World()
    world.sort(1, 2, 3, now=0.0)
    world.unwanted.add(2)
    assert world.sort(now=LOOK_S) == ([2], [], [])
    world.rules = OperatorRules(tenants=LIMITED.tenants, purged_handlers={"charge": 5})
    assert world.sort(now=2 * LOOK_S) == ([], [], [1, 3])
    assert world.sort(1, now=2 * LOOK_S) == ([], [], [])
    world.rules = OperatorRules(tenants=LIMITED.tenants, paused={"charge"})
    assert world.sort(now=3 * LOOK_S) == ([], [], [1])
    assert world.sort(1, now=4 * LOOK_S) == ([], [1], [])
    world.rules = LIMITED
    world.sort(1, now=5 * LOOK_S)
    world.rules = OperatorRules()
    assert world.sort(now=6 * LOOK_S) == ([1], [], [])


def test_it_is_put_aside_after_a_while_and_with_the_session_that_claimed_it() -> None:
    world = World()
    world.sort(1, now=0.0)
    assert world.sort(now=WAITS_MAX_S) == ([], [1], [])
    world.sort(2, now=WAITS_MAX_S)
    assert world.sort(now=WAITS_MAX_S + LOOK_S, session=SESSION + 1) == ([], [2], [])


def test_the_record_tells_tenants_apart_only_where_that_is_needed() -> None:
    def tenant(name: str, *, is_limited: bool) -> object:
        task = NewTask(handler="charge", arguments=encode_arguments((), {}), tenant=name)
        return decode_envelope(encode_new_task(task, {}, 1, 0, is_limited=is_limited)).options.get(TENANT)

    assert tenant("acme", is_limited=False) is None
    assert tenant("", is_limited=True) is None
    assert tenant("acme", is_limited=True) == tenant("acme", is_limited=True) != tenant("bell", is_limited=True)
