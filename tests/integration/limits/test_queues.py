"""Counts and lists of unfinished tasks on three nodes, and running delayed tasks early."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
import urllib.request
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from quorate import AsyncClient, Client, Refused, TaskHandle, TaskState, WaitTimeout
from quorate.cluster.kafka.writing.partitioner import KEY_GROUP_SIZE
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import encode_key, encode_task
from quorate.cluster.values.log.topics import delay_topic
from quorate.cluster.values.views import QueueView, UnfinishedView
from quorate.executor import decode_arguments, encode_arguments
from tests import commands
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import await_limit
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

PROJECT = Path(__file__).parents[3]
HANDLERS = ("tests.integration.limits.queue_handlers", "examples.queues")


@dataclass
class Nodes:
    """`client` uses all nodes, and each of `each` uses only one."""

    prefix: str
    apis: list[str]
    pages: list[str]
    client: Client
    each: list[Client]

    def pause(self, handler: str) -> None:
        self.client.pause(f"handler:{handler}")
        await_limit(self.apis, f"handler:{handler}")

    def await_queue(self, handler: str, waiting: int, running: int, reason: str) -> None:
        def is_shown(client: Client) -> bool:
            one = queue(client, handler)
            return (one.waiting, one.running, one.reason) == (waiting, running, reason)

        until(lambda: all(map(is_shown, self.each)), f"{handler}: {waiting} waiting, {running} running, {reason!r}")

    def command(self, *words: object, status: int = 0) -> str:
        return commands.output_of(*words, "--api", self.apis[0], status=status)


@pytest.fixture(scope="module")
def nodes(module_clusters: Clusters) -> Nodes:
    cluster = module_clusters.start(3, HANDLERS, web=True)
    pages, each = [node["web"] for node in cluster.nodes], [*map(cluster.connect, cluster.apis)]
    made = Nodes(cluster.prefix, cluster.apis, pages, cluster.client, each)
    until(lambda: all(client.queues().is_complete for client in made.each), "every partition has an owner")
    return made


def queue(client: Client, handler: str) -> QueueView:
    return next((one for one in client.queues().queues if one.handler == handler), QueueView(handler=handler))


def listed(client: Client, state: str, **chosen: Any) -> list[UnfinishedView]:
    """Return all pages. On a busy machine a node may reply too late, and the list says so."""
    found: list[UnfinishedView] = []

    def is_complete() -> bool:
        pages = list(client.unfinished(state, with_arguments=True, **chosen))
        found[:] = [one for page in pages for one in page.tasks]
        return all(page.is_complete for page in pages)

    until(is_complete, f"a complete list of the {state} tasks")
    return found


def await_timeout_naming(task: TaskHandle[Any], error: str) -> None:
    """On a busy machine, the client may give up its search for the error."""

    def is_named() -> bool:
        with pytest.raises(WaitTimeout) as raised:
            task.result(timeout_s=1.0)
        return error in str(raised.value)

    until(is_named, f"WaitTimeout names {error}")


def keys_of(tasks: list[UnfinishedView]) -> list[int]:
    return sorted(one.key for one in tasks)


def test_every_node_counts_and_lists_the_waiting_tasks_of_all_nodes(nodes: Nodes) -> None:
    nodes.pause("mail")
    nodes.pause("thumbnail")
    began_ms = time.time() * 1000
    mails = list(submit_spread(nodes.client, "mail", [(number,) for number in range(700)]).keys)
    thumbnails = list(nodes.client.options(tenant="ann").submit_many("thumbnail", [(n,) for n in range(300)]).keys)
    of_bob = list(nodes.client.options(tenant="bob").submit_many("thumbnail", [(n,) for n in range(50)]).keys)
    nodes.await_queue("mail", 700, 0, "paused")
    nodes.await_queue("thumbnail", 350, 0, "paused")
    assert began_ms - 1 <= queue(nodes.client, "mail").since_ms <= queue(nodes.client, "thumbnail").since_ms

    for client in nodes.each:
        tasks = listed(client, "waiting", handler="mail", limit=300)
        assert keys_of(tasks) == sorted(mails)
        assert {one.key: decode_arguments(one.arguments or b"")[0][0] for one in tasks} == {
            key: number for number, key in enumerate(mails)
        }
    assert keys_of(listed(nodes.client, "waiting", tenant="bob")) == of_bob
    assert keys_of(listed(nodes.client, "waiting", limit=500)) == sorted(mails + thumbnails + of_bob)
    assert next(nodes.client.unfinished(limit=1)).tasks[0].arguments is None

    with urllib.request.urlopen(f"{nodes.pages[1]}/metrics", timeout=30) as response:
        metrics = response.read().decode()
    assert 'quorate_queue_waiting_tasks{handler="mail"} 700.0' in metrics
    assert 'quorate_queue_blocked{handler="thumbnail",reason="paused"} 1.0' in metrics
    counts = {
        one["handler"]: one["waiting"] for one in json.loads(nodes.command("queue", "counts", "--json"))["queues"]
    }
    assert (counts["mail"], counts["thumbnail"], counts["export"]) == (700, 350, 0)
    assert "the handler is paused" in nodes.command("queue", "counts")
    first = json.loads(nodes.command("queue", "list", "--tenant", "bob", "--limit", 30, "--json"))
    assert first["tasks"][0]["arguments"] == {"args": [0], "kwargs": {}}
    assert "20 waiting tasks" in nodes.command("queue", "list", "--tenant", "bob", "--after", first["cursor"])

    assert all(nodes.client.cancel(of_bob))
    until(lambda: not listed(nodes.client, "waiting", tenant="bob"), "the cancelled tasks are not listed")
    nodes.await_queue("thumbnail", 300, 0, "paused")
    nodes.client.resume("handler:mail")
    nodes.client.resume("handler:thumbnail")
    nodes.await_queue("mail", 0, 0, "")
    nodes.await_queue("thumbnail", 0, 0, "")


def test_running_tasks_are_counted_and_listed_on_all_nodes_and_not_as_waiting(nodes: Nodes, tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    nodes.client.set_limit("handler:export", 1)
    await_limit(nodes.apis, "handler:export", 1)
    keys = list(nodes.client.submit_many("export", [(number, str(gate)) for number in range(10)]).keys)
    try:
        nodes.await_queue("export", 7, 3, "concurrency-limit")
        for client in nodes.each:
            running = listed(client, "running", handler="export", limit=2)
            assert sorted(one.node for one in running) == ["node1", "node2", "node3"]
            assert all(decode_arguments(one.arguments or b"")[0][0] == keys.index(one.key) for one in running)
            assert keys_of(running + listed(client, "waiting", handler="export")) == keys
        assert not listed(nodes.client, "running", tenant="ann")
        until(lambda: "on node2" in nodes.command("queue", "list", "--state", "running"), "the command names the node")
    finally:
        gate.touch()
    nodes.client.wait(keys, 60)


def test_tasks_behind_a_running_task_with_their_order_key_are_waiting(nodes: Nodes, tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    keys = list(nodes.client.options(order_key="a").submit_many("export", [(n, str(gate)) for n in range(4)]).keys)
    try:
        nodes.await_queue("export", 3, 1, "order-key")
        assert keys_of(listed(nodes.client, "waiting", handler="export")) == keys[1:]
    finally:
        gate.touch()
    nodes.client.wait(keys, 60)


def test_a_rate_limit_is_named_as_the_reason(nodes: Nodes) -> None:
    nodes.client.set_limit("rate:metered", 1)
    await_limit(nodes.apis, "rate:metered", 1)
    keys = nodes.client.submit_many("metered", [(number,) for number in range(20)]).keys
    until(lambda: "at its rate limit of 1 per minute" in queue(nodes.client, "metered").detail, "the reason is shown")
    nodes.client.cancel(keys)


def test_a_delayed_task_runs_now_and_not_again_at_its_old_time(nodes: Nodes, tmp_path: Path) -> None:
    effects = tmp_path / "effects"
    nodes.pause("look_up")
    late = nodes.client.options(delay_s=7200, tenant="ann").submit("look_up", str(effects), 0)
    soon = nodes.client.options(delay_s=3600).submit("look_up", str(effects), 0)
    assert [one.key for one in listed(nodes.client, "delayed", limit=1)] == [soon.key, late.key]
    assert keys_of(listed(nodes.client, "delayed", tenant="ann")) == [late.key]
    until(lambda: all(client.status(late.key).state is TaskState.DELAYED for client in nodes.each), "it is delayed")

    assert nodes.command("queue", "run", late.key) == f"{late.key} is due now\n"
    nodes.await_queue("look_up", 1, 0, "paused")
    for client in nodes.each:
        until(lambda: client.status(late.key).state is TaskState.WAITING, "it is waiting")  # noqa: B023
        assert keys_of(listed(client, "delayed")) == [soon.key]
        until(lambda: [one.key for one in client.delayed().tasks] == [soon.key], "it has left the list")  # noqa: B023
    assert keys_of(listed(nodes.client, "waiting", tenant="ann")) == [late.key]
    assert "unchanged: the task is not delayed" in nodes.command("queue", "run", late.key, status=1)

    # The queue is still paused when the old time passes, so a second record would be counted.
    early = nodes.client.options(delay_s=6).submit("look_up", str(effects), 0)
    nodes.client.run_now([early.key])
    marker = nodes.client.options(delay_s=7).submit("mail", 0)
    marker.result(60)
    nodes.await_queue("look_up", 2, 0, "paused")
    nodes.client.resume("handler:look_up")
    nodes.client.wait([late.key, early.key], 60)
    assert sorted(map(int, effects.read_text().split())) == [late.key, early.key]
    assert soon.cancel()


def is_retrying_after(client: Client, key: int, error: str) -> bool:
    """The error alone can be found in Kafka before this node's ledger has seen the attempt start and end."""
    status = client.status(key)
    return status.state is TaskState.RETRYING and error in (status.error or "")


