"""A total over all nodes is never exceeded, and nobody who wants a part waits for ever."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.limits.fair_shares import LocalUsage, divide_fairly, plan_share
from quorate.consensus import Share, ShareRow, operations
from tests.ledger_driver import Driver


@given(st.integers(0, 50), st.dictionaries(st.integers(1, 99), st.integers(0, 20), max_size=6), st.integers(0, 9))
def test_all_is_given_out_and_equally(total: int, wants: dict[int, int], rotation: int) -> None:
    parts = divide_fairly(total, wants, rotation)
    assert sum(parts.values()) == min(total, sum(wants.values()))
    assert all(parts[one] <= wants[one] for one in wants)
    short = [parts[one] for one in wants if parts[one] < wants[one]]
    assert not short or max(parts.values()) - min(short) <= 1


class Node:
    """As `SharedTotals` and an executor do it: the limit of one look governs until the next."""

    def __init__(self, session: int) -> None:
        self.session, self.mine = session, Share(0, 0)
        self.queued = self.running = self.limit = self.ran = 0

    def look(self, ledger: Driver, total: int, rotation: int, rng: Random) -> None:
        shares = ledger.machine.shares.of("charge")
        others = {one: share for one, share in shares.items() if one != self.session}
        used = LocalUsage(self.queued, self.running, self.limit)
        asked = plan_share(total, self.session, self.mine, others, used, rotation)
        self.queued += rng.choice((0, 0, 3))
        self.work(rng)  # the executor hears of its limit a moment later
        self.limit = asked.limit
        if self.mine != (asked.amount, asked.wanted):
            row = ShareRow("charge", total, asked.amount, asked.wanted)
            [held] = ledger.do(operations.share([row]), self.session)
            self.mine = Share(held, asked.wanted)

    def work(self, rng: Random) -> None:
        ended = rng.randint(0, self.running)
        self.running, self.ran = self.running - ended, self.ran + ended
        begun = min(self.queued, max(0, self.limit - self.running))
        self.running, self.queued = self.running + begun, self.queued - begun


@given(st.integers(1, 7), st.integers(2, 5), st.integers())
def test_nodes_that_come_and_go_never_run_more_than_the_total(total: int, count: int, seed: int) -> None:
    ledger, rng = Driver(), Random(seed)
    nodes = {name: Node(ledger.open(name)) for name in map(str, range(count))}
    for step in range(300):
        name, node = rng.choice(list(nodes.items()))
        match rng.randrange(20):
            case 0:
                node.queued += rng.randint(1, 30)
            case 1:  # it died, and all that it ran; another one has its place
                ledger.close(node.session)
                nodes[name] = Node(ledger.open(name))
            case _:
                node.work(rng) if rng.random() < 0.5 else node.look(ledger, total, step // 20, rng)
        assert sum(one.running for one in nodes.values()) <= total


@pytest.mark.parametrize("total", [1, 2, 7])
def test_each_of_three_busy_nodes_gets_its_part(total: int) -> None:
    ledger, rng = Driver(), Random(1)
    nodes = [Node(ledger.open(name)) for name in "abc"]
    for node in nodes:
        node.queued = 100_000
    for step in range(3000):
        for node in nodes:
            node.look(ledger, total, step // 20, rng)
            node.work(rng)
    runs = sorted(node.ran for node in nodes)
    assert runs[0] > 0.7 * runs[-1], runs
    assert sum(runs) > 0.25 * total * 3000, "places stand empty"


def test_nothing_is_given_back_that_nobody_wants() -> None:
    mine, others = Share(5, 5), {2: Share(0, 0)}
    assert plan_share(5, 1, mine, others, LocalUsage(0, 0, 5), 0) == (5, 5, 5)
    others = {2: Share(0, 3)}
    assert plan_share(5, 1, mine, others, LocalUsage(0, 2, 5), 0) == (2, 5, 2)
    assert plan_share(5, 1, mine, others, LocalUsage(0, 2, 2), 0) == (2, 2, 2)
