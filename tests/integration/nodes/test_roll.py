"""`quorate member roll` restarts every node under load, without a failed submit or a repeated task."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from tests import commands
from tests.clusters import Clusters

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


def test_a_roll_under_load_restarts_every_node_and_runs_each_task_once(tmp_path: Path, clusters: Clusters) -> None:
    cluster = clusters.start(3, ("tests.integration.failed_tasks.settled_handlers",))
    effects = tmp_path / "effects"
    effects.mkdir()
    apis = cluster.addresses
    cluster.leave()  # other processes will restart the nodes and become their parents
    is_over = threading.Event()
    try:
        with Client(apis, timeout_s=WITHIN_S) as client:
            lives = {node.peer: node.session for node in client.nodes()}
            keys: list[int] = []

            def submit() -> None:
                while not is_over.wait(0.02):
                    keys.append(client.submit("works", str(effects)).key)

            load = threading.Thread(target=submit)
            load.start()
            # When
            rolled = commands.run("member", "roll", "--dir", cluster.directory)
            is_over.set()
            load.join()
            # Then
            assert rolled.returncode == 0, rolled.stderr
            assert all(node.session != lives[node.peer] for node in client.nodes())
            client.wait(keys, WITHIN_S)
            assert len(keys) > 100
            runs = {int(file.name): file.read_text().count("\n") for file in effects.iterdir()}
            assert runs == dict.fromkeys(keys, 1)
            refused = commands.run("member", "roll", "--api", apis, "--with", "false {name}")
            assert refused.returncode == 2
            assert "the remaining nodes were not restarted" in refused.stderr
            assert "give --with COMMAND" in commands.run("member", "roll", "--api", apis).stderr
    finally:
        is_over.set()
