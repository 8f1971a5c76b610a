"""What was committed some minutes ago leaves Kafka, and nothing else does."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.kafka.topics.completed_records import CompletedRecords

HERE = ("q.cpu-short.normal", 0)


def test_a_record_stays_for_its_time_after_the_commit() -> None:
    completed = CompletedRecords(kept_s=60.0)
    told = {now: completed.committed({HERE: now}, float(now)) for now in range(0, 200, 10)}
    assert [now for now, deleted in told.items() if deleted] == [90, 120, 150, 180]
    assert all(deleted[HERE] <= now - 60 for now, deleted in told.items() if deleted)


def test_nothing_is_asked_for_twice() -> None:
    completed = CompletedRecords(kept_s=60.0)
    told = [completed.committed({HERE: 7}, float(now)) for now in range(0, 600, 30)]
    assert [deleted for deleted in told if deleted] == [{HERE: 7}]


@given(st.lists(st.tuples(st.floats(0.1, 100.0), st.integers(0, 50)), max_size=60))
def test_what_is_deleted_was_committed_so_long_ago(steps: list[tuple[float, int]]) -> None:
    completed, now, offset = CompletedRecords(kept_s=60.0), 0.0, 0
    history: list[tuple[float, int]] = []
    for wait_s, more in steps:
        now, offset = now + wait_s, offset + more
        history.append((now, offset))
        below = completed.committed({HERE: offset}, now).get(HERE, 0)
        assert below <= max((known for at, known in history if at <= now - 60.0), default=0)


def test_a_log_that_became_shorter_loses_nothing_that_came_since() -> None:
    completed = CompletedRecords(kept_s=60.0)
    told = [completed.committed({HERE: 100 if now < 60 else 40}, float(now)) for now in range(0, 150, 30)]
    assert [deleted for deleted in told if deleted] == [{HERE: 40}]
