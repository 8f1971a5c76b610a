"""One class per interface, with a method for each operation that it offers. Each method checks its answer."""

from __future__ import annotations

import asyncio
import json
import shutil
import sqlite3
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import django
import httpx
from playwright.sync_api import sync_playwright

from bench.harness.running_cluster import RunningCluster
from bench.interfaces import celery_app
from bench.peers.environments import PeerMissing
from quorate import AsyncClient, DeadFilter
from quorate.outbox import Outbox

WITHIN_S = 120.0
POLL_S = 0.001
COMMAND_LINE_MAX = 100_000

Call = tuple[str, str]  # an order number and a text


def require(is_right: object, operation: str) -> None:
    if not is_right:
        raise RuntimeError(f"{operation} gave a wrong answer")


class Blocking:
    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        self._client = running.client

    def submit(self, call: Call) -> None:
        self._client.submit("echo", *call)

    def submit_many(self, calls: Sequence[Call]) -> None:
        self._client.submit_many("echo", calls)

    def round_trip(self, call: Call) -> None:
        require(self._client.submit("echo", *call).result(WITHIN_S) == call[1], "result")

    def search(self, order: str) -> None:
        require([task for page in self._client.search(order) for task in page.tasks], "search")

    def explain(self, key: int) -> None:
        require(self._client.explain(key).runs, "explain")

    def retry(self, key: int) -> None:
        require(list(self._client.settle_dead("retry", DeadFilter(keys=(key,)))), "retry")


class Async:
    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        self._run = stack.enter_context(asyncio.Runner()).run
        self._client = AsyncClient()
        stack.callback(lambda: self._run(self._client.close()))

    def submit(self, call: Call) -> None:
        self._await(self._client.submit("echo", *call))

    def submit_many(self, calls: Sequence[Call]) -> None:
        self._await(self._client.submit_many("echo", calls))

    def round_trip(self, call: Call) -> None:
        task = self._await(self._client.submit("echo", *call))
        require(self._await(task.result(WITHIN_S)) == call[1], "result")

    def search(self, order: str) -> None:
        async def tasks() -> list[object]:
            return [task async for page in self._client.search(order) for task in page.tasks]

        require(self._run(tasks()), "search")

    def explain(self, key: int) -> None:
        require(self._await(self._client.explain(key)).runs, "explain")

    def retry(self, key: int) -> None:
        require(self._await(self._client.settle_dead("retry", DeadFilter(keys=(key,)))), "retry")

    def _await(self, awaitable: Any) -> Any:
        async def awaited() -> Any:
            return await awaitable

        return self._run(awaited())


class Http:
    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        url = f"{running.nodes[0]['web']}/api/v1"
        self._http = stack.enter_context(httpx.Client(base_url=url, timeout=WITHIN_S, trust_env=False))

    def submit(self, call: Call) -> str:
        return self._http.post("/tasks", json={"handler": "echo", "args": call}).raise_for_status().json()["key"]

    def round_trip(self, call: Call) -> None:
        require(self._http.get(f"/tasks/{self.submit(call)}/result?wait_s=30").json()["result"] == call[1], "result")

    def search(self, order: str) -> None:
        pages = [self._http.get("/search", params={"q": order}).json()]
        while cursor := pages[-1]["cursor"]:
            pages.append(self._http.get("/search", params={"q": order, "cursor": cursor}).json())
        require(any(page["tasks"] for page in pages), "search")


