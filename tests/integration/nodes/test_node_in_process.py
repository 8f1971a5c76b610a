"""What a node cleans up, logs and retries when things go wrong. It runs in this process, to show its threads and log."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import pytest

from quorate import Client, DeadFilter
from quorate.cluster.kafka.queries import search
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.node import Node
from quorate.cluster.node.retries.failure_log import LINES_PER_SECOND_MAX
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import NewTask
from quorate.executor import encode_arguments
from quorate.executor.errors import HandlerLoadError
from tests.waiting import until

pytestmark = pytest.mark.slow

WITHIN_S = 60.0


def new_node(kafka: str, prefix: str, folder: Path, module: str) -> Node:
    listen, api = free_addresses(2)
    return Node(NodeSettings(listen=listen, api=api, kafka=kafka, prefix=prefix, handlers=(module,), data_dir=folder))


@pytest.fixture
def node(kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[Node]:
    started = new_node(kafka, topic_prefix, tmp_path / "node", "tests.integration.failed_tasks.settled_handlers")
    started.start()
    try:
        until(lambda: not started.why_not_ready(), "the node is ready", WITHIN_S)
        yield started
    finally:
        started.stop(0.0)
    assert started.failure is None


def logged(caplog: pytest.LogCaptureFixture, event: str) -> list[logging.LogRecord]:
    return [one for one in caplog.records if one.getMessage().startswith(event)]


@pytest.fixture
def client(node: Node) -> Iterator[Client]:
    [address] = free_addresses(1)
    server = ApiServer(node, address, is_ready=lambda: not node.why_not_ready())
    server.start()
    with Client(address, timeout_s=WITHIN_S) as connected:
        yield connected
    server.stop()


def test_a_corrected_retry_searches_past_an_empty_page(
    client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "SEARCH_MAX_S", 0.0)  # as with a slow broker, each page ends after one record
    tasks = client.submit_many("fails", [(str(tmp_path), str(tmp_path / "missing"))] * 20)
    tasks.wait(WITHIN_S)
    key = next(key for key in tasks.keys if not next(client.dead(DeadFilter(keys=(key,)))).tasks)
    new_key = client.retry_dead(key, [str(tmp_path), str(tmp_path)])
    assert client.result(new_key, WITHIN_S) is None


def test_a_node_reports_the_version_that_it_runs_after_another_is_installed(
    client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running = metadata.version("quorate")
    (installed := tmp_path / "site" / "quorate-99.0.dist-info").mkdir(parents=True)
    (installed / "METADATA").write_text("Name: quorate\nVersion: 99.0\n")
    monkeypatch.syspath_prepend(installed.parent)
    assert [view.version for view in (*client.nodes(), *client.machines())] == [running, running]


def test_a_failed_start_leaves_no_thread(kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    before = set(threading.enumerate())
    node = new_node(kafka, topic_prefix, tmp_path, "no_such_module")

    with pytest.raises(HandlerLoadError):
        node.start()

    for thread in set(threading.enumerate()) - before:
        thread.join(20.0)
        assert not thread.is_alive(), thread.name


def test_a_node_fails_when_its_executor_has_crashed(
    kafka: str, topic_prefix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = new_node(kafka, topic_prefix, tmp_path, "tests.integration.failed_tasks.settled_handlers")
    node.start()
    try:
        monkeypatch.setattr("quorate.executor.scheduling.scheduler.SIZING_S", "not a number")
        assert node.failed.wait(WITHIN_S)
        assert "the executor has stopped: TypeError" in node.why_not_ready()
    finally:
        node.stop(0.0)


def test_each_failure_of_a_burst_is_logged_or_counted(node: Node, caplog: pytest.LogCaptureFixture) -> None:
    count = 10 * LINES_PER_SECOND_MAX

    node.submit([NewTask(handler="fails_otherwise", arguments=encode_arguments([""], {}))] * count, timeout_s=WITHIN_S)

    def reported() -> int:
        return len(logged(caplog, "task_died")) + sum(one.args[0] for one in logged(caplog, "more_runs_failed"))

    until(lambda: reported() == count, "all failures are reported", WITHIN_S)
