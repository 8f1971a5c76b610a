"""Tasks that finish one at a time share their ledger calls and the turns of the flow thread."""

from __future__ import annotations

from collections import Counter

from quorate.cluster.node.flow.executor_flow import ExecutorFlow
from quorate.consensus.ledger.commands import Opcode
from tests.dispatch import handing_on
from tests.dispatch.ledger import Replica
from tests.dispatch.run import simulated


def calls_by_turn(scenario, monkeypatch):
    """Play a scenario, and return the opcodes that were proposed at each moment."""
    calls, propose = {}, Replica.propose

    def record(self, operation):
        calls.setdefault(self._world.now, []).append(operation.command(self.session)[0])
        return propose(self, operation)

    monkeypatch.setattr(Replica, "propose", record)
    with simulated(scenario) as world:
        world.run()
    return list(calls.values())


def test_a_successor_is_claimed_together_with_the_mark_of_its_predecessor(monkeypatch):
    turns = calls_by_turn(handing_on.chain(1, tasks=30), monkeypatch)
    assert turns.count([Opcode.EXECUTE_CLAIMED, Opcode.CLAIM]) >= 27


def test_a_backlog_under_a_concurrency_limit_needs_no_call_for_most_tasks(monkeypatch):
    calls = Counter(opcode for turn in calls_by_turn(handing_on.limited_backlog(1), monkeypatch) for opcode in turn)
    assert Opcode.CLAIM not in calls
    assert calls.total() < 200 / 2


def test_a_backlog_of_short_tasks_is_dispatched_several_at_a_time(monkeypatch):
    sizes, deliver = [], ExecutorFlow._deliver

    def record(self, deliveries, now):
        sizes.extend([sum(len(records.offsets) for records, _ in deliveries)] * bool(deliveries))
        deliver(self, deliveries, now)

    monkeypatch.setattr(ExecutorFlow, "_deliver", record)
    with simulated(handing_on.short_backlog(1)) as world:
        world.run()
    assert sum(sizes) / len(sizes) > 1.25  # the turns for writes and marks take single tasks
