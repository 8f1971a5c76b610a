"""In a thread worker, very short tasks share one thread, but do not wait for a task that turns out to be slow."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import Form, decode_value
from tests.integration.runners.runner_driver import Runner

pytestmark = pytest.mark.timeout(60)

HANDLERS = """
import os, threading, time
from quorate.executor import handler

@handler
def turn(until=None):
    while until is not None and not os.path.exists(until): time.sleep(0.002)
    return threading.get_ident()
"""
PROVEN = 400  # many more than it takes to be known as brief


def test_brief_tasks_share_a_thread_and_a_slow_one_does_not_block_them(
    start_runner: Callable[..., Runner], tmp_path: Path
) -> None:
    # Given a handler that has always been brief
    (tmp_path / "turns.py").write_text(HANDLERS)
    runner = start_runner(Form.THREADS, "turns", folder=tmp_path, slots=4)
    for _ in range(2):
        numbers = runner.run_many("turn", [((), {})] * PROVEN)
        threads = Counter(decode_value(runner.outcome(number)[1]) for number in numbers)
    # Then one thread did most of its work, though there are four
    assert threads.most_common(1)[0][1] > PROVEN / 2

    # When one of its tasks waits, with others behind it
    go = tmp_path / "go"
    waiting, *behind = runner.run_many("turn", [((str(go),), {}), *[((), {})] * 50])
    # Then the others still run
    for number in behind:
        assert runner.outcome(number)[0] == "done"
    assert waiting not in runner.ended
    go.touch()
    assert runner.outcome(waiting)[0] == "done"
