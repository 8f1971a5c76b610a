import logging

import pytest

from quorate.cluster.node.flow.failure_log import LINES_A_SECOND_MAX, FailureLog

pytestmark = pytest.mark.unit


def test_each_failure_is_a_line_until_there_are_too_many(caplog: pytest.LogCaptureFixture) -> None:
    failures = FailureLog()
    failures.again("mail", 7, 1, 2.5, "ValueError: no\nTraceback ..")
    failures.died("mail", 8, 3, "ValueError: still no")
    lines = logging.Formatter("%(levelname)s %(task)s %(message)s")
    assert [lines.format(one) for one in caplog.records] == [
        "WARNING handler=mail key=7 attempt=1 run_failed why=retrying in 2.5 s: ValueError: no",
        "ERROR handler=mail key=8 attempt=3 task_died why=ValueError: still no",
    ]
    for key in range(10 * LINES_A_SECOND_MAX):
        failures.died("mail", key, 1, "no")
    assert len(caplog.records) <= 3 * LINES_A_SECOND_MAX + 2  # two seconds may begin meanwhile
