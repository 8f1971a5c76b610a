"""Tests the three guarantees on real nodes: which tasks run again, which are checked first, and which never rerun."""

from __future__ import annotations

import os
import signal
import time
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import psutil
import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.task import TaskState

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180)]

HANDLERS = ("tests.integration.guarantees.guarded_handlers",)
WITHIN_S = 60.0


class Ground:
    """A cluster, a client, and the folder in which runs are recorded."""

    def __init__(self, folder: Path, kafka: str, *, nodes: int = 1, workers: int = 1) -> None:
        prefix = f"t{uuid.uuid4().hex[:12]}"
        self.cluster = LocalCluster(folder / "cluster", nodes, HANDLERS, kafka=kafka, prefix=prefix, workers=workers)
        self.nodes = self.cluster.up()["nodes"]
        self.client = Client(",".join(node["api"] for node in self.nodes))
        self.folder = folder / "lines"
        self.folder.mkdir()

    def submit(self, handler: str, how: str, *, guarantee: str = "") -> int:
        return self.client.submit(handler, str(self.folder), how, guarantee=guarantee).key

    def lines(self, key: int) -> list[str]:
        path = self.folder / str(key)
        return path.read_text().split() if path.exists() else []

    def ended(self, key: int) -> TaskState:
        self.client.wait([key], WITHIN_S)
        return self.client.status(key).state

    def close(self) -> None:
        self.client.close()
        self.cluster.down()


@pytest.fixture(scope="module")
def ground(tmp_path_factory: pytest.TempPathFactory, kafka: str) -> Iterator[Ground]:
    made = Ground(tmp_path_factory.mktemp("guarantees"), kafka)
    yield made
    made.close()


def until(is_so: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline, f"not within {WITHIN_S:g} s: {what}"
        time.sleep(0.05)


def test_a_successful_exactly_once_task_runs_once_without_a_check(ground: Ground) -> None:
    key = ground.submit("once", "")
    assert ground.ended(key) is TaskState.DONE
    assert ground.lines(key) == ["run-1", "effect"]
    assert ground.client.result(key, WITHIN_S) == "attempt 1"


def test_check_when_always_runs_the_check_before_the_first_attempt(ground: Ground) -> None:
    key = ground.submit("always_asked", "")
    (ground.folder / str(key)).touch()
    assert ground.ended(key) is TaskState.DONE
    assert ground.lines(key)[-2:] == ["check-False", "run-1"]


@pytest.mark.parametrize("how", ["raises-after", "dies-after"])
def test_a_task_that_failed_after_its_effect_is_checked_and_not_rerun(ground: Ground, how: str) -> None:
    key = ground.submit("once", how)
    assert ground.ended(key) is TaskState.DONE
    assert ground.lines(key) == ["run-1", "effect", "check-True"]


def test_a_task_that_failed_before_its_effect_is_checked_and_rerun(ground: Ground) -> None:
    key = ground.submit("once", "raises-before")
    assert ground.ended(key) is TaskState.DONE
    assert ground.lines(key) == ["run-1", "check-False", "run-2", "effect"]


@pytest.mark.parametrize("how", ["raises", "dies"])
def test_an_at_most_once_task_ignores_its_retry_policy(ground: Ground, how: str) -> None:
    key = ground.submit("at_most_once", how)
    assert ground.ended(key) is TaskState.DEAD
    assert ground.lines(key) == ["run-1"]


def test_a_submit_can_request_a_stronger_guarantee(ground: Ground) -> None:
    key = ground.submit("at_least_once", "raises-after", guarantee="exactly-once")
    assert ground.ended(key) is TaskState.DONE
    assert ground.lines(key) == ["run-1", "effect", "check-True"]
    plain = ground.submit("at_least_once", "raises-after")
    assert ground.ended(plain) is TaskState.DONE
    assert ground.lines(plain) == ["run-1", "effect", "run-2", "effect"]


def runner(ground: Ground, key: int) -> psutil.Process | None:
    """Return the worker process in which the task hangs, if any."""
    pids = [line.removeprefix("pid-") for line in ground.lines(key) if line.startswith("pid-")]
    return psutil.Process(int(pids[0])) if pids else None


def test_after_a_node_is_killed_exactly_once_tasks_are_checked_and_at_most_once_tasks_do_not_rerun(
    tmp_path: Path, kafka: str
) -> None:
    ground = Ground(tmp_path, kafka, nodes=3, workers=3)
    try:
        # Given: tasks that hang after their effect, and leave a worker free on the nodes that survive
        once = [ground.submit("once", "hangs-after") for _ in range(2)]
        most = [ground.submit("at_most_once", "hangs") for _ in range(2)]
        until(lambda: any(map(partial(runner, ground), once)), "one hangs")
        found = [process for process in map(partial(runner, ground), once) if process is not None]
        parents = {parent.pid for parent in found[0].parents()}
        (victim,) = [node["pid"] for node in ground.nodes if node["pid"] in parents]
        # When
        os.kill(victim, signal.SIGKILL)
        # Then another node completes the task without running it again
        key = next(key for key in once if f"pid-{found[0].pid}" in ground.lines(key))
        assert ground.ended(key) is TaskState.DONE
        assert [line for line in ground.lines(key) if "pid" not in line] == ["run-1", "effect", "check-True"]
        for each in most:
            assert ground.lines(each).count("run-1") <= 1
    finally:
        ground.close()
