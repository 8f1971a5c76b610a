"""The command lines of a local cluster's nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.cluster.local.cluster_file import read_state
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.local.node_command import node_command


@pytest.mark.parametrize(("voters", "founders"), [(0, 5), (3, 3), (9, 5)])
def test_only_the_first_ones_found_the_group(tmp_path: Path, voters: int, founders: int) -> None:
    LocalCluster(tmp_path, 5, voters=voters).plan()
    state = read_state(tmp_path)
    commands = [node_command(state, node) for node in state["nodes"]]
    peers = {command[command.index("--peers") + 1] for command in commands}
    assert peers == {",".join(node["peer"] for node in state["nodes"][:founders])}
    assert ["--join" in command for command in commands] == [number >= founders for number in range(5)]
