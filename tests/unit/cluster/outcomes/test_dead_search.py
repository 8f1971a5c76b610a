"""Which records of the dead topic an operator is shown."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

import pytest

from quorate.cluster.node.dead_letters.bulk_settlement import HELD_ORDERS_MAX, BulkSettlement, in_order_of_death
from quorate.cluster.node.dead_letters.dead_search import HISTORY, RETRIED_KEYS_MAX, DeadSearch, retry_of_dead
from quorate.cluster.node.dead_letters.settled_dead import PLACES_MAX, SettledDead
from quorate.cluster.values.formats.dead_record import (
    Attempt,
    Settlement,
    Verb,
    decode_dead,
    encode_dead,
    encode_settlement,
)
from quorate.cluster.values.formats.envelope import (
    ORDER,
    RETRY_OF,
    Envelope,
    decode_envelope,
    encode_envelope,
    encode_key,
    retried_keys_of,
)
from quorate.cluster.values.log.records import StoredRecord, parse_place
from quorate.cluster.values.views import AttemptView, DeadFilter


def dead(
    key: int, offset: int, *, handler: str = "send", error: str = "Boom", at_ms: int = 100, **options: object
) -> StoredRecord:
    envelope = Envelope(handler=handler, kind="k", arguments=b"a", submitted_ms=7, options=options)
    return StoredRecord(1, offset, at_ms, encode_key(key), encode_dead(error, encode_envelope(envelope)))


def settlement(key: int, place: str, offset: int = 99) -> StoredRecord:
    value = encode_settlement(Settlement(verb=Verb.RETRY, place=place, who="me", at_ms=1, new_key=50))
    return StoredRecord(1, offset, 100, encode_key(key) if key else b"", value)


NO_TASK = StoredRecord(1, 8, 100, b"stranger", encode_dead("not a Quorate task", b"???"))


def search(
    *records: StoredRecord,
    settled: frozenset[int | str] = frozenset(),
    outcomes: Mapping[int, str] = MappingProxyType({}),
    limit: int = 100,
    **chosen: object,
) -> DeadSearch:
    made = DeadSearch(
        query=DeadFilter(**chosen),  # type: ignore[arg-type]
        limit=limit,
        outcome_of=lambda key: outcomes.get(key, "dead"),
        is_settled=lambda key, place: (key or place) in settled,
    )
    for record in records:
        made.scan(record)
    return made


def names(made: DeadSearch) -> list[int | str]:
    return list(made.found)


def test_all_are_found_if_nothing_is_asked_for() -> None:
    assert names(search(dead(1, 0), dead(2, 1), NO_TASK)) == [1, 2, "1:8"]


def test_handler_time_and_a_part_of_the_error_all_must_be_true() -> None:
    records = [
        dead(1, 0, handler="other"),
        dead(2, 1, at_ms=99),
        dead(3, 2, error="Bang"),
        dead(4, 3, error="a bOOm"),
        NO_TASK,
    ]
    assert names(search(*records, handler="send", since_ms=100, error="boom")) == [4]


@pytest.mark.parametrize(("handler", "keys"), [("shop.bill", [1, 2]), ("shop.bill@gpu", [2]), ("shop", [])])
def test_a_celery_task_is_found_with_or_without_its_queue(handler: str, keys: list[int]) -> None:
    handlers = ("shop.bill@celery", "shop.bill@gpu", "shop.billing@gpu")
    records, index = [dead(key, key, handler=name) for key, name in enumerate(handlers, 1)], SettledDead()
    for record in records:
        index.add(record.key, decode_dead(record.value), record.place)
    assert names(search(*records, handler=handler)) == list(index.unsettled(handler).keys) == keys


def test_what_was_settled_is_passed_over_unless_it_is_named() -> None:
    settled: frozenset[int | str] = frozenset({1, "1:8"})
    assert names(search(dead(1, 0), dead(2, 1), NO_TASK, settled=settled)) == [2]
    made = search(dead(1, 0), dead(2, 1), NO_TASK, settled=settled, keys=(1,), places=("1:8",))
    assert names(made) == [1, "1:8"]
    assert [one.view.settled for one in made.found.values()] == ["settled", "settled"]


def test_what_became_of_it_is_told_where_the_settlement_is_read_too() -> None:
    made = search(dead(1, 0), settlement(1, "1:0"), settled=frozenset({1}), keys=(1,))
    assert made.found[1].view.settled == "retried as 50 by me"


def test_a_key_that_was_not_marked_dead_is_none() -> None:
    outcomes = {1: "", 3: "done", 4: "cancelled"}
    records = [dead(key, key) for key in range(1, 5)]
    assert names(search(*records, outcomes=outcomes)) == [2]


def test_abandoned_tasks_are_among_them_and_can_be_told_apart() -> None:
    records, outcomes = [dead(1, 0), dead(2, 1), NO_TASK], {2: "abandoned"}
    made = search(*records, outcomes=outcomes)
    assert [one.view.outcome for one in made.found.values()] == ["dead", "abandoned", ""]
    assert names(search(*records, outcomes=outcomes, outcome="abandoned")) == [2]
    assert names(search(*records, outcomes=outcomes, outcome="dead")) == [1]


def test_of_two_records_of_one_key_the_first_is_taken() -> None:
    made = search(dead(1, 0), dead(1, 5))
    assert [one.view.place for one in made.found.values()] == ["1:0"]


def test_a_search_is_full_at_its_limit() -> None:
    assert search(dead(1, 0), dead(2, 1), limit=2).is_full
    assert not search(dead(1, 0), limit=2).is_full


def test_a_view_has_the_history_of_the_record_or_else_of_its_envelope() -> None:
    made = search(dead(1, 0, **{RETRY_OF: 9, HISTORY: [[1, 5, "n1", "E"]]}))
    view = made.found[1].view
    assert (view.handler, view.kind, view.submitted_ms, view.died_ms, view.retry_of) == ("send", "k", 7, 100, 9)
    assert view.attempts == (AttemptView(attempt=1, at_ms=5, node="n1", error="E"),)
    whole = encode_dead("E2", b"??", attempts=[Attempt(2, 6, "n2", "E2")])
    [found] = search(StoredRecord(0, 3, 1, b"", whole)).found.values()
    assert found.view.attempts == (AttemptView(attempt=2, at_ms=6, node="n2", error="E2"),)


@pytest.mark.parametrize(("topic", "priority"), [("q.cpu-short.high", "high"), ("", "normal"), ("q.parked", "normal")])
def test_a_retry_keeps_the_priority_where_it_is_known(topic: str, priority: str) -> None:
    value = encode_dead("E", encode_envelope(Envelope(handler="h", arguments=b"")), topic=topic)
    assert search(StoredRecord(0, 0, 1, encode_key(1), value)).found[1].priority == priority


@pytest.mark.parametrize("text", ["", "1", "1:", ":1", "a:1", "1:-1", "1:1:1", "1" * 40 + ":1", "٣:1"])
def test_what_is_no_place(text: str) -> None:
    assert parse_place(text) is None


def test_settled_tasks_are_known_by_key_and_records_that_are_no_tasks_by_place() -> None:
    # Given
    view = SettledDead()
    for record in (dead(1, 0), dead(2, 1), NO_TASK):
        view.add(record.key, decode_dead(record.value), record.place)
    assert (len(view.unsettled().keys), view.unsettled().invalid) == (2, 1)
    # When
    for record in (settlement(1, "1:0"), settlement(0, "1:8")):
        view.add(record.key, decode_dead(record.value), record.place)
    # Then
    assert [view.has(1, "1:0"), view.has(2, "1:1"), view.has(0, "1:8"), view.has(0, "1:9")] == [
        True,
        False,
        True,
        False,
    ]
    assert (view.unsettled().invalid, len(view.unsettled("another").keys)) == (0, 0)
    assert len(view.unsettled().keys) == 1
    assert list(view.unsettled().keys) == [2]


def test_a_dead_record_that_is_stored_again_after_its_settlement_stays_settled() -> None:
    view = SettledDead()
    for record in (dead(1, 0), settlement(1, "1:0"), dead(1, 7)):
        view.add(record.key, decode_dead(record.value), record.place)
    assert view.has(1, "1:7")
    assert len(view.unsettled().keys) == 0


def test_places_of_what_is_no_task_are_bounded() -> None:
    view = SettledDead()
    for offset in range(PLACES_MAX + 1):
        view.add(b"", Settlement(verb=Verb.DISCARD, place=f"0:{offset}", who="", at_ms=0), "")
    assert not view.has(0, "0:0")
    assert view.has(0, f"0:{PLACES_MAX}")


def test_a_retry_of_a_retry_names_the_newest_dead_keys() -> None:
    task = Envelope(handler="pay", arguments=b"a")
    for key in range(1, RETRIED_KEYS_MAX + 3):
        task = decode_envelope(encode_envelope(retry_of_dead(task, key, 0)))
        assert retried_keys_of(task.options) == tuple(range(key, 0, -1))[:RETRIED_KEYS_MAX]


def test_partitions_are_merged_by_time_and_each_keeps_its_own_sequence() -> None:
    first = [dead(1, 0, at_ms=20), dead(2, 1, at_ms=10), dead(4, 2, at_ms=40)]  # the second node's clock is slow
    found = search(*first, dead(3, 0, at_ms=30)._replace(partition=2)).found.values()
    assert [one.view.key for one in in_order_of_death(list(found))] == [1, 2, 3, 4]


def test_a_task_that_cannot_be_retried_holds_back_its_order_on_later_pages() -> None:
    ordered, other, plain = search(dead(1, 0, **{ORDER: 7}), dead(2, 1, **{ORDER: 8}), dead(3, 2)).found.values()
    bulk = BulkSettlement.from_cursor("", 5)
    bulk.hold_back_after(ordered)
    bulk.hold_back_after(plain)
    bulk = BulkSettlement.from_cursor(bulk.cursor_at("1:1"), 6)
    assert (bulk.position, bulk.started_ms) == ("1:1", 5)
    assert [bulk.is_held_back(one) for one in (ordered, other, plain)] == [True, False, False]
    bulk.held_orders = set(range(100, 100 + HELD_ORDERS_MAX))
    bulk = BulkSettlement.from_cursor(bulk.cursor_at("1:2"), 7)
    assert [bulk.is_held_back(one) for one in (ordered, other, plain)] == [True, True, False]


def test_a_settlement_counts_even_if_it_is_read_before_its_dead_record() -> None:
    view = SettledDead()
    for record in (settlement(1, "1:0"), dead(1, 0), dead(2, 1)):
        view.add(record.key, decode_dead(record.value), record.place)
    assert (view.has(1, "1:0"), len(view.unsettled().keys), list(view.unsettled().keys)) == (True, 1, [2])
