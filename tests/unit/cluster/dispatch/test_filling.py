"""A batch fills in the index, and is delivered when it is full or has waited long enough."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from quorate.cluster.node.dispatch.instructions import Deliver, Instruction, Send, TierResult
from quorate.cluster.node.dispatch.loans.loan_messages import Ask, Loan, Offers, Settle, decode_message
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.values.formats.envelope import FAILURES, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.cluster.values.timings import GATHER_GAP_S
from quorate.consensus import Claim, ClaimState
from quorate.executor import Batch
from quorate.executor.retries import REPEATED, SHARED
from tests.dispatch.one_node import Capacity, OneNode, only

BULK, SIZE, WAIT_S = QueueId("bulk"), 10, 5.0
VALUE = encode_envelope(Envelope(handler="bulk", arguments=b""))


@pytest.fixture
def node() -> OneNode:
    one = OneNode(cache_bytes=64 << 20)
    one.state.batches["bulk"] = Batch(size=SIZE, wait_s=WAIT_S)
    return one


@pytest.fixture
def owner(node: OneNode) -> OneNode:
    """Return a node that only lends the handler's tasks, as it does to workers."""
    node.state.absent.add("bulk")
    return node


def delivered(instructions: Sequence[Instruction]) -> int:
    return sum(len(each.records.offsets) for each in only(Deliver, instructions))


def messages(kind: type, instructions: Sequence[Instruction]) -> list:
    return only(kind, [decode_message(each.data) for each in only(Send, instructions)])


def offered(owner: OneNode) -> list[int]:
    """Return the counts in the offers of the next 50 ms, which is much less than the interval of their repeats."""
    return [tasks for offers in messages(Offers, owner.run(0.05, step_s=0.01)) for _, tasks in offers.queues]


def test_full_batches_start_immediately_and_the_rest_after_the_wait(node: OneNode) -> None:
    node.submit(BULK, SIZE - 1)
    assert delivered(node.dispatch(100)) == 0
    node.run(1.0)
    node.submit(BULK, SIZE + 4)
    assert delivered(node.dispatch(100)) == 2 * SIZE
    node.run(WAIT_S - GATHER_GAP_S - 0.2)
    assert delivered(node.dispatch(100)) == 0
    node.run(0.3)
    assert delivered(node.dispatch(100)) == 3


def test_tenants_and_priorities_fill_one_batch_but_kinds_do_not(node: OneNode) -> None:
    node.submit(BULK._replace(kind="other"), SIZE - 1)
    for number in range(SIZE):
        assert delivered(node.dispatch(100)) == 0
        node.submit(BULK._replace(tenant=str(number), priority="low" if number % 2 else "high"))
    assert delivered(node.dispatch(100) + node.dispatch(100)) == SIZE  # the second round has the queues that were woken


def test_a_batch_is_full_at_the_size_limit_of_a_call(node: OneNode) -> None:
    node.submit(BULK, 8, size=900_000)
    assert delivered(node.dispatch(100)) == 0
    node.submit(BULK, 1, size=900_000)
    assert delivered(node.dispatch(100)) == 9


@pytest.mark.parametrize("rule", [SHARED, REPEATED])
def test_the_tasks_of_a_failed_call_do_not_wait_again(node: OneNode, rule: str) -> None:
    retry = Envelope(handler="bulk", arguments=b"", after=1, options={FAILURES: {rule: 1}})
    node.append([(encode_key(1), header_of(BULK) + encode_envelope(retry))])
    assert delivered(node.dispatch(100)) == 1


def test_the_tasks_of_a_failed_call_do_not_wait_again_on_a_borrower(node: OneNode) -> None:
    owner = OneNode()
    retry = Envelope(handler="bulk", arguments=b"", after=1, options={FAILURES: {SHARED: 1}})
    owner.append([(encode_key(1), header_of(BULK) + encode_envelope(retry))])
    node.receive(messages(Offers, owner.run(0.3))[-1])
    assert [ask.tasks for ask in messages(Ask, node.dispatch(100))] == [1]


def test_a_batch_that_is_filling_is_not_offered_to_other_nodes(node: OneNode) -> None:
    node.submit(BULK)
    node.dispatch(100)
    assert messages(Offers, node.run(1.0)) == []


