"""Where the keys of the delay tiers stand, as one node has read them for those who asked."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.delays.key_index import CHUNK_RECORDS, NEAR_RECORDS, KeyIndex, Span

TIER = "t.delay.60s", 0


def test_what_was_read_is_not_read_again() -> None:
    index = KeyIndex()
    assert index.unread(TIER, 5, 20) == Span(5, 20)
    index.add(TIER, range(100, 115), Span(5, 20))
    assert index.unread(TIER, 7, 30) == Span(20, 30)


def test_what_was_completed_is_forgotten() -> None:
    index = KeyIndex()
    index.add(TIER, range(1, CHUNK_RECORDS + 1), Span(0, CHUNK_RECORDS))
    assert len(index) == CHUNK_RECORDS
    assert index.unread(TIER, CHUNK_RECORDS, CHUNK_RECORDS) == Span(CHUNK_RECORDS, CHUNK_RECORDS)
    assert len(index) == 0


@given(
    st.lists(st.integers(1, CHUNK_RECORDS), min_size=1, max_size=40),
    st.sets(st.integers(0, 40 * CHUNK_RECORDS), max_size=5),
)
def test_spans_hold_all_records_that_are_sought_and_little_else(batches: list[int], wanted: set[int]) -> None:
    # Given: the record at each offset has the offset as its key
    index, end = KeyIndex(), 0
    for count in batches:
        index.add(TIER, range(end, end + count), Span(end, end + count))
        end += count
    # When
    spans = index.spans(wanted).get(TIER, [])
    # Then
    there = {key for key in wanted if key < end}
    assert all(sum(key in range(*span) for span in spans) == 1 for key in there)
    assert sum(span.stop - span.first for span in spans) <= len(there) * (2 * CHUNK_RECORDS + NEAR_RECORDS)