class Cli:
    """The times include the start of Python."""

    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        self._program = Path(sys.executable).with_name("quorate")

    def submit(self, call: Call) -> object:
        """Return the task's key, or its alias if the arguments are too long for a command line."""
        if len(call[1]) < COMMAND_LINE_MAX:
            return self._run("submit", "echo", "--args", json.dumps(call))["key"]
        self.submit_many([call], alias=call[0])
        return call[0]

    def submit_many(self, calls: Sequence[Call], **options: str) -> None:
        lines = "\n".join(json.dumps({"handler": "echo", "args": call, **options}) for call in calls)
        require(self._run("submit", "--file", "-", text=lines)["submitted"] == len(calls), "submit")

    def round_trip(self, call: Call) -> None:
        require(call[1] in json.dumps(self._run("result", self.submit(call))), "result")

    def search(self, order: str) -> None:
        require(self._run("search", order)["tasks"], "search")

    def explain(self, key: int) -> None:
        require(self._run("explain", key)["runs"], "explain")

    def retry(self, key: int) -> None:
        self._run("dead", "retry", key)

    def _run(self, *words: object, text: str = "") -> Any:
        command = [self._program, *map(str, words), "--json"]
        ended = subprocess.run(command, input=text, capture_output=True, text=True, timeout=WITHIN_S, check=False)
        require(ended.returncode == 0, f"quorate {words[0]} ({ended.stderr})")
        return json.loads(ended.stdout)


class Django:
    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        django.setup()
        from bench.interfaces.tasks import echo  # it needs the settings

        self._echo = echo

    def submit(self, call: Call) -> None:
        self._echo.enqueue(*call)

    def round_trip(self, call: Call) -> None:
        """Poll, because Django's task API cannot wait."""
        result, deadline = self._echo.enqueue(*call), time.monotonic() + WITHIN_S
        while not result.is_finished and time.monotonic() < deadline:
            time.sleep(POLL_S)
            result.refresh()
        require(result.return_value == call[1], "result")


class SqliteOutbox:
    """A submit ends with its commit. The relay runs in this process."""

    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        connect = partial(sqlite3.connect, directory / "outbox.db", timeout=WITHIN_S)
        self._client, self._outbox = running.client, Outbox(running.client)
        self._connection = stack.enter_context(closing(connect()))
        self._connection.execute("PRAGMA journal_mode=WAL")
        with self._connection:
            self._outbox.create_table(self._connection)
        stack.enter_context(self._outbox.relay(connect))

    def submit(self, call: Call) -> int | None:
        with self._connection:
            return self._outbox.submit(self._connection, "echo", *call)

    def submit_many(self, calls: Sequence[Call]) -> None:
        with self._connection:
            self._outbox.submit_many(self._connection, "echo", calls)

    def round_trip(self, call: Call) -> None:
        require(self._client.result(self.submit(call) or 0, WITHIN_S) == call[1], "result")


class CeleryWorker:
    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        stack.callback(celery_app.app.close)

    def submit(self, call: Call) -> None:
        celery_app.echo.apply_async(call, ignore_result=True)

    def round_trip(self, call: Call) -> None:
        require(celery_app.echo.delay(*call).get(WITHIN_S) == call[1], "result")


class WebUi:
    """Each time ends when headless Chromium shows the answer. Raises `PeerMissing` without that browser."""

    def __init__(self, stack: ExitStack, running: RunningCluster, directory: Path) -> None:
        if (chromium := shutil.which("chromium")) is None:
            raise PeerMissing("chromium is not on PATH")
        playwright = stack.enter_context(sync_playwright())
        browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-background-networking"])
        self._page, self._url = stack.enter_context(browser).new_page(), running.nodes[0]["web"]
        self._page.set_default_timeout(1000 * WITHIN_S)

    def search(self, order: str) -> None:
        self._show(f"search?q={order}", "Searched the history back to")

    def explain(self, key: int) -> None:
        self._show(f"tasks?key={key}", "Attempt 1")

    def retry(self, key: int) -> None:
        """Open the task's page, and retry it there."""
        self.explain(key)
        self._page.get_by_role("button", name="Retry", exact=True).click()
        self._page.get_by_role("dialog").get_by_role("button", name="Retry", exact=True).click()
        self._await("resubmitted")

    def _show(self, address: str, text: str) -> None:
        self._page.goto("about:blank")
        self._page.goto(f"{self._url}/#{address}")
        self._await(text)

    def _await(self, text: str) -> None:
        self._page.wait_for_function("text => document.body.textContent.includes(text)", arg=text)


INTERFACES = {
    "client": Blocking,
    "async": Async,
    "http": Http,
    "cli": Cli,
    "django": Django,
    "outbox": SqliteOutbox,
    "celery": CeleryWorker,
    "web": WebUi,
}
