"""What tasks say of themselves is kept by key, while it is of interest, within bounds."""

from __future__ import annotations

import pytest

from quorate.cluster.node.flow import task_reports
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.executor import Progress


def progress(key: int, done: float) -> Progress:
    return Progress(seq=key, key=key, done=done, total=10.0, note="")


def test_progress_is_known_until_the_task_ends() -> None:
    kept = TaskReports()
    kept.progressed([progress(1, 1), progress(2, 1), progress(1, 2)])
    assert kept.progress(1) == progress(1, 2)
    assert [one.key for one in kept.newest(1)] == [1]
    kept.ended([1])
    assert kept.progress(1) is None
    assert [one.key for one in kept.newest(5)] == [2]


def test_the_oldest_go_when_there_is_too_much(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_reports, "PROGRESS_KEYS_MAX", 2)
    kept = TaskReports()
    kept.progressed([progress(key, 1) for key in range(4)])
    assert [one.key for one in kept.newest(9)] == [2, 3]
