"""Links replace dependencies, lost dependencies end their dependents, and a job's graph is followed in order."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.dependencies.job_graph import all_dependents, dead_dependencies
from quorate.cluster.node.dependencies.links import link_value
from quorate.cluster.node.dependencies.losses import KEPT_S, Loss, LossSearch, Watched
from quorate.cluster.node.dependencies.verdict import (
    Fail,
    Replace,
    Start,
    WaitForRetry,
    awaiting_retries,
    judge,
    rewritten,
)
from quorate.cluster.node.dispatch.instructions import Copy, Discard
from quorate.cluster.values.dependencies import IF_DEAD, Dependencies, dependencies_of
from quorate.cluster.values.formats.envelope import (
    DEPENDENCIES,
    DOOMED,
    Envelope,
    decode_envelope,
    encode_envelope,
    encode_key,
)
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import KeySet, Outcome
from quorate.consensus.ledger.bindings import Binding
from quorate.executor.internal_api import pack_keys, unpack_keys
from tests.dispatch.one_node import OneNode, Reads, only

# For each of the keys 1 to n, the lower keys that it depends on.
GRAPHS = (
    st.integers(1, 8)
    .flatmap(
        lambda size: st.tuples(
            *(st.sets(st.integers(1, key)).map(lambda some, key=key: some - {key}) for key in range(1, size + 1))
        )
    )
    .map(lambda rows: dict(enumerate(rows, 1)))
)


def link(ledger, key, new_key, *, is_confirmed=True):
    ledger.machine.bindings._values.put(link_value(key), list(Binding(new_key, 1 << 50, is_confirmed)))


def ledger_with_dead(*keys):
    ledger = Reads()
    ledger.mark(*keys, outcome=Outcome.DEAD)
    return ledger


def task(after, run_if="succeeded", retryable=()):
    options = {DEPENDENCIES: Dependencies(pack_keys(after), run_if, pack_keys(retryable))}
    return Envelope(handler="finish", arguments=b"x", options=options)


def verdict(envelope, ledger, lost=()):
    return judge(dependencies_of(envelope.options), ledger, dict.fromkeys(lost, "is lost"))


@pytest.mark.parametrize("run_if", ["succeeded", "finished", "failed"])
def test_the_last_retry_takes_the_place_of_a_dead_dependency(run_if):
    ledger = ledger_with_dead(1, 5)
    link(ledger, 1, 5)
    link(ledger, 5, 9)
    found = verdict(task([2, 1, 1], run_if), ledger)
    assert isinstance(found, Replace)
    assert unpack_keys(found.dependencies.keys) == (2, 9, 9)


def test_an_unconfirmed_retry_counts_once_it_has_finished():
    link(ledger := ledger_with_dead(1), 1, 5, is_confirmed=False)
    ledger.mark(5)
    assert isinstance(verdict(task([1]), ledger), Replace)


def test_a_task_whose_new_dependencies_do_not_fit_is_doomed_in_a_record_that_fits():
    scattered = Replace(Dependencies(pack_keys(range(1, 200_000, 2))))
    value, is_dependent = rewritten(replace(task([1]), arguments=bytes(899_000)), scattered)
    assert (is_dependent, len(value) < 900_000) == (False, True)
    assert "do not fit into its record" in decode_envelope(value).options[DOOMED]


def test_a_hook_runs_although_its_dead_task_was_retried():
    link(ledger := ledger_with_dead(1), 1, 5)
    assert isinstance(verdict(task([1], IF_DEAD), ledger), Start)


@pytest.mark.parametrize("links", [[(1, 5, False)], [(1, 2, True), (2, 1, True)], [(1, 1, True)]])
def test_an_unconfirmed_link_and_a_cycle_lead_nowhere(links):
    ledger = ledger_with_dead(1, 2)
    for key, new_key, is_confirmed in links:
        link(ledger, key, new_key, is_confirmed=is_confirmed)
    assert isinstance(verdict(task([1]), ledger), Fail)


@pytest.mark.parametrize(("run_if", "awaited"), [("succeeded", (1, 2)), ("finished", (2,)), ("failed", (2,))])
def test_a_retry_waits_for_the_dead_dependencies_that_it_needs_or_that_are_retried_with_it(run_if, awaited):
    ledger = ledger_with_dead(1, 2)
    assert verdict(awaiting_retries(task([1, 2], run_if), ledger, {1, 2}, {2}), ledger) == WaitForRetry(awaited)


def test_a_retry_does_not_wait_for_a_dead_task_whose_records_were_deleted():
    ledger = ledger_with_dead(1)
    assert isinstance(verdict(awaiting_retries(task([1]), ledger, set(), set()), ledger), Fail)


@pytest.mark.parametrize("key", [11, 12, 13])
@pytest.mark.parametrize("event", ["discard", "retry"])
def test_a_retried_dependent_notices_each_of_its_dead_dependencies(key, event):
    node, envelope = OneNode(), task([11, 12, 13], retryable=[11, 12, 13])
    node.ledger.mark(11, 12, 13, outcome=Outcome.DEAD)
    node.append([(encode_key(1), header_of(QueueId("finish", dependent=True)) + encode_envelope(envelope))])
    assert not only(Discard | Copy, node.run(1.0))
    if event == "discard":
        node.state.lost_keys = {key: "was discarded"}
        [discard] = only(Discard, node.run(0.5))
        assert f"task {key} had to succeed" in discard.reason
    else:
        link(node.ledger, key, 20)
        assert len(only(Copy, node.run(0.5))) == 1


class World:
    """The `Evidence` of a search. The ledger's replica learns what is in `on_barrier` only at a barrier."""

    def __init__(self):
        self.ledger, self.search = (ledger := Reads()), LossSearch(ledger, self)
        self.time, self.scans, self.events = 0.0, 0, [Loss(100, "a restore")]
        self.unfinished, self.dead, self.live = [], [], []
        self.letters, self.unread_letters, self.on_barrier = set(), set(), lambda: None

    def now(self):
        return self.time

    def losses(self):
        return self.events

    def watched(self, without):
        return Watched(KeySet(range(key, key + 1) for key in self.unfinished) - without, self.dead)

    def live_keys(self):
        self.scans += 1
        return self.live

    def dead_letters(self, *, is_current):
        return self.letters | (self.unread_letters if is_current else set())

    def barrier(self):
        self.on_barrier()


