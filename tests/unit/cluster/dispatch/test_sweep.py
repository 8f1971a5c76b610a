"""The sweep ends, renames and copies tasks that are not being dispatched."""

from __future__ import annotations

import pytest

from quorate.cluster.node.dispatch.instructions import Copy, Deliver, Discard
from quorate.cluster.node.dispatch.loans.loan_messages import Ask, Holding
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.values.formats.checkpoint import HEAD, encode_checkpoint
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import decode_logged, header_of
from quorate.cluster.values.log.log_events import Fetched, Progress, Reread
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Claim, ClaimState
from tests.dispatch.one_node import OneNode, only

A, B = QueueId("a"), QueueId("b")


def discarded(node: OneNode, seconds: float) -> list[tuple[str, list[int]]]:
    return [(each.outcome, list(each.records.offsets)) for each in only(Discard, node.run(seconds))]


def finish_megabytes(node: OneNode, count: int) -> None:
    node.submit(B, 2 * count, size=1 << 19)
    while node.queues.own.waiting()[B[:2]]:
        for each in only(Deliver, node.dispatch(100)):
            node.queues.own.complete(each.records.origin, each.records.offsets)
        node.run(0.1)


def test_a_purge_discards_the_earlier_tasks_once_but_not_a_running_one() -> None:
    node = OneNode()
    node.submit(A, 3)
    node.dispatch(1)
    node.state.in_flight.add(1)
    node.run(1)
    node.submit(A)
    node.state.rules = OperatorRules(purged_handlers={"a": 500})
    assert discarded(node, 3) == [("cancelled", [1, 2])]
    assert not only(Reread, node.run(30))


@pytest.mark.parametrize("has_finished", [True, False])
def test_a_purged_record_leaves_a_paused_queue_once_its_task_is_no_longer_in_flight(has_finished: bool) -> None:
    node = OneNode()
    node.submit(A)
    node.state.in_flight.add(1)  # from another record of the same task
    node.state.rules = OperatorRules(paused={"a"}, purged_handlers={"a": 500})
    instructions = node.run(10)
    assert (len(only(Reread, instructions)), only(Discard, instructions)) == (1, [])
    node.state.in_flight.clear()
    if has_finished:
        node.ledger.mark(1)
    assert discarded(node, 1) == ([] if has_finished else [("cancelled", [0])])
    assert bool(node.queues.summary.counts) != has_finished


def test_tasks_expire_while_they_wait() -> None:
    node = OneNode()
    node.submit(A._replace(expires=True), expires_ms=60_000)
    node.submit(A._replace(expires=True), expires_ms=5000)
    assert not discarded(node, 4.5)
    assert discarded(node, 3) == [("expired", [1])]


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [
        ({}, [("expired", [0])]),
        ({"disturbed": True}, []),
        ({"disturbed": True, "resolved": True}, []),
        ({"state": ClaimState.HELD}, []),
        ({"state": ClaimState.ENDED}, []),
    ],
    ids=["released", "recovered and released", "resolved", "held by a closed session", "failed"],
)
def test_a_task_that_was_claimed_expires_while_it_waits_only_if_it_never_ran(earlier: dict, expected: list) -> None:
    node = OneNode()
    claim = Claim(key=1, after=0, attempt=1, session=2, state=ClaimState.RELEASED, disturbed=False)
    node.ledger.machine.claims._rows.change([claim._replace(**earlier).change()])
    node.submit(A._replace(expires=True), expires_ms=1000)
    assert discarded(node, 3) == expected


def test_a_node_that_was_cut_off_during_a_read_discards_nothing_until_it_is_connected() -> None:
    node = OneNode()
    node.submit(A._replace(expires=True), expires_ms=1000)
    node.now = 2.0
    [request] = only(Reread, node.queues.turn(*node.time, is_connected=True))
    assert (
        node.queues.handle_log_event(Fetched(request, *node.log.read(*request[3:])), *node.time, is_connected=False)
        == []
    )
    assert discarded(node, 1) == [("expired", [0])]


def test_a_cancelled_task_leaves_a_blocked_queue() -> None:
    node = OneNode()
    node.submit(A, 2)
    assert not only(Reread, node.run(5))
    node.ledger.mark(1)
    node.state.cancelled += 1
    assert only(Progress, node.run(3))[-1].offset == 1


def test_a_blocked_queue_is_read_once_after_an_unclean_takeover() -> None:
    node = OneNode(inherited=2)
    node.submit(A, 2)
    node.ledger.mark(1)
    instructions = node.run(30)
    assert len(only(Reread, instructions)) == 1
    assert only(Progress, instructions)[-1].offset == 1


def test_the_original_of_a_renamed_task_stays_until_its_copy_is_stored() -> None:
    node = OneNode()
    node.submit(A._replace(tenant="ann", priority="low"), 2)
    node.state.rules = OperatorRules(renames={"a": Rename("a", "b")})
    instructions = node.run(10)
    [copy] = only(Copy, instructions)
    queue, value = decode_logged(copy.values[0])
    assert (queue, decode_envelope(value).handler) == (B._replace(tenant="ann", priority="low"), "b")
    assert {each.offset for each in only(Progress, instructions)} <= {0}
    node.queues.copied(copy, [0])
    assert only(Progress, node.run(0.3))[-1].offset == 1


