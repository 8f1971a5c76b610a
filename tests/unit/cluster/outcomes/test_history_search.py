"""Which runs of the history are shown, and where the next page goes on."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from quorate.cluster.kafka.queries.search_cursor import parse_cursor
from quorate.cluster.node.history.history_search import LATE_MS, HistorySearch
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.history_block import EndedRun, encode_block
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.views import TaskFilter

T = 1_800_000_000_000


def run(key: int, state: str = "done", handler: str = "mail", *, at_ms: int = T, error: str = "") -> EndedRun:
    return EndedRun(key, handler, "", state, 1, at_ms - 10, at_ms, 5, error)


def block(offset: int, *runs: EndedRun, node: str = "n1", left_out: int = 0) -> StoredRecord:
    return StoredRecord(0, offset, max(one.ended_ms for one in runs), b"", encode_block(node, runs, left_out))


BLOCKS = [
    block(9, run(5, at_ms=T + 5000), run(6, "dead", error="OSError: Disk full", at_ms=T + 5500), node="n2"),
    block(8, run(3, at_ms=T + 4000), run(4, handler="resize", at_ms=T + 4100), left_out=70),
    block(7, run(1), run(2, "failed", error="TimeoutError")),
]


def look(records: Sequence[StoredRecord] = BLOCKS, limit: int = 100, **chosen: object) -> HistorySearch:
    search = HistorySearch(chosen=TaskFilter(**chosen), limit=limit)  # type: ignore[arg-type]
    for record in records:
        search.scan(record)
        if search.is_full or search.is_over:
            break
    return search


@pytest.mark.parametrize(
    ("chosen", "keys", "left_out"),
    [
        ({}, [6, 5, 4, 3, 2, 1], 70),
        ({"keys": (2, 5)}, [5, 2], 70),
        ({"handler": "resize"}, [4], 70),
        ({"state": "done"}, [5, 4, 3, 1], 70),
        ({"state": "failed"}, [2], 70),
        ({"error": "disk"}, [6], 70),
        ({"node": "n2"}, [6, 5], 0),
        ({"since_ms": T + 4100}, [6, 5, 4], 70),
        ({"until_ms": T + 4100}, [3, 2, 1], 70),
    ],
)
def test_all_that_is_asked_for_must_be_true(chosen: dict[str, object], keys: list[int], left_out: int) -> None:
    found = look(**chosen)  # type: ignore[arg-type]
    assert [one.key for one in found.found] == keys
    assert found.left_out == left_out


def test_a_page_that_is_full_goes_on_within_its_block() -> None:
    first = look(limit=3)
    assert ([one.key for one in first.found], first.cursor) == ([6, 5, 4], "8:1")
    offset, rows = parse_cursor(first.cursor) or (0, 0)
    search = HistorySearch(chosen=TaskFilter(), limit=3)
    search.scan(BLOCKS[1], rows)
    search.scan(BLOCKS[2])
    assert (offset, [one.key for one in search.found]) == (8, [3, 2, 1])
    assert first.left_out + search.left_out == 70, "told once"


def test_a_search_since_then_ends_where_older_blocks_begin() -> None:
    assert look(since_ms=T + LATE_MS + 5000).is_over
    assert not look(since_ms=T + 5000).is_over


def test_a_record_of_a_stranger_or_of_a_newer_node_is_passed_over() -> None:
    damaged = BLOCKS[0].value[:-9]
    strangers = [StoredRecord(0, 3, T, b"", value) for value in (b"", b"hello", b"QH\x09...", damaged)]
    found = look([*strangers, BLOCKS[2]])
    assert (found.unreadable, [one.key for one in found.found]) == (4, [2, 1])


def test_a_cursor_that_nobody_gave_is_refused() -> None:
    assert parse_cursor("") is None
    with pytest.raises(Refused, match="'9' is not a valid cursor"):
        parse_cursor("9")
