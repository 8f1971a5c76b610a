"""The decisions about task logs: when outcomes wait, where groups are found, and what a cursor drops or reports."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.task_logs import group_index, log_pages, pending_logs
from quorate.cluster.node.task_logs.group_index import GroupIndex
from quorate.cluster.node.task_logs.log_pages import GAP, NO_END, PageBuilder
from quorate.cluster.node.task_logs.pending_logs import GROUP_EVERY_S, HOLD_S, PendingLogs
from quorate.cluster.node.task_logs.saved_groups import FILE_NAME, load_state, save_state
from quorate.cluster.values.formats.task_log_group import NodePart, encode_group
from quorate.cluster.values.log.records import Span
from quorate.cluster.worker.held_runs import HeldRuns
from quorate.executor import LogPart, LogRow, Outcome, Status, Task


def part(key=1, first=0, count=1, *, run=9, size=0):
    rows = [LogRow("output", 1, str(number).encode() + bytes(size)) for number in range(first, first + count)]
    return LogPart(key, key, 1, run, first, rows)


def done(*keys):
    return [Outcome(key, key, Status.DONE) for key in keys]


def read(groups, after=""):
    """Return the page of task 1, from groups that are lists of parts."""
    page = PageBuilder(1, after)
    for offset in range(page.offset, len(groups)):
        page.add(offset, [NodePart("n", each) for each in groups[offset]])
    return page.page(is_current=True, is_finished=True)


def test_an_outcome_waits_until_its_own_log_is_stored():
    pending = PendingLogs()
    pending.add("n", [part(1)])
    assert pending.take_group(0.0)
    pending.add("n", [part(1, first=1)])
    assert pending.hold(done(1, 2), print, 0.0) == done(2)
    assert pending.take_group(0.0) == [], "one group is written at a time"
    pending.stored()
    assert pending.take_released(0.0) == []
    assert pending.take_group(0.0), "a held outcome does not wait for the next interval"
    pending.stored()
    assert [held.outcomes for held in pending.take_released(0.0)] == [done(1)]
    assert not pending


def test_parts_are_gathered_between_two_groups():
    pending = PendingLogs()
    pending.add("n", [part(1)])
    pending.take_group(0.0)
    pending.stored()
    pending.add("n", [part(2), part(3)])
    assert (pending.take_group(0.0), len(pending.take_group(GROUP_EVERY_S))) == ([], 2)


def test_outcomes_stop_waiting_while_kafka_stores_nothing():
    pending = PendingLogs()
    pending.add("n", [part(1), part(2)])
    pending.take_group(0.0)
    assert pending.hold(done(1), print, 0.0) == []
    assert pending.due_s() == HOLD_S
    assert len(pending.take_released(HOLD_S)) == 1
    assert pending.hold(done(2), print, HOLD_S) == done(2)


def test_the_oldest_parts_are_dropped_at_the_bound_and_invalid_ones_at_once(monkeypatch):
    monkeypatch.setattr(pending_logs, "PENDING_BYTES_MAX", 2500)
    pending = PendingLogs()
    pending.add("n", [*(part(key, size=1000) for key in (1, 2, 3)), part(4, run=-1), part(5, size=1_000_000)])
    assert ([each.part.key for each in pending.take_group(0.0)], pending.dropped) == ([2, 3], 1)


@given(st.lists(st.tuples(st.integers(0, 30), st.integers(1, 5), st.sampled_from([8, 9])), max_size=12), st.data())
def test_repeated_parts_are_dropped_from_any_cursor(sends, data):
    groups, sent = [], {8: 0, 9: 0}
    for back, count, run in sends:  # each starts at or before the first unsent row, as after a repeat
        first = max(0, sent[run] - back)
        sent[run] = max(sent[run], first + count)
        groups.append([part(2), part(1, first, count, run=run)])
    entries = read(groups).entries
    for run, count in sent.items():
        assert [each.text for each in entries if each.run == run] == list(map(str, range(count)))
    if entries:
        index = data.draw(st.integers(0, len(entries) - 1))
        assert read(groups, entries[index].cursor).entries == entries[index + 1 :]


def test_missing_rows_and_a_missing_end_are_noted():
    groups = [[part(first=3)], [part(first=6)]]
    page = read(groups)
    assert ([each.text for each in page.entries], page.note) == ([GAP, "3", GAP, "6"], NO_END)
    assert read(groups, page.entries[2].cursor).entries == page.entries[3:]


def test_a_full_page_continues_within_its_group(monkeypatch):
    monkeypatch.setattr(log_pages, "PAGE_BYTES", 2 * log_pages.ENTRY_BYTES)
    groups = [[part(count=3)]]
    first = read(groups)
    second = read(groups, first.cursor)
    assert (first.is_complete, second.is_complete) == (False, True)
    assert [each.text for each in (*first.entries, *second.entries)] == ["0", "1", "2"]


def test_a_lookup_reads_only_the_chunks_of_its_task_also_after_a_restart(monkeypatch, tmp_path):
    monkeypatch.setattr(group_index, "CHUNK_GROUPS", 10)
    monkeypatch.setattr(group_index, "RECENT_GROUPS_MAX", 5)
    index = GroupIndex()
    for offset in range(100):
        index.add(offset, encode_group([NodePart("n", part(1 if offset in (12, 25, 97) else 2))]))
    assert index.add(100, b"not a group") == ()
    spans, recent = index.find(1, 0)
    assert (spans, [offset for offset, _ in recent]) == ([Span(10, 30), Span(90, 95)], [97])
    assert index.find(1, 98) == index.find(3, 0) == ([], [])
    save_state(tmp_path, 5, index.state())
    restored = GroupIndex()
    restored.restore(load_state(tmp_path, 5))
    restored.forget_below(20)
    assert (restored.find(1, 0), restored.stop) == (([Span(20, 30), Span(90, 100)], []), 101)
    assert load_state(tmp_path, 6) is None, "it is for another topic"
    (tmp_path / FILE_NAME).write_bytes((tmp_path / FILE_NAME).read_bytes()[:-1])
    assert load_state(tmp_path, 5) is None


def test_a_worker_sends_the_logs_of_its_adopted_runs_again_before_their_outcomes():
    runs = HeldRuns()
    runs.add([Task(key, key, 1, "send", b"") for key in (1, 2)], [b"ticket"] * 2)
    runs.logged([part(1), part(2, run=8)])
    runs.take_reports()
    runs.logged([part(1, first=1)])
    runs.ended([Outcome(1, 1, Status.DONE, output="01")])
    runs.adopted([1])
    logs, outcomes = runs.take_reports()
    assert (logs.log, outcomes.outcomes) == ([part(1), part(1, first=1)], done(1))
