"""`quorate up --worker-count`: nodes without handlers, and workers that run them."""

import psutil
import pytest

from quorate import Client
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.local.processes import is_alive
from tests import commands
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(240)

HANDLERS = "from quorate import handler\n\n@handler\ndef version():\n    return {!r}\n"


@pytest.fixture
def up(tmp_path, kafka, topic_prefix):
    """Return the words of the command."""
    (tmp_path / "shop.py").write_text(HANDLERS.format("first"))
    folder = tmp_path / "cluster"
    yield "up", "--dir", folder, "--nodes", 1, "--handlers", "shop", "--kafka", kafka, "--prefix", topic_prefix
    LocalCluster.attach(folder).down()


def test_the_workers_run_the_handlers_and_are_stopped_before_the_nodes(up, tmp_path):
    started = commands.json_of(*up, "--worker-count", 2, cwd=tmp_path)
    processes = [psutil.Process(worker["pid"]) for worker in started["workers"]]
    with Client(started["nodes"][0]["api"]) as client:
        assert client.submit("version").result(WITHIN_S) == "first"
        until(lambda: [one.name for one in client.workers() if one.ready] == ["worker1", "worker2"], "both are ready")
        assert {source.kind for source in client.handlers()[0].sources if source.handlers} == {"remote"}
    again = commands.run(*up, "--worker-count", 3, cwd=tmp_path)
    assert "--worker-count 3 has no effect" in again.stderr
    assert f"worker2  pid {processes[1].pid}" in again.stdout
    assert commands.json_of("down", "--dir", tmp_path / "cluster") == {"ended": ["worker1", "worker2", "node1"]}
    assert not any(map(is_alive, processes))


def test_reload_restarts_the_workers_and_reports_code_that_cannot_be_imported(up, tmp_path):
    log = tmp_path / "up.log"
    watching = commands.Command(*up, "--worker-count", 1, "--reload", log=log, cwd=tmp_path)
    try:
        until(lambda: "the new code is live on worker1" in log.read_text())
        (tmp_path / "shop.py").write_text("raise ValueError('a typo')")
        until(lambda: "worker1 exited during startup" in log.read_text())
        assert "a typo" in log.read_text()
        (tmp_path / "shop.py").write_text(HANDLERS.format("the second"))
        until(lambda: log.read_text().count("the new code is live") == 2)
        with Client(LocalCluster.attach(tmp_path / "cluster").describe()["nodes"][0]["api"]) as client:
            assert client.submit("version").result(WITHIN_S) == "the second"
    finally:
        watching.close()
