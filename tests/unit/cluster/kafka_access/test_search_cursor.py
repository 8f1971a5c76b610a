"""The arithmetic of a search's spans and cursor."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate import Refused
from quorate.cluster.kafka.queries.search_cursor import Cursor, merge_nearby, one_by_one, side_by_side, starting_at
from quorate.cluster.values.log.records import Span

A, B, C = ("t", 0), ("t", 1), ("t", 2)


def test_empty_and_inverted_spans_are_finished_from_the_start() -> None:
    cursor = Cursor({}, {A: Span(5, 5), B: Span(9, 3)})
    assert (cursor.is_finished, cursor.unread, cursor.next_step()) == (True, 0, {})


def test_a_cursor_keeps_the_unread_part_of_each_step() -> None:
    cursor = Cursor(*side_by_side({A: [Span(0, 4), Span(10, 12)], B: [Span(2, 5)]}))
    assert cursor.next_step() == {A: Span(0, 4), B: Span(2, 5)}
    cursor.advance(A, 4)
    cursor.advance(B, 3)
    assert (cursor.next_offset(A), cursor.next_offset(B), cursor.next_offset(C), cursor.unread) == (10, 3, None, 4)
    assert cursor.next_step() == {B: Span(3, 5)}
    cursor.advance(B, 5)
    assert cursor.next_step() == {A: Span(10, 12)}


def test_finishing_a_span_twice_does_not_touch_the_next_step() -> None:
    cursor = Cursor({A: Span(5, 9)}, {A: Span(0, 3)})
    cursor.advance(A, 9)  # after the last record
    cursor.advance(A, 9)  # after its batch
    assert cursor.next_step() == {A: Span(0, 3)}


def test_a_backward_search_keeps_the_older_offsets() -> None:
    cursor = Cursor({A: Span(2, 9)})
    cursor.retreat(A, 6)
    assert cursor.next_step() == {A: Span(2, 6)}
    cursor.retreat(A, 2)
    assert cursor.is_finished


@given(st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9)), max_size=4), st.integers(1, 5))
def test_pages_that_share_only_the_place_read_every_offset_once(bounds: list[tuple[int, int]], size: int) -> None:
    spans = {("t", number): Span(*pair) for number, pair in enumerate(bounds)}
    read, place = [], ""
    while not (cursor := Cursor(*one_by_one(spans, place))).is_finished:
        for _ in range(min(size, cursor.unread)):
            [(partition, span)] = cursor.next_step().items()
            read.append((partition, span.first))
            cursor.advance(partition, span.first + 1)
        place = cursor.place
    assert read == [(partition, offset) for partition, span in spans.items() for offset in range(*span)]


def test_a_place_below_the_stored_records_continues_at_the_first_of_them() -> None:
    spans = {A: Span(0, 9), B: Span(5, 9), C: Span(1, 2)}
    assert one_by_one(spans, "1:3") == [{B: Span(5, 9)}, {C: Span(1, 2)}]
    with pytest.raises(Refused, match="'1' is not a valid cursor"):
        one_by_one(spans, "1")


def test_named_places_are_searched_from_the_lowest_stored_offset_of_their_partitions() -> None:
    spans = {A: Span(0, 9), B: Span(0, 9), C: Span(4, 9)}
    assert starting_at(spans, [(1, 7), (1, 3), (2, 0), (4, 9)]) == {B: Span(3, 9), C: Span(4, 9)}


def test_only_nearby_spans_are_merged() -> None:
    assert merge_nearby([Span(0, 1), Span(3, 4), Span(7, 9), Span(9, 10)], 2) == [Span(0, 4), Span(7, 10)]
