"""What a node knows of results: the newest at hand, the others by their place, and never "returned None" of one that expired."""

from __future__ import annotations

import pytest

from quorate.cluster.node.results.result_index import Found, ResultIndex, Span, slack_s
from quorate.cluster.values.formats.lost_result import LOST_RESULT

TTL_S = 100.0
TTL_MS = 100_000
GONE = Found(is_gone=True)


def view(**fields: int) -> ResultIndex:
    return ResultIndex(TTL_S, **fields)


def test_a_result_is_known_until_its_time_is_over() -> None:
    seen = view()
    seen.add(0, [(0, 1000, 7, b"r")], now_ms=1000)
    assert seen.find([7], now_ms=1000 + TTL_MS - 1)[7] == Found(b"r")
    assert seen.find([7], now_ms=1000 + TTL_MS)[7] == GONE


def test_a_lost_result_is_not_served_from_the_cache_because_an_earlier_record_may_have_the_value() -> None:
    seen = view()
    seen.add(0, [(0, 1000, 7, b"r"), (1, 2000, 7, LOST_RESULT)], now_ms=2000)
    assert seen.find([7], now_ms=2000)[7] == Found(spans=(Span(0, 0, 2),))


def test_of_a_key_without_a_result_nothing_is_known() -> None:
    seen = view()
    seen.add(0, [(0, 1000, 7, b"r")], now_ms=1000)
    seen.expire(now_ms=10 * TTL_MS)
    assert seen.find([6], now_ms=10 * TTL_MS)[6] == Found()
    assert seen.find([8], now_ms=10 * TTL_MS)[8] == Found()


@pytest.mark.parametrize("chunk_records", [1, 2, 1000])
def test_an_expired_result_stays_known_as_gone_after_its_place_was_forgotten(chunk_records: int) -> None:
    seen = view(chunk_records=chunk_records)
    for key in (7, 8, 9):
        seen.add(0, [(key, 1000, key, b"r")], now_ms=1000)
    seen.expire(now_ms=1000 + TTL_MS)
    assert len(seen) == 0
    assert [seen.find([key], now_ms=1000 + TTL_MS)[key] for key in (7, 8, 9)] == [GONE] * 3
    assert seen.floor == 10


def test_a_result_that_was_expired_when_it_was_read_is_gone() -> None:
    seen = view()
    seen.add(0, [(0, 1000, 7, b"r")], now_ms=1000 + TTL_MS)
    assert seen.find([7], now_ms=1000 + TTL_MS)[7] == GONE
    assert seen.floor == 8


def test_a_value_that_is_not_at_hand_any_more_is_known_by_its_place() -> None:
    seen = view(chunk_records=2)
    large = b"x" * (33 << 20)
    for offset, key in enumerate((7, 8, 9)):
        seen.add(3, [(offset, 1000, key, large)], now_ms=1000)
    assert seen.find([9], now_ms=1000)[9] == Found(large)
    assert seen.find([7], now_ms=1000)[7] == Found(spans=(Span(3, 0, 1),))


def test_a_chunk_of_large_results_ends_early_as_it_is_read_as_a_whole() -> None:
    seen = view()
    for key in range(200):
        seen.add(0, [(key, 1000, key, b"x" * (500 << 10))], now_ms=1000)
    assert seen.find([6], now_ms=1000)[6] == Found(spans=(Span(0, 5, 10),))


def test_a_key_that_was_stored_twice_has_both_spans() -> None:
    seen = view(chunk_records=1)
    seen.add(0, [(0, 1000, 7, b"old")], now_ms=1000)
    seen.add(0, [(1, 1001, 7, b"x" * (65 << 20))], now_ms=1001)
    assert seen.find([7], now_ms=1001)[7].spans == (Span(0, 1, 2), Span(0, 0, 1))


