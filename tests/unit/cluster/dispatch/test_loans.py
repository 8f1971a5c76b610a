"""Offers and loans, including messages that are late, repeated or damaged."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.cluster.node.dispatch.instructions import Deliver, Instruction, Send
from quorate.cluster.node.dispatch.loans.loan_messages import (
    SILENCE_S,
    Ask,
    Holding,
    Loan,
    Message,
    Offers,
    Settle,
    decode_message,
    encode_message,
)
from quorate.cluster.node.dispatch.shortlist import LISTED_PER_HANDLER
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.log_events import Closed, Leaving, Progress
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.kafka import TOPIC
from tests.dispatch.one_node import PARTITION, OneNode, only

A, B = QueueId("a"), QueueId("b")
LOAN = Loan(1, 0, TOPIC, 0, [7], [encode_key(99)], [b"value"])

SMALL, QUEUES = st.integers(0, 4), st.sampled_from([A, B])
OFFSETS = st.lists(SMALL, max_size=3)
MESSAGES = st.one_of(
    st.builds(
        Offers, st.lists(st.tuples(QUEUES, SMALL), max_size=2), st.lists(st.tuples(st.text(), st.text())).map(tuple)
    ),
    st.builds(Ask, SMALL, QUEUES, st.integers(1, 4)),
    st.builds(Settle, SMALL, OFFSETS, OFFSETS),
    st.builds(Holding, OFFSETS),
    st.builds(
        lambda number, offsets, key, is_inline: Loan(
            number, 1, TOPIC, 0, sorted(offsets), [key] * len(offsets), [b"?"] * len(offsets) * is_inline
        ),
        *(SMALL, st.sets(SMALL), st.sampled_from([b"", encode_key(1), encode_key(99)]), st.booleans()),
    ),
)
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers(-1, 2**64 - 1) | st.floats() | st.text(max_size=2) | st.binary(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=1), inner, max_size=1),
    max_leaves=5,
)


def sent(instructions: Sequence[Instruction]) -> list[Any]:
    return [decode_message(each.data) for each in only(Send, instructions)]


def offered(node: OneNode, seconds: float) -> set[QueueId]:
    return {queue for offers in sent(node.run(seconds, 0.01)) for queue, _ in offers.queues}


def test_all_of_a_handlers_many_tenants_are_offered_in_turn() -> None:
    node, queues = OneNode(), [A._replace(tenant=str(number)) for number in range(3 * LISTED_PER_HANDLER)]
    for queue in queues:
        node.submit(queue, 2)
    assert offered(node, 3) == set(queues[:LISTED_PER_HANDLER]), "a queue stays in front until a task is lent"
    node.receive(Ask(1, queues[0], 1))
    assert offered(node, 0.6) == set(queues[1 : LISTED_PER_HANDLER + 1])
    node.receive(Settle(1, [], [0]))
    assert queues[0] in offered(node, 0.6), "a returned task goes back to the front"
    node.state.are_limits_known = False
    assert offered(node, 3) == set(queues)


def test_an_empty_loan_says_whether_the_tasks_are_still_being_read() -> None:
    node = OneNode(cache_bytes=0)
    node.submit(A, size=10_000)
    assert [loan.is_pending for queue in (A, B) for loan in sent(node.receive(Ask(1, queue, 1)))] == [True, False]


def test_a_paused_kind_does_not_hide_the_other_queues_of_its_handler() -> None:
    node = OneNode()
    node.state.paused_kinds.add("big")
    node.submit(A._replace(kind="big"))
    node.submit(A)
    assert offered(node, 0.1) == {A}


def test_a_node_that_is_cut_off_waits_although_it_has_tasks_to_offer() -> None:
    node = OneNode()
    node.submit(A)
    node.run(0.1)
    node.now += 1
    assert not sent(node.queues.turn(*node.time, is_connected=False))
    assert node.queues.wait_s(node.now, 0.25, False) == 0.25


def test_the_tasks_of_a_silent_borrower_are_taken_back_and_claimed() -> None:
    node = OneNode()
    node.submit(A, 2)
    assert sent(node.receive(Ask(1, A, 2)))[0].offsets == [0, 1]
    node.run(SILENCE_S - 0.5)
    node.receive(Holding([1]))
    node.run(SILENCE_S - 0.5)
    assert not node.queues.own.waiting()
    node.run(1)
    node.receive(Settle(1, [0, 1], []))
    [delivered] = only(Deliver, node.dispatch(2))
    assert (delivered.records.offsets, delivered.records.must_claim) == ([0, 1], True)


def test_a_finished_loan_is_committed_once_the_replica_shows_the_mark() -> None:
    node = OneNode()
    node.submit(A)
    node.receive(Ask(1, A, 1))
    node.receive(Settle(1, [0], []))
    assert not only(Progress, node.run(1))
    node.ledger.mark(1)
    assert only(Progress, node.run(0.4))[0].offset == 1


def test_a_loan_that_comes_too_late_is_returned() -> None:
    node = OneNode()
    node.receive(Offers([(A, 1)]))
    assert sent(node.dispatch(5)) == [Ask(1, A, 1)]
    node.run(1)
    assert not node.receive(LOAN)
    assert sent(node.run(0.1)) == [Settle(1, [], [7])]


def test_returned_tasks_are_reported_again_while_the_rest_of_the_loan_runs() -> None:
    node = OneNode()
    node.receive(Offers([(A, 2)]))
    node.dispatch(2)
    [delivered] = only(
        Deliver, node.receive(Loan(1, 0, TOPIC, 0, [7, 8], [encode_key(8), encode_key(9)], [b"a", b"b"]))
    )
    node.queues.own.give_back(delivered.records.origin, [8])
    node.run(0.1)
    assert Settle(1, [], [8]) in sent(node.run(1))


def test_a_closed_partition_ignores_late_events() -> None:
    node = OneNode()
    node.submit(A)
    node.receive(Ask(1, A, 1))
    node.queues.handle_log_event(Closed(PARTITION), *node.time)
    assert not node.queues.handle_log_event(Leaving(PARTITION), *node.time)
    node.receive(Settle(1, [], [0]))
    assert not node.run(3) + node.dispatch(5)


@given(MESSAGES)
def test_a_message_survives_encoding_and_further_fields(message: Message) -> None:
    data = encode_message(message)
    assert decode_message(data) == decode_message(msgpack.packb([*msgpack.unpackb(data), "new"])) == message


@pytest.mark.parametrize("offsets", [[2, 1], [1, 1], [1, 2**63], [-1, 1], [1]])
def test_a_loan_with_impossible_offsets_is_ignored(offsets: list[int]) -> None:
    assert decode_message(encode_message(Loan(1, 0, TOPIC, 0, offsets, [b"a", b"b"]))) is None


@st.composite
def damaged(draw: st.DrawFn) -> bytes:
    data = encode_message(draw(MESSAGES))
    if draw(st.booleans()):
        at = draw(st.integers(0, len(data) - 1))
        return data[:at] + draw(st.binary(max_size=2)) + data[at + 1 :]
    fields = msgpack.unpackb(data)
    fields[draw(st.integers(0, len(fields) - 1))] = draw(ANYTHING)
    return bytes(msgpack.packb(fields))


@example([encode_message(Loan(1, 1, TOPIC, 0, [0], [b""]))])  # its body is read from Kafka, and is not found
@given(st.lists(MESSAGES.map(encode_message) | damaged(), max_size=15))
def test_no_sequence_of_messages_loses_a_task_or_leaks_a_count(messages: list[bytes]) -> None:
    node, reported = OneNode(), set[int]()
    node.submit(A, 5)
    node.receive(Offers([(B, 4)]))
    for data in messages:
        if isinstance(message := decode_message(data), Settle):
            reported.update(message.finished)
        instructions = node.dispatch(2) + node.queues.receive("peer", data, *node.time, may_lend=True)
        for each in only(Deliver, node.answer_rereads(instructions) + node.run(0.1)):
            node.queues.own.give_back(each.records.origin, each.records.offsets)
    node.run(2 * SILENCE_S, 0.5)
    [count] = node.queues.summary.counts or [None]
    assert (count.waiting if count else 0) >= len(set(range(5)) - reported)
    assert count is None or count.dispatched == count.parked == 0
    assert not any(
        (node.queues.own.in_flight._tasks, node.queues._parts.outgoing._keys, node.queues.own.incoming.loans())
    )