def test_a_copy_that_kafka_refuses_does_not_stop_later_sweeps_and_ends_with_its_task() -> None:
    node = OneNode()
    node.submit(A)
    node.state.rules = OperatorRules(renames={"a": Rename("a", "c")})
    [refused] = only(Copy, node.run(10))
    node.submit(B._replace(expires=True), expires_ms=15_000)
    later = node.run(20)
    assert [each.outcome for each in only(Discard, later)] == ["expired"]
    assert not only(Copy, later)
    assert node.queues.needs_copy(refused, 0)
    node.queues.own.complete(refused.origin, refused.offsets)
    assert not node.queues.needs_copy(refused, 0)


@pytest.mark.parametrize(("live", "finished", "copies"), [(1, 20, 1), (24, 20, 0), (1, 4, 0)])
def test_tasks_are_copied_forward_when_finished_records_outweigh_them(live: int, finished: int, copies: int) -> None:
    node = OneNode(cache_bytes=1 << 30)
    node.state.rules = OperatorRules(paused={"a"})
    node.submit(A, 2 * live, size=1 << 19)
    finish_megabytes(node, finished)
    found = only(Copy, node.run(30))
    assert [record for copy in found for record in zip(copy.keys, copy.values, strict=True)] == node.log.records[
        : 2 * copies
    ]


def test_a_backlog_that_drains_slowly_is_not_copied_forward() -> None:
    node = OneNode(cache_bytes=1 << 30)
    node.submit(A, 50_000)
    for _ in range(1800):  # an hour
        for each in only(Deliver, node.dispatch(1)):
            node.queues.own.complete(each.records.origin, each.records.offsets)
        found = node.run(2, step_s=1)
        assert not only(Copy, found)
        for checkpoint in filter(None, (each.checkpoint for each in only(Progress, found))):
            node.append([(b"", value) for value in encode_checkpoint(checkpoint, 1)])
    assert len(node.log.records) > 51_000


def test_checkpoints_count_as_finished_records() -> None:
    node = OneNode()
    node.state.rules = OperatorRules(paused={"a"})
    node.submit(A)
    node.append([(b"", HEAD + bytes(1 << 19))] * 40)
    assert [copy.offsets for copy in only(Copy, node.run(30))] == [[0]]


@pytest.mark.parametrize(
    ("key", "value"), [(encode_key(1), b"damaged"), (b"no key", encode_envelope(Envelope(handler="a", arguments=b"")))]
)
def test_a_damaged_record_is_not_copied_while_another_node_dead_letters_it(key: bytes, value: bytes) -> None:
    node = OneNode(cache_bytes=1 << 30)
    node.append([(key, header_of(A) + value)])
    node.state.rules = OperatorRules(paused={"a"})
    finish_megabytes(node, 20)
    node.run(9)
    node.state.rules = OperatorRules()
    node.receive(Ask(1, A, 1))
    for _ in range(6):
        node.receive(Holding([1]))
        assert not only(Copy, node.run(1))


def test_the_copy_of_a_running_task_is_held_until_the_run_ends() -> None:
    node = OneNode(cache_bytes=1 << 30)
    node.submit(A)
    [running] = only(Deliver, node.dispatch(1))
    node.state.in_flight.add(1)
    finish_megabytes(node, 20)
    [copy] = only(Copy, node.run(15))
    node.append(list(zip(copy.keys, copy.values, strict=True)))
    node.queues.copied(copy, [0])
    assert not node.dispatch(1)
    node.state.in_flight.clear()
    node.queues.own.give_back(running.records.origin, [0])
    node.run(0.1)
    offsets = [each.records.offsets for _ in range(2) for each in only(Deliver, node.run(0.1) + node.dispatch(5))]
    assert offsets == [[41]]


@pytest.mark.parametrize("is_scanned_first", [True, False])
def test_copying_forward_keeps_the_age_of_a_queue(is_scanned_first: bool) -> None:
    node = OneNode(cache_bytes=1 << 30)
    node.state.rules = OperatorRules(paused={"a"})
    node.run(1)
    node.submit(A, 2)
    submitted_ms = node.time[1]
    finish_megabytes(node, 20)
    [copy] = only(Copy, node.run(30))
    steps = [
        lambda: node.append(list(zip(copy.keys, copy.values, strict=True))),
        lambda: node.queues.copied(copy, [0, 1]),
    ]
    for step in steps if is_scanned_first else reversed(steps):
        step()
    node.run(1)
    assert [(one.waiting, one.since_ms) for one in node.queues.summary.counts] == [(2, submitted_ms)]


def test_the_age_of_a_queue_follows_the_cancellation_of_its_oldest_task() -> None:
    node = OneNode()
    node.run(1)
    node.submit(A)
    node.run(60)
    node.submit(A)
    submitted_ms = node.time[1]
    node.ledger.mark(1)
    node.state.cancelled += 1
    node.run(3)
    assert [(one.waiting, one.since_ms) for one in node.queues.summary.counts] == [(1, submitted_ms)]


def test_a_new_task_does_not_wait_behind_a_purged_backlog() -> None:
    node = OneNode()
    node.submit(A, 30_000)
    node.run(2)
    node.submit(A, 150)  # after the purge, but before this node knows of it
    node.state.rules = OperatorRules(purged_handlers={"a": 500})
    requests = node.queues.turn(*node.time, is_connected=True)
    assert [(count.waiting, count.dispatched) for count in node.queues.summary.counts] == [(100, 0)]
    ended: list[int] = []
    instructions = node.answer_rereads(requests)
    for _ in range(40):
        for each in only(Discard, instructions):
            ended += each.records.offsets
            node.queues.own.complete(each.records.origin, each.records.offsets)
        instructions = node.run(0.1)
    assert sorted(ended) == list(range(30_000))
    assert node.queues.own.waiting()[A[:2]] == 150
