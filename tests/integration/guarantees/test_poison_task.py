"""A task that kills its node is dead-lettered, and the tasks that were in flight with it finish."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.cluster_file import is_running, read_state
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import TaskState, TaskStatus
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread

pytestmark = [pytest.mark.timeout(400), pytest.mark.slow]

INNOCENT = 40
DEATHS_MAX = 4 + 5  # one more for each halving of the 41 tasks
WITHIN_S = 300.0


def test_a_task_that_kills_its_node_is_dead_lettered_and_all_others_finish(tmp_path: Path, clusters: Clusters) -> None:
    handlers = ("tests.integration.guarantees.deadly_handlers",)
    cluster = clusters.start(1, handlers)
    [node] = cluster.nodes
    (tmp_path / "pid").write_text(str(node["pid"]))
    client = cluster.client
    # A partition's first records are claimed. Get past them, so that the first run has no claim.
    submit_spread(client, "nothing", [()] * 1000).wait(60)
    others = client.submit_many("innocent", [(str(tmp_path), number) for number in range(INNOCENT)])
    poison = client.submit("kills_its_node", str(tmp_path)).key
    (tmp_path / "submitted").touch()
    # When a supervisor restarts the node after each death
    deaths, deadline = 0, time.monotonic() + WITHIN_S
    keys = [poison, *(one.key for one in others)]
    while True:
        assert time.monotonic() < deadline, f"unfinished after {deaths} deaths"
        if not is_running(read_state(cluster.directory)["nodes"][0]):
            deaths += 1
            assert deaths <= DEATHS_MAX, f"{len(list(tmp_path.glob('done-*')))} tasks finished"
            (tmp_path / "pid").unlink()  # the handler must not read the old process ID or a partial file
            (tmp_path / "pid.new").write_text(str(cluster.start_node(node["name"])))
            (tmp_path / "pid.new").rename(tmp_path / "pid")
        elif (statuses := final_statuses(node["api"], keys)) is not None:
            break
        time.sleep(0.2)
    # Then
    assert statuses[0].state is TaskState.DEAD
    assert f"its node died {deaths - 1} times" in (statuses[0].error or "")  # the first death is not recorded
    assert {one.state for one in statuses[1:]} == {TaskState.DONE}
    assert len(list(tmp_path.glob("done-*"))) == INNOCENT


def final_statuses(api: str, keys: list[int]) -> list[TaskStatus] | None:
    """Return the statuses once all tasks have ended, or None while some have not or the node is down."""
    try:
        with Client(api, timeout_s=2) as client:
            client.wait(keys, 1)
            return client.statuses(keys)
    except QuorateError:
        return None
