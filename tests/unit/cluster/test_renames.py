"""Which name a task runs under when no node has its own, what of its promise stays, and how many such tasks wait."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroaring import BitMap64

from quorate.cluster.engine.life.retry_record import PROMISED
from quorate.cluster.engine.outcomes.dead_search import retry_of_dead
from quorate.cluster.engine.parked.parked_names import ParkedNames
from quorate.cluster.engine.parked.renamed_task import renamed
from quorate.cluster.engine.tables.limit_commands import Change, Kind, Subject, Verb, parse_change
from quorate.cluster.engine.tables.limits import LimitsState, changed
from quorate.cluster.engine.tables.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.engine.tables.renames import Rename, new_name, refuse_rename, renames_of
from quorate.cluster.values.envelope import GUARANTEE, Envelope, decode_envelope, encode_envelope, encode_key
from quorate.cluster.values.parked_record import encode_parked, read_parked

pytestmark = pytest.mark.unit


def change_of(verb: Verb, old: str, new: str, at_ms: int) -> Change:
    return Change(verb=verb, subject=Subject(Kind.HANDLER, old), new_name=new, who="ann", at_ms=at_ms)


def state_of(*pairs: tuple[str, str]) -> LimitsState:
    state = LimitsState()
    for at_ms, pair in enumerate(pairs):
        state = changed(state, change_of(Verb.RENAME, *pair, at_ms))
    return state


def test_renames_stand_in_the_limits_and_pause_nothing() -> None:
    state = changed(state_of(("a", "b"), ("a", "c")), parse_change("pause", "source:plugins/x", None, "bob"))
    assert renames_of(state) == {"a": Rename("a", "c", "ann", 1)}, "the later one of two that crossed"
    assert state.paused_handlers() == frozenset()
    state = changed(state, change_of(Verb.UNRENAME, "a", "c", 10))
    assert renames_of(state)["a"].new == "b"


@pytest.mark.parametrize(("known", "found"), [("c", "c"), ("bc", "b"), ("abc", None), ("", None), ("x", None)])
def test_a_task_runs_under_the_next_name_that_some_node_has(known: str, found: str | None) -> None:
    renames = renames_of(state_of(("a", "b"), ("b", "c"), ("c", "a")))
    rename = new_name(renames, "a", known.__contains__)
    assert (rename and rename.new) == found


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("a", "b", ""),
        ("old", "b", ""),
        ("old", "x", "'old' is already renamed to 'b'"),
        ("a", "a", "both the old and the new"),
        ("a", "c", "no node has a handler 'c'; there are: b, old, x"),
        ("b", "old", "'old' is itself renamed to 'b'"),
        ("", "b", "must not be empty"),
        ("a => b", "b", ""),
    ],
)
def test_a_rename_that_makes_no_sense_is_refused(old: str, new: str, why: str) -> None:
    refused = refuse_rename(renames_of(state_of(("old", "b"))), old, new, {"b", "x", "old"})
    assert why in refused
    assert bool(why) == bool(refused)


def run_as(envelope: Envelope, rules: OperatorRules = NO_RULES, *, has_claim: bool = False) -> Envelope:
    parked = read_parked(encode_key(7), encode_parked("t.cpu-short.low", encode_envelope(envelope)))
    rename = Rename("old", "new", at_ms=100)
    return decode_envelope(renamed(parked, rename, rules, "cpu-short", has_claim=has_claim))


@pytest.mark.parametrize(
    ("after", "options", "has_claim", "asks"),
    [
        (0, {}, False, None),  # nothing ran, or an at-least-once task
        (0, {GUARANTEE: "exactly-once"}, False, "exactly-once"),
        (1, {PROMISED: "at-least-once"}, True, None),
        (1, {PROMISED: "exactly-once"}, True, "exactly-once"),
        (1, {}, True, "exactly-once"),  # the retry of a node that did not say it: no at-most-once task has any
        (0, {}, True, "at-most-once"),  # its first attempt ended unseen, and nobody knows what was promised
        (0, {GUARANTEE: "exactly-once"}, True, "exactly-once"),
    ],
)
def test_what_may_have_run_asks_for_what_its_former_handler_promised(
    after: int, options: dict[str, str], has_claim: bool, asks: str | None
) -> None:
    record = run_as(Envelope(handler="old", arguments=b"a", after=after, options=options), has_claim=has_claim)
    assert (record.handler, record.arguments, record.after) == ("new", b"a", after)
    assert record.options.get(GUARANTEE) == asks
    # And a retry by hand is a new task: it asks for what the submit did
    assert retry_of_dead(record, 7, 0).options.get(GUARANTEE) == options.get(GUARANTEE)


def test_a_purge_of_the_new_handler_from_before_the_rename_does_not_concern_it() -> None:
    old = Envelope(handler="old", arguments=b"", submitted_ms=10)
    assert run_as(old).submitted_ms == 10
    assert run_as(old, OperatorRules(purged_handlers={"new": 50})).submitted_ms == 100


@given(
    st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 30)), max_size=60),
    st.integers(0, 30),
    st.sets(st.integers(0, 30)),
)
def test_a_record_counts_once_however_often_it_is_read(read: list[tuple[str, int]], first: int, done: set[int]) -> None:
    names = ParkedNames()
    by_offset = {offset: name for name, offset in read}  # a record has one handler
    for _, offset in read:
        names.keep(by_offset[offset], offset)
    left = [name for offset, name in by_offset.items() if offset >= first and offset not in done]
    for _ in range(2):
        assert names.counts(first, BitMap64(done)) == {name: left.count(name) for name in set(left)}