def test_a_retry_shows_its_traceback_and_arguments_and_can_run_now(nodes: Nodes, tmp_path: Path) -> None:
    effects = tmp_path / "effects"
    task = nodes.client.submit("look_up", str(effects), 2)
    for attempt in (1, 2):
        error = f"no customer in attempt {attempt}"
        for client in nodes.each:
            until(partial(is_retrying_after, client, task.key, error), "the failure is shown")
            assert "KeyError: 'customer'" in client.status(task.key).traceback
        [retry] = listed(nodes.client, "retrying", handler="look_up")
        assert (retry.key, retry.failed_attempts, error in retry.error) == (task.key, attempt, True)
        explained = nodes.command("explain", task.key)
        assert "in look_up" in explained
        assert f"'args': [{str(effects)!r}, 2]" in explained
        await_timeout_naming(task, error)
        assert [one.error for one in asyncio.run(run_now(nodes.apis[attempt], task.key))] == [""]
    assert task.result(60) == 3
    assert len(effects.read_text().split()) == 3


async def run_now(api: str, key: int) -> list[Any]:
    async with AsyncClient(api) as client:
        pages = []
        while not (pages and all(page.is_complete for page in pages)):
            pages = [page async for page in client.unfinished("retrying")]
        assert [one.key for page in pages for one in page.tasks] == [key]
        assert (await client.queues()).queues
        return await client.run_now([key])