def test_partitions_have_chunks_of_their_own() -> None:
    seen = view(chunk_records=3)
    large = b"x" * (40 << 20)
    for partition, key in ((0, 7), (1, 8), (0, 9), (1, 10)):
        seen.add(partition, [(key, 1000, key, b"r")], now_ms=1000)
    seen.add(0, [(11, 1000, 11, large)], now_ms=1000)
    seen.add(0, [(12, 1000, 12, large)], now_ms=1000)
    assert seen.find([7], now_ms=1000)[7].spans == (Span(0, 7, 10),)
    assert seen.find([8], now_ms=1000)[8].spans == (Span(1, 8, 11),)


def test_a_chunk_spans_a_small_part_of_the_slack_so_that_it_expires_in_time() -> None:
    """Else a floor that is told at one hour would not cover what had expired by then."""
    seen = view()
    late_ms = 1000 + int(slack_s(TTL_S) * 1000) // 8 + 1
    seen.add(0, [(0, 1000, 7, b"r")], now_ms=1000)
    seen.add(0, [(1, late_ms, 8, b"r")], now_ms=late_ms)
    seen.expire(now_ms=1000 + TTL_MS)
    assert seen.floor == 8
    assert len(seen) == 1


def test_what_was_deleted_before_this_node_could_read_it_may_be_gone() -> None:
    seen = view()
    seen.assume_gone_below(100)
    seen.add(0, [(0, 1000, 7, b"r")], now_ms=1000)
    assert seen.find([99], now_ms=1000)[99] == GONE
    assert seen.find([100], now_ms=1000)[100] == Found()
    assert seen.find([7], now_ms=1000)[7] == Found(b"r")
    assert seen.floor == 100


def test_a_key_below_those_that_expired_here_is_not_gone_for_that() -> None:
    """A client that submits seldom uses keys that were drawn long before."""
    seen = view()
    seen.add(0, [(0, 1000, 500, b"r")], now_ms=1000)
    seen.expire(now_ms=2 * TTL_MS)
    assert seen.find([3], now_ms=2 * TTL_MS)[3] == Found()


def test_a_backlog_that_is_read_late_still_expires_first() -> None:
    seen = view(chunk_records=1)
    seen.add(0, [(10, 9000, 20, b"r"), (11, 9000, 21, b"r")], 9000)
    seen.add(0, [(0, 1000, 7, b"r"), (1, 1000, 8, b"r")], 9000, is_backlog=True)
    assert seen.find([7], 9000)[7] == Found(spans=(Span(0, 0, 1),))
    seen.expire(1000 + TTL_MS)
    assert (seen.floor, len(seen)) == (9, 2)


def test_a_restored_index_tells_stored_expired_and_absent_results_apart() -> None:
    seen, restored = view(), view()
    seen.assume_gone_below(3)
    seen.add(1, [(0, 0, 7, b"r"), (1, TTL_MS, 9, b"r")], TTL_MS)
    restored.restore(seen.state())
    assert restored.find([2, 7, 8, 9], TTL_MS) == {2: GONE, 7: GONE, 8: Found(), 9: Found(spans=(Span(1, 1, 2),))}


def test_keys_far_below_the_floor_stay_gone_or_stored_when_their_bits_are_dropped() -> None:
    seen = view()
    seen.add(0, [(0, 0, 7, b"r"), (1, 0, 1 << 30, b"r"), (2, TTL_MS, 8, b"r")], TTL_MS, is_backlog=True)
    seen.expire(TTL_MS)
    assert seen.find([7, 8], TTL_MS) == {7: GONE, 8: Found(spans=(Span(0, 2, 3),))}


def test_skipped_keys_do_not_make_the_none_of_an_earlier_key_look_expired() -> None:
    index = ResultIndex(1.0)
    index.add(0, [(0, 0, 5, b"old"), (1, 0, 10**9, b"new")], 0)
    index.expire(2000)
    assert [found.is_gone for found in index.find([5, 6], 2000).values()] == [True, False]
