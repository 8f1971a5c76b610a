"""`quorate member roll` restarts every node under load, without a failed submit or a repeated task."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.local_cluster import LocalCluster

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


def roll(*words: str) -> subprocess.CompletedProcess[str]:
    command = [str(Path(sys.executable).with_name("quorate")), "member", "roll", *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=150, check=False)


def test_a_roll_under_load_restarts_every_node_and_runs_each_task_once(
    kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    cluster = LocalCluster(
        tmp_path / "here", 3, ("tests.integration.failed_tasks.settled_handlers",), kafka=kafka, prefix=topic_prefix
    )
    effects = tmp_path / "effects"
    effects.mkdir()
    apis = ",".join(node["api"] for node in cluster.up()["nodes"])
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
            rolled = roll("--dir", str(tmp_path / "here"))
            is_over.set()
            load.join()
            # Then
            assert rolled.returncode == 0, rolled.stderr
            assert all(node.session != lives[node.peer] for node in client.nodes())
            client.wait(keys, WITHIN_S)
            assert len(keys) > 100
            runs = {int(file.name): file.read_text().count("\n") for file in effects.iterdir()}
            assert runs == dict.fromkeys(keys, 1)
            refused = roll("--api", apis, "--with", "false {name}")
            assert refused.returncode == 2
            assert "the remaining nodes were not restarted" in refused.stderr
            assert "give --with COMMAND" in roll("--api", apis).stderr
    finally:
        is_over.set()
        cluster.down()
