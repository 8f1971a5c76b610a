"""Tests `quorate up` and the commands that a user runs next, with real processes and a real broker."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from quorate import Client, Unavailable
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_UNAVAILABLE
from quorate.cluster.local.cluster_file import read_state
from tests import commands
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

HANDLERS = """
from quorate.executor import handler


@handler
def add(a, b):
    return a + b


@handler(retry=None)
def boom():
    raise ValueError("no")
"""


def test_an_interrupted_up_explains_how_to_stop_the_remaining_nodes(
    tmp_path: Path, kafka: str, topic_prefix: str
) -> None:
    folder = tmp_path / "cluster"
    options = ["--dir", str(folder), "--nodes", "1", "--kafka", kafka, "--prefix", topic_prefix]
    up = subprocess.Popen(
        [sys.executable, "-m", "quorate.cluster.cli.main", "up", *options],
        stderr=subprocess.PIPE,
        text=True,
        # As from a terminal: what a shell starts in the background ignores SIGINT, and so do its children.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )
    try:
        deadline = time.monotonic() + 60
        while not ((folder / "cluster.json").exists() and read_state(folder)["nodes"][0]["pid"]):
            assert time.monotonic() < deadline
            assert up.poll() is None
            time.sleep(0.01)
        up.send_signal(signal.SIGINT)
        said = up.communicate(timeout=30)[1]
        assert (up.returncode, f"`quorate down --dir {folder}`" in said) == (EXIT_FAILED, True), said
    finally:
        up.kill()
        ended = commands.json_of("down", "--dir", str(folder), cwd=tmp_path)
    assert ended == {"ended": ["node1"]}


def test_a_failed_up_names_the_processes_that_it_leaves_running(tmp_path: Path, kafka_parts: None) -> None:
    (tmp_path / "shop.py").write_text("import not_installed")
    try:
        said = commands.error_of(
            "up", "--dir", "here", "--nodes", "1", "--handlers", "shop", status=EXIT_FAILED, cwd=tmp_path
        )
    finally:
        ended = commands.json_of("down", "--dir", "here", cwd=tmp_path)
    assert "not_installed" in said
    assert said.endswith("; still running: kafka; run `quorate up` again, or `quorate down --dir here`\n")
    assert ended == {"ended": ["kafka"]}


def test_an_up_that_times_out_says_why_a_node_is_not_ready(clusters: Clusters) -> None:
    cluster = clusters.start(2)
    first, second = cluster.nodes
    os.kill(second["pid"], signal.SIGSTOP)
    with Client(first["api"]) as client:
        until(lambda: not client.nodes()[0].ready, "the first node has lost its quorum")
    with pytest.raises(Unavailable, match=r"did not become ready in time: node1: it (is not connected|has no open)"):
        cluster.up(timeout_s=1)
    os.kill(second["pid"], signal.SIGCONT)


def test_a_local_cluster_from_up_to_down(tmp_path: Path, kafka: str, topic_prefix: str) -> None:
    (tmp_path / "sums.py").write_text(HANDLERS)
    folder = str(tmp_path / "cluster")
    up = ("up", "--nodes", "3", "--dir", folder, "--handlers", "sums", "--kafka", kafka, "--prefix", topic_prefix)
    try:
        first = commands.json_of(*up, cwd=tmp_path)
        assert set(first) == {"kafka", "broker_pid", "nodes"}
        assert [set(node) for node in first["nodes"]] == [{"name", "pid", "peer", "api", "web", "data_dir"}] * 3
        assert commands.json_of(*up, cwd=tmp_path) == first, "a second up finds everything running"
        other = ("up", "--dir", folder, "--handlers", "other", "--workers", "4")
        said = commands.error_of(*other, status=EXIT_FAILED, cwd=tmp_path)
        assert "is already running with the handlers sums" in said
        assert "--workers 4 has no effect" in said

        key = commands.json_of("submit", "add", "--args", "[1, 2]", "--dir", folder, cwd=tmp_path)["key"]
        assert commands.json_of("wait", str(key), "--dir", folder, cwd=tmp_path)[0]["state"] == "done"
        assert commands.json_of("result", str(key), "--dir", folder, cwd=tmp_path) == {"key": key, "result": 3}

        dead = commands.json_of("submit", "boom", "--dir", folder, cwd=tmp_path)["key"]
        assert "ValueError" in commands.error_of("result", str(dead), "--dir", folder, status=1, cwd=tmp_path)
        assert "nope" in commands.error_of("submit", "nope", "--dir", folder, status=2, cwd=tmp_path)

        tasks = tmp_path / "tasks.jsonl"
        tasks.write_text("".join(json.dumps({"args": [number, 1]}) + "\n" for number in range(600)))
        from_file = ("submit", "add", "--file", str(tasks), "--dir", folder)
        assert commands.json_of(*from_file, cwd=tmp_path)["submitted"] == 600
        again = commands.json_of(*from_file, cwd=tmp_path)
        assert (again["submitted"], again["resumed"]) == (0, 600)

        deadline = time.monotonic() + 60
        while True:  # an election may be in progress, and a node that responds late is omitted
            views = commands.json_of("nodes", "--dir", folder, cwd=tmp_path)
            if len(views) == 3 and len({view["leader"] for view in views}) == 1:
                break
            assert time.monotonic() < deadline, views
        assert sorted(view["name"] for view in views) == ["node1", "node2", "node3"]
    finally:
        ended = commands.json_of("down", "--dir", folder, cwd=tmp_path)
    assert sorted(ended["ended"]) == ["node1", "node2", "node3"]
    assert commands.json_of("down", "--dir", folder, cwd=tmp_path) == {"ended": []}
    assert "is not running: start it" in commands.error_of(
        "status", "1", "--dir", folder, status=EXIT_UNAVAILABLE, cwd=tmp_path
    )
