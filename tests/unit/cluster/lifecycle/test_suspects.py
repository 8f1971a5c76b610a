"""The search for a task that kills its node: how each recorded death changes a suspect's next run."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorate.cluster.node.lifecycle.suspects import GROUP_MAX, Interruption, Verdict, judge, probation_s
from quorate.cluster.node.retries.retry_record import Suspicion
from quorate.consensus import operations
from quorate.consensus.key_reads import KeyReads
from tests.ledger_driver import Driver


def search(claims: int, *, kills_after_s: float = 0.0, deaths_max: int = 3) -> list[Suspicion]:
    """Return a poison task's records, if its node has this many claims at each death."""
    verdict, found = judge(Suspicion(), Interruption(2, claims), deaths_max), []
    while not verdict.is_poison:
        found.append(verdict.suspicion)
        was_cleared = kills_after_s > probation_s(verdict.suspicion)
        verdict = judge(verdict.suspicion, Interruption(1, claims, was_cleared), deaths_max)
    return found


@pytest.mark.parametrize(
    ("claims", "groups"), [(1, [1]), (2, [1, 1]), (20, [10, 5, 2, 1, 1]), (5000, [GROUP_MAX, 32, 16, 8, 4, 2, 1, 1])]
)
def test_each_death_halves_the_group(claims: int, groups: list[int]) -> None:
    assert [each.group for each in search(claims)] == groups


def test_a_task_that_kills_its_node_slowly_gets_longer_probations_until_it_is_found() -> None:
    assert [probation_s(each) for each in search(1, kills_after_s=600)] == [5, 20, 80, 320, 1280]


def test_a_cleared_suspect_is_not_blamed_and_waits_for_no_other() -> None:
    last_chance = Suspicion(5, group=1, has_died_alone=True)
    assert judge(last_chance, Interruption(1, 1, was_cleared=True), 3) == Verdict(Suspicion(6, group=0, clearances=1))


def test_the_search_begins_only_when_the_retry_policy_allows_one_more_death() -> None:
    assert [(each.deaths, each.group) for each in search(1, deaths_max=5)] == [(2, 0), (3, 0), (4, 1)]


def test_a_closed_session_remembers_its_number_of_claims_while_they_are_taken_over() -> None:
    ledger, reads = Driver(), KeyReads()
    reads._raft = SimpleNamespace(ledger=ledger.machine)
    dead, living = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(1, 0), (2, 0), (3, 0)]), dead)
    ledger.close(dead)
    ledger.do(operations.claim([(1, 0), (2, 0)]), living)
    ledger.close(dead)
    assert [(each.claims, each.claims_at_close) for each in reads.sessions()] == [(1, 3), (2, 0)]
