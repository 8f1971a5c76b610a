"""A task's log on a real node and in the in-memory cluster, through the clients, the CLI and server-sent events."""

from __future__ import annotations

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import httpx
import pytest
from playwright.sync_api import expect

from quorate import AsyncClient, Refused, TaskDead, WaitTimeout
from quorate.executor import LogKind
from quorate.executor.values.run_log import OUTPUT_CUT
from quorate.testing import MemoryClient
from tests import commands
from tests.integration.task_logs import log_handlers
from tests.integration.web.page_browser import checked_page, chromium
from tests.integration.web.web_node import TOKENS, web_node
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(120)

READER = {"Authorization": f"Bearer {TOKENS['read']}"}
TOLD = [
    ("output", "first\n"),
    ("progress", (1, 2, "half")),
    ("value", {"word": "hello"}),
    ("output", "logged\n"),
    ("value", None),
    ("progress", (2, 2, "")),
    ("end", "done"),
]


@pytest.fixture(scope="module")
def node(module_clusters):
    return web_node(module_clusters, log_handlers.__name__, with_tokens=True)


@pytest.fixture(params=["node", "memory"])
def client(request):
    if request.param == "node":
        yield request.getfixturevalue("node").client
    else:
        with MemoryClient(at_once=True) as in_memory:
            yield in_memory


@pytest.fixture
def http(node):
    with httpx.Client(base_url=f"{node.url}/api/v1", timeout=WITHIN_S, trust_env=False) as opened:
        yield opened


def contents(entries):
    """Return the kind and the content of each entry, with consecutive output joined."""
    found = []
    for entry in entries:
        if entry.kind is LogKind.OUTPUT and found and found[-1][0] == "output":
            found[-1] = "output", found[-1][1] + entry.text
        elif (report := entry.progress) is not None:
            found.append(("progress", (report.done, report.total, report.note)))
        else:
            found.append((entry.kind.value, entry.value if entry.kind is LogKind.VALUE else entry.text))
    return found


def events_of(response):
    """Yield the name, the ID and the data of each server-sent event."""
    fields = {}
    for line in response.iter_lines():
        if line:
            name, _, value = line.partition(": ")
            fields[name] = value
        elif "event" in fields:
            yield fields["event"], fields.get("id"), json.loads(fields["data"])
            fields = {}


def quorate(node, *words):
    return commands.run(*words, "--api", node.api, env={"QUORATE_TOKEN": TOKENS["read"]})


@pytest.mark.parametrize("name", ["tell", "tell_in_thread", "tell_in_loop", "tell_in_batch"])
def test_output_progress_and_values_are_logged_in_order(client, name):
    task = client.submit(name)
    followed = list(task.log(follow=True, timeout_s=WITHIN_S))
    logged = f"INFO task.{name}: logged\n"
    assert contents(followed) == [(kind, logged if one == "logged\n" else one) for kind, one in TOLD]
    assert list(task.log()) == followed
    assert client.output(task.key).text == f"first\n{logged}"
    for index, entry in enumerate(followed, 1):
        assert list(task.log(after=entry.cursor)) == followed[index:]


def test_reading_without_follow_ends_while_the_task_keeps_logging(node, tmp_path):
    task = node.client.submit("emit_numbers", str(tmp_path / "gate"))
    next(task.log(follow=True, timeout_s=WITHIN_S))
    page = next(node.client.log_pages(task.key))
    (tmp_path / "gate").touch()
    assert page.entries
    assert page.is_current


def test_a_log_is_complete_as_soon_as_its_task_has_finished(client):
    group = client.submit_many("tell_in_loop", [()] * 30)
    for finished in group.results(WITHIN_S):
        assert contents(client.log(finished.key))[-1] == ("end", "done")


def test_a_failed_attempt_is_labelled_even_if_the_successful_one_is_silent(client):
    task = client.submit("pay_at_second_try", success="")
    assert task.result(WITHIN_S) == "paid"
    view = client.output(task.key)
    assert view.text == f"--- attempt 1 on {view.node}: failed ---\nFAILED\n"


def test_long_output_keeps_its_start_and_its_end_with_a_note_between(client):
    task = client.submit("flood")
    head, cut, value, tail, _ = contents(task.log(follow=True, timeout_s=WITHIN_S))
    assert (head[1][:6], cut, value, tail[1][-7:]) == (
        "start\n",
        ("cut", OUTPUT_CUT),
        ("value", "still here"),
        "finish\n",
    )
    assert f"\n[{OUTPUT_CUT}]\n" in client.output(task.key).text


def test_a_missing_log_has_a_reason(client):
    key = client.submit("silent").key
    *_, last = client.log_pages(key, follow=True, timeout_s=WITHIN_S)
    assert (last.entries, last.note, client.output(key)) == ((), "the task has logged nothing", None)
    [unknown] = client.log_pages(1 << 60, follow=True)
    assert (unknown.is_complete, unknown.note) == (True, f"no task has the key {1 << 60}")


def test_bad_values_and_cursors_are_refused(client):
    for size, why in ((0, "object"), (300_000, "emit it in smaller parts")):
        with pytest.raises(TaskDead, match=why):
            client.submit("emit_badly", size).result(WITHIN_S)
    with pytest.raises(Refused, match="is not a cursor"):
        list(client.submit("tell").log(after="nonsense", follow=True))


def test_following_a_task_that_does_not_start_ends_at_the_timeout(client):
    with pytest.raises(WaitTimeout):
        list(client.options(delay_s=3600).submit("tell").log(follow=True, timeout_s=0.2))


