"""What operators see of the workers: the list, the metrics, the web UI, and why one is not ready."""

import asyncio
import json
import os
import re
import signal
import urllib.request
from queue import SimpleQueue

import grpc
import pytest
from playwright.sync_api import expect

from quorate import AsyncClient
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import encode_manifest
from tests import commands
from tests.integration.web.page_browser import SIGHT_MS, chromium
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)

HANDLERS = """
import os, time
from quorate import Limit, Retry, handler

def connect():
    if gate := os.environ.get("BREAKS_AT"):
        while not os.path.exists(gate):
            time.sleep(0.05)
        raise ConnectionError("the database is unreachable")

@handler(limits=[Limit("database", concurrency=5)])
def add(left, right):
    return left + right

@handler(retry=Retry(max_attempts=1))
def fail():
    raise ValueError("on purpose")

@handler(concurrency=1, setup=connect)
def query(): ...
"""


@pytest.fixture(scope="module")
def cluster(module_clusters):
    (module_clusters.folder / "viewed_handlers.py").write_text(HANDLERS)
    return module_clusters.start(2, voters=1, web=True, handlers_on="voters")


@pytest.fixture
def start_worker(cluster):
    """Return a function that starts a worker on the second node, and waits until the first node lists it."""
    started = []

    def start(name, **variables):
        options = "--api", cluster.apis[1], "--handlers", "viewed_handlers", "--name", name, "--slots", "2"
        folder, env = cluster.directory.parent, os.environ | variables
        started.append(commands.Command("worker", *options, log=folder / f"{name}.log", cwd=folder, env=env))
        until(lambda: listed(cluster, name, lambda one: one.node and one.source), f"{name} is listed")
        return started[-1]

    yield start
    for worker in started:
        worker.terminate()
        worker.wait()
    until(lambda: not cluster.client.workers(), "the workers have left")


def listed(cluster, name, is_wanted):
    """Return the worker as the first node sees it, if it is as wanted."""
    views = cluster.connect(cluster.apis[0]).workers()
    return next((one for one in views if one.name == name and is_wanted(one)), None)


def metrics_of(node):
    with urllib.request.urlopen(f"{node['web']}/metrics") as response:
        return [line for line in response.read().decode().splitlines() if line.startswith("quorate_worker_")]


def test_every_node_lists_a_worker_with_its_runs_and_only_its_host_has_its_metrics(cluster, start_worker):
    assert "has no workers" in cluster.output_of("workers")
    start_worker("w1")
    cluster.until_workers(1)
    assert cluster.client.submit("add", 2, 3).result() == 5
    cluster.client.submit("fail")
    view = until(lambda: listed(cluster, "w1", lambda one: (one.done, one.failed, one.running) == (1, 1, 0)))
    assert (view.node, view.state, view.ready, view.why_not_ready, view.handler_count) == (
        "node2",
        "ready",
        True,
        "",
        3,
    )
    assert view.version == cluster.client.nodes()[0].version
    assert view.slots > 0 < view.since_ms

    async def names():
        async with AsyncClient(cluster.apis[1]) as client:
            return [one.name for one in await client.workers()]

    assert asyncio.run(names()) == ["w1"]
    assert [one["session"] for one in json.loads(cluster.output_of("workers", "--json"))] == [view.session]
    assert all(word in cluster.output_of("workers") for word in ("w1", "node2", "ready"))
    assert "1 of 1 workers are ready" in cluster.output_of("status")
    assert metrics_of(cluster.nodes[0]) == []
    expected = {'quorate_worker_ready{worker="w1"} 1.0', 'quorate_worker_tasks_failed_total{worker="w1"} 1.0'}
    assert expected <= set(metrics_of(cluster.nodes[1]))


def test_the_handlers_and_named_limits_of_workers_are_listed_and_can_be_disabled(cluster, start_worker):
    start_worker("w2")
    client, source = cluster.connect(cluster.apis[0]), listed(cluster, "w2", bool).source
    [view] = client.handlers()
    assert [one.handlers for one in view.sources if one.name == source] == [("add", "fail", "query")]
    until(lambda: [(one.subject, one.handlers) for one in client.limits().named] == [("limit:database", ("add",))])
    cluster.output_of("handlers", "disable", source)
    until(lambda: listed(cluster, "w2", lambda one: one.state == "disabled"))
    assert [one.state for one in client.handlers()[0].sources if one.name == source] == ["disabled"]
    assert "w2" not in cluster.run("doctor").stdout
    cluster.output_of("handlers", "enable", source)
    until(lambda: listed(cluster, "w2", lambda one: one.ready))


def test_doctor_and_status_say_why_a_worker_is_not_ready(cluster, start_worker, tmp_path):
    start_worker("broken", BREAKS_AT=str(tmp_path / "gate"))
    view = listed(cluster, "broken", bool)
    assert (view.state, view.why_not_ready) == ("not ready", "it is starting")
    task = cluster.client.submit("query")
    (tmp_path / "gate").touch()
    view = until(lambda: listed(cluster, "broken", lambda one: "the database is unreachable" in one.why_not_ready))
    assert view.state == "not ready"
    for command, status in (("doctor", 1), ("status", 0), ("workers", 0)):
        lines = cluster.output_of(command, status=status).splitlines()
        assert any("worker broken" in line and "the database is unreachable" in line for line in lines), command
    cluster.client.cancel([task.key])


@pytest.fixture
def send(cluster):
    """Attach a worker that sends no heartbeats to the first node, and return a function that sends it a message."""
    manifest, messages = encode_manifest([]), SimpleQueue()
    messages.put(protocol.Hello(protocol.PROTOCOL, "quiet", "0.8.0", os.urandom(32), 1, manifest.digest, 0, False))
    with grpc.insecure_channel(cluster.apis[0]) as channel:
        frames = (frame for message in iter(messages.get, None) for frame in protocol.encode_frames([message]))
        call = channel.stream_stream(f"/{protocol.SERVICE}/{protocol.METHOD}")(frames, timeout=WITHIN_S)
        for message in (message for frame in call for message in protocol.decode_to_worker(frame)):
            if isinstance(message, protocol.Welcome):
                break
            messages.put(protocol.Declarations(manifest.data))
        yield messages.put
        messages.put(protocol.Goodbye(None))
        until(lambda: not cluster.client.workers(), "the worker has left")
        messages.put(None)


def test_a_worker_is_ready_only_while_its_heartbeats_say_so(cluster, send):
    assert not listed(cluster, "quiet", lambda one: one.ready)
    send(protocol.Beat(1, protocol.WorkerStatus()))
    until(lambda: listed(cluster, "quiet", lambda one: one.node))
    view = until(lambda: listed(cluster, "quiet", lambda one: not one.ready))
    assert (view.state, view.why_not_ready) == ("not ready", "its host has missed its last 3 heartbeats")


@pytest.mark.slow
def test_the_web_ui_of_any_node_lists_a_worker(cluster, start_worker):
    start_worker("shown")
    with chromium() as browser:
        page = browser.new_page()
        page.goto(cluster.nodes[0]["web"])
        row = page.get_by_role("row").filter(has_text="shown")
        expect(row).to_contain_text(re.compile(r"Ready\s*node2\s*3"), timeout=SIGHT_MS)


def test_a_killed_worker_is_listed_as_disconnected_until_its_session_is_closed(cluster, start_worker):
    start_worker("lost").send_signal(signal.SIGKILL)
    view = until(lambda: listed(cluster, "lost", lambda one: one.state == "disconnected"))
    assert (view.node, view.ready, view.handler_count) == ("", False, 3)
