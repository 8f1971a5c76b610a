"""Tests `quorate ledger`, mainly restoring a cluster from a backup that is older than its latest tasks."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import psutil
import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.local_cluster import LocalClusterError
from tests import commands
from tests.clusters import Clusters
from tests.integration.topics.test_topics_owner import HANDLERS, WITHIN_S, until_there

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]


def test_restoring_an_old_backup_loses_no_task_and_duplicates_no_effect(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    # Given a backup, and tasks submitted after it
    cluster = clusters.plan(1, HANDLERS, prefix=topic_prefix)
    effects, copy = tmp_path / "effects", tmp_path / "copy"
    effects.mkdir()
    [node] = cluster.up()["nodes"]
    data_dir = Path(node["data_dir"])
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        before = client.submit("works", str(effects)).result(WITHIN_S)
        told = json.loads(commands.run("ledger", "save", copy, "--data-dir", data_dir, "--json").stdout)
        assert told["executed"] == 1
        assert told["members"] == [node["peer"]]
        client.submit("works", str(effects)).result(WITHIN_S)
        begun = client.submit("once", str(effects), "hangs-after").key
        until_there(effects / str(begun), "pid-")
        client.pause("handler:works")
        waiting = [one.key for one in client.submit_many("works", [(str(effects),)] * 10)]
    words = ("restore", copy, "--data-dir", data_dir, "--listen", node["peer"], "--yes")
    refused = commands.run("ledger", *words)
    assert (refused.returncode, "in use by another process" in refused.stderr) == (2, True), refused.stderr
    psutil.Process(node["pid"]).kill()
    cluster.down()
    shutil.rmtree(data_dir / "ledger")
    # When
    restored = commands.run("ledger", *words, "--kafka", kafka, "--prefix", topic_prefix)
    assert restored.returncode == 0, restored.stderr
    assert "once" in restored.stdout
    [node] = cluster.up()["nodes"]
    # Then
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        client.wait([begun, *waiting], WITHIN_S)
        assert all((effects / str(key)).exists() for key in waiting)
        history = (effects / str(begun)).read_text().split()
        assert [word for word in history if "pid" not in word] == ["run-1", "effect", "check-True"]
        assert client.status(before).state.value == "done"
        assert client.submit("works", str(effects)).key > max(waiting)


def test_after_a_restore_an_ordered_task_does_not_wait_for_a_finished_predecessor(
    tmp_path: Path, clusters: Clusters
) -> None:
    handlers, without_history = ["tests.integration.dispatch.ordered_handlers"], {"QUORATE_HISTORY_MB": "0"}
    cluster = clusters.plan(1, handlers, env=without_history)
    log, backup = str(tmp_path / "runs"), tmp_path / "backup"
    [node] = cluster.up()["nodes"]
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        client.pause("handler:step")
        finished = client.options(order_key="a").submit("step", log).key
        assert commands.run("ledger", "save", backup, "--api", node["api"]).returncode == 0
        client.resume("handler:step")
        client.wait([finished], WITHIN_S)
        client.pause("handler:step")
        unknown_to_backup = client.options(order_key="a").submit("step", log).key
    cluster.down()
    restored = commands.run(
        "ledger", "restore", backup, "--data-dir", node["data_dir"], "--listen", node["peer"], "--yes"
    )
    assert restored.returncode == 0, restored.stderr
    cluster.up()
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        client.resume("handler:step")
        client.wait([unknown_to_backup], WITHIN_S)


def test_only_a_restored_cluster_gets_its_topics_back(tmp_path: Path, clusters: Clusters) -> None:
    cluster = clusters.start(3, HANDLERS)
    first, *others = nodes = cluster.nodes
    api = cluster.addresses

    def lose_all_disks() -> None:
        cluster.down()
        for node in nodes:
            shutil.rmtree(node["data_dir"])

    # Given a backup from the last survivor
    for node in others:
        cluster.kill(node["name"])
    saved = commands.run("ledger", "save", tmp_path, "--api", api)
    assert saved.returncode == 0, saved.stderr
    lose_all_disks()
    with pytest.raises(LocalClusterError, match="its volume is mounted"):
        cluster.up()
    lose_all_disks()
    # When all nodes start together after a restore
    restored = commands.run(
        "ledger", "restore", tmp_path, "--data-dir", first["data_dir"], "--listen", first["peer"], "--yes"
    )
    assert restored.returncode == 0, restored.stderr
    cluster.up()
    # Then
    promoted = commands.run("member", "promote", *(node["peer"] for node in others), "--api", api)
    assert promoted.stdout.startswith("3 voters"), promoted.stderr
    assert not (Path(first["data_dir"]) / "restored").exists()


def test_ledger_show_refuses_a_path_without_a_ledger(tmp_path: Path) -> None:
    ended = commands.run("ledger", "show", tmp_path)
    assert (ended.returncode, ended.stderr.count("\n")) == (2, 1)
    assert str(tmp_path) in ended.stderr
