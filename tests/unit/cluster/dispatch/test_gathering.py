"""Which successes a node gathers, and how the nodes learn that a handler is waited for."""

from types import SimpleNamespace

import msgpack
import pytest
from msgspec.structs import astuple

from quorate.cluster.node.dispatch.loans.loan_messages import Awaited, decode_message, encode_message
from quorate.cluster.node.flow.gathering import HANDLER_AWAITED_S, RECENT_MAX, SUMMARY_EVERY_S, Waits
from quorate.cluster.values.log.queues import QueueId
from quorate.executor import Guarantee


def fresh(key, handler, now):
    """Return the fields of a record that gathering reads, for a task that was stored at `now`."""
    return SimpleNamespace(
        task=SimpleNamespace(key=key, handler=handler, stored_s=now),
        origin=SimpleNamespace(queue=QueueId(handler)),
        terms=SimpleNamespace(guarantee=Guarantee.AT_LEAST_ONCE),
    )


def announce(sender, receivers, now):
    """Take a turn in which every task has already finished, and deliver the announcement."""
    sender.apply_waits(now)
    if (message := sender.announcement(now, lambda keys: [True] * len(keys))) is not None:
        keys, handlers = astuple(decode_message(encode_message(message)))
        for receiver in receivers:
            receiver.awaited(keys, now, handlers)
    return message


@pytest.fixture
def nodes():
    return [Waits({}.get, lambda _: False) for _ in range(3)]


def test_a_fresh_success_is_gathered_if_nothing_has_waited_for_its_handler(nodes):
    assert nodes[0].can_wait(fresh(1, "mail", 0.0), 0.0)


@pytest.mark.parametrize("waiter", ["caller", "dependent"])
def test_a_wait_that_has_already_ended_stops_the_gathering_of_its_handler_on_every_node(nodes, waiter):
    waiting, running, other = nodes
    running.succeeded([fresh(1, "price", 0.0), fresh(2, "mail", 0.0)], 0.0)
    (waiting.note_wait if waiter == "caller" else waiting.note_dependencies)([1], 0.0)
    announce(waiting, [running, other], 0.0)
    announce(running, [waiting, other], 0.0)
    for node in nodes:
        assert not node.can_wait(fresh(3, "price", 60.0), 60.0)
        assert node.can_wait(fresh(3, "price", 59.0), 60.0)  # part of a backlog
        assert node.can_wait(fresh(4, "mail", 60.0), 60.0)
        assert node.can_wait(fresh(5, "price", HANDLER_AWAITED_S), HANDLER_AWAITED_S)


def test_short_waits_keep_their_handler_awaited_with_one_message_per_second(nodes):
    waiting, running, other = nodes
    seconds, messages = 2 * HANDLER_AWAITED_S, 0
    for key in range(1, int(8 * seconds)):
        now = key / 8
        record = fresh(key, "price", now)
        assert key == 1 or not (running.can_wait(record, now) or other.can_wait(record, now))
        running.succeeded([record], now)
        waiting.note_wait([key], now)
        messages += announce(waiting, [running, other], now) is not None
        announce(running, [waiting, other], now)
    assert messages <= seconds / SUMMARY_EVERY_S


def test_only_the_first_wait_of_a_second_needs_a_turn(nodes):
    assert nodes[0].note_wait([1], 0.0)
    assert announce(nodes[0], [], 0.0) == Awaited([1], [])
    assert not nodes[0].note_wait([2], 0.5)


def test_the_handlers_of_old_successes_are_forgotten(nodes):
    for key in range(1, 2 * RECENT_MAX + 2):
        nodes[0].succeeded([fresh(key, "price", 0.0)], 0.0)
    nodes[0].awaited([1], 0.0)
    assert nodes[0].can_wait(fresh(0, "price", 0.0), 0.0)


def test_an_announcement_needs_no_handlers():
    assert decode_message(msgpack.packb(["Awaited", [1]])) == Awaited([1])
