import logging

import pytest

from quorate.cluster.node.retries.failure_log import LINES_PER_SECOND_MAX, FailureLog


def test_each_failure_is_a_line(caplog: pytest.LogCaptureFixture) -> None:
    failures = FailureLog()
    failures.retrying("mail", 7, 1, 2.5, "ValueError: no\nTraceback ..")
    failures.died("mail", 8, 3, "ValueError: still no")
    lines = logging.Formatter("%(levelname)s %(task)s %(message)s")
    assert [lines.format(one) for one in caplog.records] == [
        "WARNING handler=mail key=7 attempt=1 run_failed why=retrying in 2.5 s: ValueError: no",
        "ERROR handler=mail key=8 attempt=3 task_died why=ValueError: still no",
    ]


@pytest.mark.parametrize(("now", "is_stopping"), [(6.0, False), (5.6, True)])
def test_suppressed_lines_are_counted_even_if_nothing_else_fails(
    caplog: pytest.LogCaptureFixture, now: float, is_stopping: bool
) -> None:
    failures = FailureLog()
    failures.turn(5.0, is_stopping=False)
    for key in range(LINES_PER_SECOND_MAX + 7):
        failures.died("mail", key, 1, "no")
    failures.turn(5.5, is_stopping=False)
    assert len(caplog.messages) == LINES_PER_SECOND_MAX

    failures.turn(now, is_stopping=is_stopping)
    assert caplog.messages[-1].startswith("more_runs_failed count=7:")

    caplog.clear()
    failures.turn(7.0, is_stopping=is_stopping)
    failures.died("mail", 1, 1, "again")
    assert caplog.messages == ["task_died why=again"]