def test_the_in_memory_cluster_serves_a_log_while_another_thread_runs_the_task(tmp_path):
    with MemoryClient() as client, ThreadPoolExecutor(1) as thread:
        task = client.submit("markup", str(tmp_path / "gate"))
        running = thread.submit(client.run_all)
        try:
            until(lambda: list(task.log()), "the task has started")
            entries = task.log(follow=True, timeout_s=WITHIN_S)
            assert next(each for each in entries if each.kind is LogKind.VALUE).value == log_handlers.MARKUP
        finally:
            (tmp_path / "gate").touch()
        assert contents(entries) == [("value", "last"), ("end", "done")]
        running.result()


def test_an_async_client_gets_the_values_while_the_task_runs(node, tmp_path):
    async def follow():
        async with AsyncClient(node.api, token=TOKENS["submit"], timeout_s=WITHIN_S) as client:
            task, values = await client.submit("emit_numbers", str(tmp_path / "gate")), []
            async for entry in task.log(follow=True, timeout_s=WITHIN_S):
                if entry.kind is LogKind.VALUE:
                    values.append(entry.value)
                if len(values) == 20:
                    (tmp_path / "gate").touch()
            assert values == list(range(await task.result()))

    asyncio.run(follow())


def test_the_output_of_a_process_that_is_killed_is_kept(node, tmp_path):
    entries = node.client.submit("log_and_crash", str(tmp_path / "gate")).log(follow=True, timeout_s=WITHIN_S)
    first = next(entries)
    (tmp_path / "gate").touch()
    assert contents([first, *entries]) == [("output", "last words\n"), ("end", "died")]


def test_the_command_follows_a_log_and_escapes_control_characters(node, tmp_path):
    (tmp_path / "gate").touch()
    key = str(node.client.submit("markup", str(tmp_path / "gate")).key)
    shown = quorate(node, "output", "--follow", key)
    assert shown.stdout.startswith("--- attempt 1 on node1 ---\n<img src=x onerror=alert(1)>\\x1b[2J\n"), shown
    assert shown.stdout.endswith('[value] "last"\n--- attempt 1: done ---\n')
    lines = map(json.loads, quorate(node, "output", "--follow", "--json", key).stdout.splitlines())
    assert [line["value"] for line in lines if line["kind"] == "value"] == [log_handlers.MARKUP, "last"]
    silent = quorate(node, "output", "--follow", str(node.client.submit("silent").key))
    assert (silent.returncode, "the task has logged nothing" in silent.stderr) == (1, True)


def test_events_resume_behind_the_last_event_id(node, http, tmp_path):
    task = node.client.submit("emit_numbers", str(tmp_path / "gate"))
    path = f"/tasks/{task.key}/log"
    with http.stream("GET", path, headers=READER) as response:
        assert response.headers["content-type"].startswith("text/event-stream")
        events = list(islice(events_of(response), 5))
    with http.stream("GET", f"{path}?after=0.0", headers=READER | {"Last-Event-ID": events[-1][1]}) as response:
        (tmp_path / "gate").touch()
        *events, end, complete = [*events, *events_of(response)]
    assert [data["value"] for _, _, data in events] == list(range(task.result()))
    assert (end[0], complete) == ("end", ("complete", "complete", {"note": ""}))
    assert http.get(path, headers=READER | {"Last-Event-ID": "complete"}).status_code == 204
    schema = http.get("/openapi.json").json()["components"]["schemas"]["LogEntry"]
    assert set(schema["required"]) < events[0][2].keys() <= schema["properties"].keys()


def test_a_tasks_text_cannot_forge_an_event(node, http, tmp_path):
    task = node.client.submit("markup", str(tmp_path / "gate"))
    next(each for each in task.log(follow=True, timeout_s=WITHIN_S) if each.kind is LogKind.VALUE)
    *_, (name, _, data) = events_of(http.get(f"/tasks/{task.key}/log?follow=false", headers=READER))
    (tmp_path / "gate").touch()
    assert (name, data["value"]) == ("value", log_handlers.MARKUP)


def test_events_need_a_token_and_a_valid_cursor(node, http):
    key, cookie = node.client.submit("silent").key, {"Cookie": f"quorate_token={TOKENS['read']}"}
    assert http.get(f"/tasks/{key}/log", headers=cookie).status_code == 401
    assert http.get(f"{node.url}/log/{key}").status_code == 401
    assert http.get(f"{node.url}/log/{key}", headers=cookie).status_code == 200
    assert http.get(f"/tasks/{key}/log?after=x", headers=READER).json()["code"] == "invalid"


@pytest.mark.slow
def test_the_page_shows_a_log_live_and_as_text(node, tmp_path):
    with chromium() as browser, checked_page(browser) as page:
        page.context.add_cookies([{"name": "quorate_token", "value": TOKENS["read"], "url": node.url}])
        log = page.locator("task-log")

        def show(*call):
            page.goto(f"{node.url}/#tasks?key={node.client.submit(*call).key}")

        show("markup", str(tmp_path / "gate"))
        expect(log).to_contain_text("Attempt 1 on node1<img src=x onerror=alert(1)>")
        (tmp_path / "gate").touch()
        expect(log).to_contain_text('"last"Attempt 1 ended: done')
        assert log.locator("img").count() == 0
        show("pay_at_second_try")
        expect(log.locator(".attempt")).to_have_text(["Attempt 1 on node1", "Attempt 2 on node1"])
        show("silent")
        expect(log).to_have_text("The task has logged nothing.")
