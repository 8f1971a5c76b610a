"""Helpers for the web UI tests: a headless Chromium, and a cluster."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.values.configuration.api_roles import read_callers
from quorate.cluster.values.formats.envelope import CLAIMED, Envelope, encode_key
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import NodeView
from quorate.cluster.web.app import WebApp
from quorate.cluster.web.page_access import PageAccess
from quorate.cluster.web.web_server import WebServer
from quorate.executor import encode_arguments
from tests.clusters import Clusters
from tests.integration.dispatch.logged_tasks import task_record
from tests.integration.failed_tasks.ledger_member import ledger_member
from tests.waiting import WITHIN_S

HANDLERS = ("tests.integration.web.page_handlers",)
QUIET = ("--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run")
ALONE = NodeView(
    name="n1",
    peer="n1:7000",
    api="",
    pid=1,
    version="1.0",
    ready=True,
    leader=None,
    is_leader=False,
    term=1,
    session=None,
    executed=0,
    high_water=0,
    state_hash="",
    kafka="",
)
SIGHT_MS = WITHIN_S * 1000


@contextmanager
def chromium() -> Iterator[Browser]:
    """Launch Chromium, or skip the test if it is not installed."""
    path = shutil.which("chromium")
    if path is None:
        pytest.skip("chromium is not on PATH: apt-get install chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=list(QUIET))
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def checked_page(browser: Browser) -> Iterator[Page]:
    """Yield a browser page. A script error or a Content Security Policy violation fails the test."""
    context = browser.new_context()
    context.set_default_timeout(SIGHT_MS)
    expect.set_options(timeout=SIGHT_MS)
    opened, errors = context.new_page(), []
    opened.on("pageerror", lambda error: errors.append(str(error)))
    opened.on("console", lambda said: errors.append(said.text) if "Content Security Policy" in said.text else None)
    try:
        yield opened
    finally:
        context.close()
    assert errors == []


class Shop:
    """A cluster with a shop's handlers. `pages` holds the web UI URLs by node name. `options` are those of `Cluster`."""

    def __init__(self, clusters: Clusters, nodes: int = 3, **options: Any) -> None:
        self.cluster = clusters.start(nodes, HANDLERS, web=True, **options)
        self.prefix = self.cluster.prefix
        described = self.cluster.nodes
        self.pages = {node["name"]: str(node["web"]) for node in described}
        self.logs = {node["name"]: Path(node["data_dir"]) / "node.log" for node in described}
        self.apis = self.cluster.apis
        self.client = self.cluster.client
        self._folder, self._kafka = clusters.folder, clusters.kafka

    def die(self, *files: str) -> list[int]:
        """Create one dead task per file, and return their keys."""
        group = self.client.submit_many("import_orders", [(file,) for file in files])
        self.client.wait(group.keys, WITHIN_S)
        return list(group.keys)

    def doubt(self, orders: Sequence[int]) -> list[int]:
        """Create payment tasks that are in doubt, as they would be ten minutes after a crash, and return their keys."""
        producer = TaskProducer(self._kafka, acks="all", name="test")
        try:
            folder = self._folder / f"doubt-{orders[0]}"
            folder.mkdir()
            with ledger_member(self.client, folder) as member:
                keys = list(member.reserve(len(orders)))
                member.claim([(key, 0) for key in keys])
                member.doubt(keys, "the bank does not answer")
            for key, order in zip(keys, orders, strict=True):
                task = Envelope(
                    handler="pay",
                    arguments=encode_arguments((order,), {}),
                    submitted_ms=int(time.time() * 1000),
                    options={CLAIMED: True},
                )
                record = (tasks_topic(self.prefix), encode_key(key), task_record(task))
                stored = producer.produce_many([record], timeout_s=20)
                assert stored == [None]
            return keys
        finally:
            producer.stop()


def confirm(page: Page, word: str) -> None:
    """Click this button in the confirmation dialog."""
    page.get_by_role("dialog").get_by_role("button", name=word, exact=True).click()


@contextmanager
def guarded_page(tokens: str, proxy_host: str = "") -> Iterator[str]:
    """Serve the web UI of a stub node with this tokens file, and yield its URL."""
    (port,) = free_ports(1)
    node: Any = SimpleNamespace(has_started=True, why_not_ready=lambda: "", view=lambda: ALONE)
    settings = NodeSettings(listen="127.0.0.1:1", data_dir=Path("unused"))
    callers = read_callers(tokens, "the test") if tokens else ()
    app = WebApp(settings, node, PageAccess(callers, is_local=True, proxy_host=proxy_host))
    server = WebServer(f"127.0.0.1:{port}", app.app, None, app.close)
    server.start()
    try:
        yield f"http://127.0.0.1:{port}/"
    finally:
        server.stop()
