"""A rate holds, and blocks no longer than its period, whatever the wall clocks do."""

from __future__ import annotations

import pytest

from quorate import Limit
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.permits.account import Account, Take
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from tests.unit.cluster.dispatch.test_permits import Ledger

START_MS, HOUR_S, YEAR_S = 1_800_000_000_000, 3600, 365 * 86_400
PERIOD_S = HOUR_S + HOUR_S // 64 + 1  # with the rounding
ORIGIN = RecordOrigin(QueueId("a"), "tasks", 0, 1)
[NEED] = needs_of("a", "", [Limit("hourly", rate=100, per="hour", weighted=True)], OperatorRules(), "")


class Cluster:
    """Nodes whose replicas apply every command immediately. `now` is the true time."""

    def __init__(self) -> None:
        self.now, self.log, self.nodes = 0.0, [], []

    def start(self, error_s: int = 0, snapshot: list[bytes] | None = None) -> Node:
        node = Node(self, error_s)
        if snapshot:
            node.ledger.table.load(snapshot, PermitsTable.version)
        for command in () if snapshot else self.log:
            node.ledger.apply(command)
        self.nodes.append(node)
        node.account.open(len(self.log) + len(self.nodes))
        self.wait(0)
        return node

    def wait(self, seconds: float) -> None:
        """Let time pass, and commit commands until no node has another."""
        self.now, committed = self.now + seconds, -1
        while committed < (committed := len(self.log)):
            for node in self.nodes:
                node.account.tick(self.now, node.wall_ms)
                if sent := node.account.next_command(self.now, node.wall_ms):
                    self.log.append(sent[1])
                    [answer] = {tuple(each.ledger.apply(sent[1])) for each in self.nodes}
                    node.answers += node.account.answered(sent[0], answer, self.now)


class Node:
    def __init__(self, cluster: Cluster, error_s: int) -> None:
        self.cluster, self.error_s, self.ledger, self.answers = cluster, error_s, Ledger(), []
        self.account = Account(self.ledger.table)

    @property
    def wall_ms(self) -> int:
        return START_MS + int(1000 * (self.cluster.now + self.error_s))

    def run(self, cost: int) -> bool:
        """Ask the ledger for a task's units, spend them if they are granted, and return whether they were."""
        self.cluster.wait(0)
        predicted = self.account.free(NEED, self.wall_ms) >= cost
        self.account.request(Take(None, [cost], [NEED], self.account.next_position(self.wall_ms)))
        self.cluster.wait(0)
        _, granted = self.answers.pop()
        assert predicted == granted
        if granted:
            permits = TaskPermits(self.account)
            permits.issue(ORIGIN, 0, 1, cost, [NEED])
            permits.ran([(1, 0.0)], self.wall_ms)
            self.cluster.wait(0)
        return bool(granted)


def assert_used_up_for_one_period(cluster: Cluster) -> None:
    for wait_s in (0, HOUR_S - 1):
        cluster.wait(wait_s)
        assert not any(node.run(1) for node in cluster.nodes)
    cluster.wait(PERIOD_S - HOUR_S + 1)
    assert cluster.nodes[-1].run(100)


@pytest.mark.parametrize("step_s", [-YEAR_S, -200, 200, YEAR_S])
def test_a_step_of_the_clock_does_not_refill_a_rate(step_s: int) -> None:
    cluster = Cluster()
    other, node = cluster.start(), cluster.start()
    assert other.run(100)
    node.error_s = step_s
    assert_used_up_for_one_period(cluster)


@pytest.mark.parametrize("step_s", [-YEAR_S, -200, 200, YEAR_S])
def test_units_that_were_spent_while_the_clock_was_wrong_return_after_one_period(step_s: int) -> None:
    cluster = Cluster()
    _, node = cluster.start(), cluster.start()
    node.error_s = step_s
    assert node.run(100)
    node.error_s = 0
    assert_used_up_for_one_period(cluster)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(("before_s", "after_s"), [(0, -YEAR_S), (YEAR_S, 0)])
def test_a_restart_with_an_earlier_clock_does_not_refill_a_rate(
    before_s: int, after_s: int, has_snapshot: bool
) -> None:
    cluster = Cluster()
    assert cluster.start(before_s).run(100)
    pieces = list(cluster.nodes.pop().ledger.table.freeze())
    cluster.start(after_s, pieces if has_snapshot else None)
    assert_used_up_for_one_period(cluster)


def test_a_node_that_joins_with_an_earlier_clock_gets_the_time_from_the_others() -> None:
    cluster = Cluster()
    assert cluster.start().run(1)
    cluster.wait(5 * HOUR_S)
    assert cluster.start(-YEAR_S).run(100)
    assert_used_up_for_one_period(cluster)


def test_a_node_that_joins_with_a_later_clock_does_not_block_the_others() -> None:
    cluster = Cluster()
    cluster.start()
    assert cluster.start(YEAR_S).run(100)
    cluster.nodes.pop()
    assert_used_up_for_one_period(cluster)


def test_nodes_with_correct_clocks_send_nothing_while_idle() -> None:
    cluster = Cluster()
    _, node = cluster.start(), cluster.start()
    node.run(1)
    committed = len(cluster.log)
    cluster.wait(HOUR_S)
    assert len(cluster.log) == committed