def test_a_due_task_joins_the_batch_in_the_index(node: OneNode) -> None:
    origin = RecordOrigin(BULK, "tier", 0, 1, Source.TIER)
    found = node.queues.offer_due(RawRecords(origin, [encode_key(1)], [VALUE], [0]), Capacity(100))
    assert found == [TierResult(origin, [0], is_finished=False)]


def test_a_batch_that_needs_several_loans_waits_only_once(node: OneNode) -> None:
    node.receive(Offers([(BULK, SIZE - 1)]))
    assert messages(Ask, node.dispatch(100)) == []
    node.receive(Offers([(BULK, SIZE)]))
    [ask] = messages(Ask, node.dispatch(100))
    assert delivered(node.receive(Loan(ask.number, SIZE - 1, "tasks", 1, [0], [encode_key(1)], [VALUE]))) == 1
    assert [each.tasks for each in messages(Ask, node.dispatch(100))] == [SIZE - 1]


def test_a_batch_does_not_wait_again_while_its_owner_reads_the_bodies(node: OneNode) -> None:
    node.receive(Offers([(BULK, SIZE)]))
    [ask] = messages(Ask, node.dispatch(100))
    node.receive(Loan(ask.number, SIZE - 1, "tasks", 1, [0], [encode_key(1)], [VALUE]))
    [ask] = messages(Ask, node.dispatch(100))
    node.receive(Loan(ask.number, 0, is_pending=True))
    node.receive(Offers([(BULK, SIZE - 1)]))
    assert [each.tasks for each in messages(Ask, node.dispatch(100))] == [SIZE - 1]


def test_borrowers_hear_at_once_that_a_batch_is_full(owner: OneNode) -> None:
    for tasks, counts in (1, [1]), (1, []), (SIZE - 2, [SIZE]), (1, []):
        owner.submit(BULK, tasks)
        assert offered(owner) == counts


def test_borrowers_hear_at_once_that_several_tenants_fill_a_batch(owner: OneNode) -> None:
    owner.submit(BULK)
    owner.submit(BULK._replace(tenant="acme"))
    assert offered(owner) == [1, 1]
    owner.submit(BULK, SIZE - 2)
    assert sum(offered(owner)) == SIZE


def test_borrowers_hear_at_once_that_the_rest_after_a_loan_fills_a_batch(owner: OneNode) -> None:
    owner.submit(BULK, SIZE + 1)
    assert offered(owner) == [SIZE + 1]
    owner.receive(Ask(1, BULK, SIZE))
    owner.submit(BULK, SIZE - 1)
    assert offered(owner) == [SIZE]


def test_an_owner_wakes_up_to_offer_a_batch_that_filled_just_after_its_last_offer(owner: OneNode) -> None:
    owner.submit(BULK)
    assert offered(owner) == [1]
    assert owner.queues.wait_s(owner.now, 1.0, may_dispatch=False) > 0.1
    owner.submit(BULK, SIZE - 1)
    owner.run(0.001, step_s=0.001)
    assert owner.queues.wait_s(owner.now, 1.0, may_dispatch=False) < 0.01


def test_retries_count_toward_a_batch_only_once_their_previous_loan_is_settled(owner: OneNode) -> None:
    owner.submit(BULK, SIZE)
    owner.receive(Ask(1, BULK, SIZE))
    keys = list(range(1, SIZE + 1))
    retry = header_of(BULK) + encode_envelope(Envelope(handler="bulk", arguments=b"", after=1))
    owner.append([(encode_key(key), retry) for key in keys])
    ended = [Claim(key=key, after=0, attempt=1, session=2, state=ClaimState.ENDED, disturbed=False) for key in keys]
    owner.ledger.machine.claims._rows.change([claim.change() for claim in ended])
    owner.receive(Settle(1, finished=[*range(4)], returned=()))
    assert offered(owner) == [4]
    owner.receive(Settle(1, finished=[*range(4, SIZE)], returned=()))
    assert offered(owner) == [SIZE]
    [loan] = messages(Loan, owner.receive(Ask(2, BULK, SIZE)))
    assert len(loan.offsets) == SIZE


def test_full_batch_that_cannot_start_lets_the_node_sleep(node: OneNode) -> None:
    node.state.rules = OperatorRules(tenants={"bulk": SIZE})  # this node has no share of the limit yet
    node.submit(BULK._replace(tenant="acme"), SIZE)
    assert delivered(node.dispatch(100)) == 0
    assert node.queues.wait_s(node.now, 1.0, may_dispatch=True) > 0
