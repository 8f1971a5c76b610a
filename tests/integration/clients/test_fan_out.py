"""A parent that is interrupted by a restart of its node finds its subtasks again."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.clusters import Clusters
from tests.integration.clients import fan_out_handlers
from tests.waiting import until

pytestmark = pytest.mark.timeout(240)

PARTS = 3000
WITHIN_S = 90.0


def lines(path: Path) -> list[str]:
    return path.read_text().split("\n")[:-1] if path.exists() else []


def test_a_restarted_parent_collects_the_results_of_its_first_parts(tmp_path: Path, clusters: Clusters) -> None:
    cluster = clusters.start(1, (fan_out_handlers.__name__,))
    client = cluster.client
    # Given a parent with some finished parts and many queued ones
    client.set_limit("rate:fan_out_part", 600)
    whole = client.submit("fan_out_whole", str(tmp_path), PARTS)
    until(lambda: lines(tmp_path / "attempts"), "the parts are submitted", WITHIN_S)
    keys = json.loads(lines(tmp_path / "attempts")[0])
    until(lambda: client.group(keys).progress().done, "a part has finished", WITHIN_S)
    # When
    cluster.kill("node1")
    cluster.start_node("node1")
    client.clear_limit("rate:fan_out_part")
    # Then
    assert whole.result(WITHIN_S) == sum(range(PARTS))
    cluster.down()
    _, *later_attempts = map(json.loads, lines(tmp_path / "attempts"))
    assert {tuple(attempt) for attempt in later_attempts} == {tuple(keys)}
    assert set(map(int, lines(tmp_path / "parts"))) == set(keys)