def test_a_retry_that_is_due_and_queued_still_shows_its_last_error(nodes: Nodes) -> None:
    task = nodes.client.submit("always_fails")
    until(lambda: task.status().state is TaskState.RETRYING, "it failed")
    nodes.pause("always_fails")
    nodes.client.run_now([task.key])
    nodes.await_queue("always_fails", 1, 0, "paused")
    [waiting] = listed(nodes.client, "waiting", handler="always_fails")
    assert waiting.error == "KeyError: 'customer'"
    until(lambda: "in always_fails" in nodes.client.explain(task.key).traceback, "the traceback is shown")
    await_timeout_naming(task, "last error: KeyError: 'customer'")
    task.cancel()


def test_a_task_without_retries_is_explained_with_its_traceback(nodes: Nodes) -> None:
    task = nodes.client.submit("fails_once")
    nodes.client.wait([task.key], 60)
    until(lambda: "in fails_once" in nodes.client.explain(task.key).traceback, "the traceback is shown")


def test_an_overdue_task_is_explained_as_such(nodes: Nodes, kafka: str) -> None:
    """The record before it is not due, so the owner does not reach it, as if it were far behind."""
    first = next(key for key in nodes.client.reserve(2 * KEY_GROUP_SIZE) if key % KEY_GROUP_SIZE == 0)
    now_ms, task = int(time.time() * 1000), encode_task("mail", "", encode_arguments((1,), {}), 0, 1)
    producer = TaskProducer(kafka, acks="all", name="test")
    try:
        for key, due_ms in ((first, now_ms + 3_600_000), (first + 1, now_ms - 60_000)):
            record = delay_topic(nodes.prefix, 960), encode_key(key), encode_delayed(Delayed(due_ms, "due", task))
            assert producer.produce_many([record], timeout_s=30) == [None]
    finally:
        producer.stop()
    until(lambda: [why.code for why in nodes.client.explain(first + 1).whys] == ["overdue"], "it is called overdue")
    assert nodes.client.explain(first + 1).handler == "mail"
    nodes.client.cancel([first, first + 1])


def test_invalid_requests_are_refused(nodes: Nodes) -> None:
    with pytest.raises(Refused, match="use one of waiting, running, delayed, retrying"):
        next(nodes.client.unfinished("dead"))
    with pytest.raises(Refused, match="not a valid cursor"):
        next(nodes.client.unfinished(cursor="0:-1"))
    assert all(one.error for one in nodes.client.run_now([2**62]))


def test_the_queues_example_prints_the_expected_output(nodes: Nodes) -> None:
    nodes.pause("send_invoice")
    command = [sys.executable, str(PROJECT / "examples/queues.py"), nodes.apis[2]]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    lines = ["3 waiting, 0 running: the handler is paused", "cancelling invoice 3", "invoice 4 was sent"]
    assert ended.stdout.splitlines() == lines, ended.stderr
