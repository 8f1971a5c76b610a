"""How signals and `--grace-s` decide the wait for running tasks."""

from __future__ import annotations

import math

import pytest

from quorate.cluster.cli.deployment.shutdown import AFTER_FAILURE_S, Shutdown


@pytest.mark.parametrize(
    ("setting", "is_requested", "grace_s"),
    [(None, True, math.inf), (None, False, AFTER_FAILURE_S), (0.0, True, 0.0), (60.0, False, 60.0)],
)
def test_only_a_setting_or_a_failure_limits_the_wait(setting: float | None, is_requested: bool, grace_s: float) -> None:
    assert Shutdown(setting).start(is_requested=is_requested) == grace_s


def test_a_signal_that_a_parent_process_also_forwards_counts_once() -> None:
    shutdown = Shutdown(None)
    shutdown.signaled(100.0)
    shutdown.signaled(100.01)
    assert (shutdown.stop.is_set, shutdown.is_repeated()) == (True, False)
    shutdown.signaled(101.0)
    assert shutdown.is_repeated()
