"""Reruns the worker death tests with pidfds disabled, as on an old kernel."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.timeout(150), pytest.mark.slow]

FAILURES = "tests/integration/standalone_executor/test_executor_failures.py"
SUCH = "crash_costs or kill_from_outside or copy_that or fork_server_may_die or program_is_killed"


def test_worker_deaths_are_detected_without_pidfds() -> None:
    pytest_there = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:xdist",
        "-p",
        "no:cacheprovider",
        FAILURES,
        "-k",
        SUCH,
    ]
    command = [sys.executable, "-m", "tests.integration.runners.old_kernel", *pytest_there]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=140, check=False)
    assert ended.returncode == 0, ended.stdout
