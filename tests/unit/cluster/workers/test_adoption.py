"""A new host adopts exactly the runs for which the worker has a genuine ticket and the ledger a claim."""

from __future__ import annotations

import pytest

from quorate.cluster.node.flow.adoption import (
    AdoptedRun,
    Ticket,
    missing_claims,
    open_ticket,
    open_tickets,
    plan_adoption,
    seal_ticket,
)
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.workers.protocol import Held
from quorate.consensus import operations
from tests.unit.cluster.workers.worker_ledger import SEAL, WorkerLedger

SESSION = 2
TICKET = Ticket(7, 1, SESSION, QueueId("send", tenant="acme"), b"record")


@pytest.fixture
def ledger():
    ledger = WorkerLedger()
    ledger.declare()
    ledger.claim(ledger.attach(), 7)
    return ledger


def held(ticket=TICKET, seal=SEAL):
    return Held(seal_ticket(ticket, seal), False, False)


def plan(held, seal, session, ledger):
    return plan_adoption(open_tickets(held, seal), session, ledger)


def test_a_run_with_a_ticket_is_adopted_and_a_claim_without_one_is_released(ledger):
    ledger.claim(SESSION, 8)
    shown = Held(seal_ticket(TICKET, SEAL), True, False)
    assert plan([shown], SEAL, SESSION, ledger) == ([AdoptedRun(TICKET, False, True, False)], [(8, 1)])


def test_any_change_makes_a_ticket_invalid():
    sealed = seal_ticket(TICKET, SEAL)
    changed = [sealed[:at] + bytes([byte ^ 1]) + sealed[at + 1 :] for at, byte in enumerate(sealed)]
    assert open_ticket(sealed, SEAL) == TICKET
    assert {open_ticket(each, SEAL) for each in (*changed, b"", sealed[:-1], sealed + b"\0")} == {None}


def test_a_forged_ticket_gives_no_access_to_the_task_of_another_worker(ledger):
    other = ledger.attach(identity=b"b", seal=b"other")
    assert plan([held(), held(seal=b"guessed")], b"other", other, ledger) == ([], [])


@pytest.mark.parametrize("end", [operations.fail([(7, 1)]), operations.execute([(7, 1)], "done")])
def test_a_run_whose_outcome_is_recorded_is_dropped(ledger, end):
    ledger.act(SESSION, 1, end)
    assert plan([held()], SEAL, SESSION, ledger) == ([], [])


def test_the_ticket_of_an_earlier_attempt_does_not_adopt_a_later_one(ledger):
    ledger.act(SESSION, 1, operations.fail([(7, 1)]))
    ledger.act(SESSION, 1, operations.claim([(7, 1)]))
    assert plan([held()], SEAL, SESSION, ledger) == ([], [(7, 2)])


def test_a_run_of_a_closed_session_is_adopted_until_it_is_taken_over(ledger):
    ledger.close(SESSION)
    session = ledger.attach(2)
    assert [run.ticket for run in plan([held()], SEAL, session, ledger).runs] == [TICKET]
    ledger.claim(ledger.attach(identity=b"b"), 7)
    assert plan([held()], SEAL, session, ledger) == ([], [])


def test_a_run_without_a_claim_is_claimed_and_adopted_under_that_claim(ledger):
    late, missing = TICKET._replace(is_claimed=False), TICKET._replace(key=8, is_claimed=False)
    shown = open_tickets([held(late), held(missing)], SEAL)
    assert missing_claims(shown, ledger) == [(8, 0)]
    ledger.act(SESSION, 1, operations.release([(7, 1)]))
    ledger.claim(SESSION, 7)
    ledger.claim(SESSION, 8)
    assert [run.ticket[:2] for run in plan_adoption(shown, SESSION, ledger).runs] == [(7, 2), (8, 1)]


def test_a_first_run_is_not_adopted_under_the_claim_of_its_retry_or_of_another_worker(ledger):
    ledger.act(SESSION, 1, operations.fail([(7, 1)]))
    ledger.act(SESSION, 1, operations.claim([(7, 1)]))
    ledger.claim(ledger.attach(identity=b"b"), 8)
    shown = [held(TICKET._replace(key=key, is_claimed=False)) for key in (7, 8)]
    assert plan(shown, SEAL, SESSION, ledger) == ([], [(7, 2)])
