"""A test may take as long as it makes progress, and a failed test leaves nothing to the next one."""

import itertools
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests import waiting
from tests.waiting import until

pytestmark = pytest.mark.timeout(1000)

TESTS = """
import pytest

@pytest.fixture(scope="module")
def queue():
    return []

def test_fails(queue):
    queue.append("left over")
    assert False

def test_starts_afresh(queue):
    assert queue == []
    queue.append("shared")

def test_shares_the_fixture_again(queue):
    assert queue == ["shared"]
"""


def timeout_left_s() -> float:
    return signal.getitimer(signal.ITIMER_REAL)[0]


def test_a_wait_and_the_timeout_of_its_test_last_as_long_as_there_is_progress() -> None:
    signal.setitimer(signal.ITIMER_REAL, 100)
    end = time.monotonic() + 0.1
    until(
        lambda: time.monotonic() > end and timeout_left_s() > 100, within_s=0.01, progress=itertools.count(1).__next__
    )


@pytest.mark.parametrize("values", [[0], [7], [1, 2]], ids=["none", "stalled", "back and forth"])
def test_a_wait_without_progress_fails(values: list[int]) -> None:
    with pytest.raises(AssertionError, match=r"no progress for 0\.01 s: it ends"):
        until(lambda: False, "it ends", 0.01, progress=itertools.cycle(values).__next__)


def test_endless_progress_does_not_postpone_the_timeout_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "TIMEOUTS_MAX", 0)
    signal.setitimer(signal.ITIMER_REAL, 100)
    until(lambda: True)
    assert timeout_left_s() <= 100


def test_progress_extends_even_a_long_timeout_only_to_the_limit_for_all_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "TEST_S_MAX", 500)
    signal.setitimer(signal.ITIMER_REAL, 100)
    until(lambda: True)
    assert 100 < timeout_left_s() <= 500


def test_shared_fixtures_are_created_again_after_a_failure(tmp_path: Path) -> None:
    (tmp_path / "test_queue.py").write_text(TESTS)
    variables = {"PYTHONPATH": str(Path(__file__).parents[3]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-q"]
    ended = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
    assert "1 failed, 2 passed in" in ended.stdout, ended.stdout + ended.stderr