def test_only_an_old_key_without_a_record_or_an_outcome_is_lost():
    world = World()
    world.unfinished, world.live, world.on_barrier = [1, 2, 3, 100], [2], lambda: world.ledger.mark(3)
    world.search.search()
    assert world.search.lost == {1: "has neither an outcome nor a record in Kafka: a restore"}


def test_kafka_is_scanned_again_only_for_a_new_suspect_or_after_another_loss():
    world = World()
    world.unfinished, world.live = [2, 200], [2]
    for _ in range(3):
        world.search.search()
    assert (world.scans, world.search.lost) == (1, {})
    world.events, world.live = [*world.events, Loss(50, "a deletion")], []
    world.search.search()
    assert world.search.lost[2].endswith("a restore; a deletion")


def test_a_lost_key_that_is_submitted_after_all_counts_again():
    world = World()
    world.unfinished = [1]
    world.search.search()
    world.live, world.time = [1], KEPT_S
    world.search.search()
    assert world.search.lost == {}


def test_a_lagging_node_does_not_take_a_dead_or_retried_task_for_a_discarded_one():
    world = World()
    world.dead, world.letters, world.unread_letters = [1, 2, 3, 4], {1}, {2}
    world.on_barrier = lambda: link(world.ledger, 3, 9)
    world.search.search()
    assert list(world.search.lost) == [4]


def ancestors(graph, key):
    return {each for parent in graph[key] for each in (parent, *ancestors(graph, parent))}


@given(GRAPHS, st.data())
def test_each_dependent_is_cancelled_before_its_dependencies(graph, data):
    roots = data.draw(st.lists(st.sampled_from(list(graph)), min_size=1))
    found = all_dependents(roots, {key: pack_keys(after) for key, after in graph.items() if after}, Reads())
    assert sorted(found) == [key for key in graph if ancestors(graph, key) & set(roots)]
    assert all(ancestors(graph, key).isdisjoint(found[:at]) for at, key in enumerate(found))


@given(GRAPHS)
def test_each_dead_dependency_is_retried_before_its_dependents(graph):
    last = len(graph)
    found = dead_dependencies(
        [last], lambda keys: {key: pack_keys(graph[key]) for key in keys}, ledger_with_dead(*graph)
    )
    assert sorted(found) == sorted(ancestors(graph, last))
    assert all(graph[key] <= set(found[:at]) for at, key in enumerate(found))


def test_a_job_is_found_from_the_key_of_a_task_that_was_retried():
    link(ledger := ledger_with_dead(1), 1, 5)
    assert sorted(all_dependents([1], {2: pack_keys([1]), 3: pack_keys([5])}, ledger)) == [2, 3, 5]


def test_a_task_is_not_its_own_dependent_because_it_waits_for_another():
    assert all_dependents([3], {2: pack_keys([1]), 3: pack_keys([2])}, Reads()) == []


def test_a_chain_of_any_length_is_followed():
    chain = {key: pack_keys([key - 1]) for key in range(2, 5000)}
    assert all_dependents([1], chain, Reads()) == list(range(4999, 1, -1))
