"""Dependents wait behind a gate in their owner's index, at a cost that does not grow with their number."""

from __future__ import annotations

import random
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.dependencies.verdict import Start, Wait, judge
from quorate.cluster.node.dispatch import dependents
from quorate.cluster.node.dispatch.holds.parents import PARENTS_MAX
from quorate.cluster.node.dispatch.instructions import Copy, Deliver, Discard, Send
from quorate.cluster.values.dependencies import Dependencies
from quorate.cluster.values.formats.envelope import (
    DEPENDENCIES,
    DOOMED,
    Envelope,
    decode_envelope,
    encode_envelope,
    encode_key,
    keys_or_zeros,
)
from quorate.cluster.values.formats.log_record import decode_logged, header_of
from quorate.cluster.values.log.log_events import Reread
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause
from quorate.consensus import KeySet, Outcome
from quorate.executor.internal_api import key_runs, pack_keys, unpack_keys
from tests.dispatch.one_node import OneNode, Reads, only

QUEUE = QueueId("finish", dependent=True)
FIRST_PART = 1 << 30
KEYS = st.sampled_from([1, 1 << 26, 1 << 62]).flatmap(lambda base: st.integers(max(1, base - 9), base + 9))


def record(key, after, run_if="succeeded"):
    options = {DEPENDENCIES: Dependencies(pack_keys(after), run_if)}
    return encode_key(key), header_of(QUEUE) + encode_envelope(
        Envelope(handler="finish", arguments=b"x", options=options)
    )


def parts_of(key):
    return range(FIRST_PART + 3 * key, FIRST_PART + 3 * key + 3)


def started(node, slots=100):
    return [key for each in only(Deliver, node.dispatch(slots)) for key in keys_or_zeros(each.records.keys)]


@given(st.lists(KEYS))
def test_keys_keep_their_order_and_form_the_same_set(keys):
    assert unpack_keys(pack_keys(keys)) == tuple(keys)
    found = KeySet(key_runs(pack_keys(keys)))
    assert list(found) == [found[index] for index in range(len(found))] == sorted(set(keys))


@pytest.mark.parametrize("encoded", [b"\xc1", b"\x01", b"\x91\x01", b"\x92\x00\x01", b"\x92\x01\x00", b"\x92\x01\xc3"])
def test_damaged_keys_are_refused(encoded):
    with pytest.raises(ValueError, match="keys"):
        key_runs(encoded)


@given(st.dictionaries(KEYS, st.sampled_from(Outcome)), st.sets(KEYS), st.sets(st.sampled_from(Outcome)))
def test_the_executed_keys_of_a_set_are_found_by_outcome(marks, keys, outcomes):
    ledger = Reads()
    for key, outcome in marks.items():
        ledger.mark(key, outcome=outcome)
    found = ledger.executed_in(KeySet(range(key, key + 1) for key in keys), outcomes)
    assert set(found) == {key for key in keys if marks.get(key) in (outcomes or set(Outcome))}


@pytest.mark.parametrize("order", [sorted, reversed, lambda keys: random.Random(1).sample(keys, len(keys))])
def test_a_task_after_many_is_judged_a_few_times_in_whatever_order_they_finish(order):
    ledger, keys = Reads(), range(1, 50_001)
    waiting, unmarked, looks = Dependencies(pack_keys(keys)), iter(order(keys)), 0
    while isinstance(verdict := judge(waiting, ledger, {}), Wait):
        ledger.mark(*iter(unmarked.__next__, verdict.key), verdict.key)
        looks += 1
    assert isinstance(verdict, Start)
    assert looks < 30


@pytest.mark.parametrize("cache_bytes", [0, 1 << 20])
def test_a_dependent_is_neither_dispatched_nor_offered_before_its_last_dependency_has_finished(cache_bytes):
    node = OneNode(cache_bytes=cache_bytes)
    node.append([record(key, parts_of(key)) for key in (1, 2)])
    node.ledger.mark(*parts_of(2)[:2])
    assert not only(Send, node.run(1.0))
    assert (started(node), node.queues.own.waiting()) == ([], {})
    assert [(each.reason.cause, each.tasks) for each in node.queues.summary.reasons] == [(Cause.AFTER, 2)]
    node.ledger.mark(*parts_of(2))
    assert node.queues.has_news()
    assert bool(only(Reread, node.run(0.2))) == (not cache_bytes)
    assert started(node) == [2]


def test_waiting_tasks_take_little_memory_and_a_finished_task_has_only_its_own_dependent_judged(monkeypatch):
    node, count = OneNode(cache_bytes=256 << 20), 5000
    records = [record(key, parts_of(key)) for key in range(1, count + 1)]
    tracemalloc.start()
    node.append(records)
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size / count < 500
    judged = []
    monkeypatch.setattr(dependents, "judge", lambda found, **reads: judged.append(found) or judge(found, **reads))
    node.ledger.mark(*parts_of(77), 1 << 40)
    node.run(1.0)
    assert (len(judged), started(node)) == (1, [77])


def test_a_task_that_is_given_back_instead_of_being_dead_lettered_does_not_start():
    node = OneNode()
    node.append([record(1, [FIRST_PART])])
    node.ledger.mark(FIRST_PART, outcome=Outcome.EXPIRED)
    [first] = only(Discard, node.run(0.2))
    node.queues.own.give_back(first.records.origin, first.records.offsets)
    assert started(node) == []
    assert [(list(each.records.offsets), each.reason) for each in only(Discard, node.run(0.2))] == [([0], first.reason)]
    assert first.reason == f"the task was not run, because task {FIRST_PART} had to succeed first and expired"


def test_an_owner_without_the_handler_leaves_the_dead_lettering_to_a_node_that_has_it():
    node = OneNode()
    node.state.absent.add("finish")
    node.append([record(1, [FIRST_PART])])
    node.ledger.mark(FIRST_PART, outcome=Outcome.DEAD)
    [copy] = only(Copy, node.run(0.2))
    queue, value = decode_logged(copy.values[0])
    assert not queue.dependent
    assert "failed permanently" in decode_envelope(value).options[DOOMED]


def test_the_waiting_parents_of_one_tenant_leave_workers_for_other_tenants_and_handlers():
    node, bulk = OneNode(), QueueId("document", tenant="bulk")
    node.state.parents = dict.fromkeys(range(1000, 1000 + PARENTS_MAX // 2), bulk)
    for queue in (bulk, bulk._replace(tenant="other"), bulk._replace(handler="part")):
        node.submit(queue)
    node.run(0.1)
    assert sorted(started(node)) == [2, 3]
    assert [reason.cause for reason in node.queues.own.holds.explain(bulk, 0)][:1] == [Cause.PARENTS]
    del node.state.parents[1000]
    node.run(0.1)
    assert started(node) == [1]
