"""Tests the outbox as a Django app with `transaction.atomic`, and runs the Django example."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.outbox import Outbox
from tests.clusters import Clusters
from tests.integration.outbox.store import Store
from tests.waiting import until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples" / "django"
# Runs `manage.py` with more time for reserving keys than the usual second, which a busy machine can exceed.
PATIENT_MANAGE = """
import importlib, runpy
importlib.import_module("quorate.cluster.outbox.outbox").KEYS_S = 15.0
runpy.run_path("manage.py", run_name="__main__")
"""


def test_a_flush_and_a_rolled_back_savepoint_discard_their_tasks(store: Store, outbox: Outbox, api: str) -> None:
    store.change("DROP TABLE quorate_outbox")
    place = urllib.parse.urlsplit(store.url)
    if place.scheme == "sqlite":
        words = ["sqlite3", place.path.removeprefix("/"), ""]
    else:
        words = ["postgresql", place.path.removeprefix("/"), urllib.parse.parse_qs(place.query)["host"][0]]
    project = [sys.executable, str(Path(__file__).with_name("django_project.py")), *words, store.url, api]
    subprocess.run(project, check=True, timeout=60)
    with outbox.relay(store.connect):
        store.await_shipped([1, 3])


class Project:
    """The example, with a node that runs its handlers, its relay and its web server."""

    def __init__(self, stack: ExitStack, clusters: Clusters) -> None:
        self._stack = stack
        assert self._manage("migrate", "--verbosity", "0").wait(60) == 0
        os.environ["QUORATE_API"] = clusters.start(1, ["shop.handlers"]).addresses
        self._url = f"http://{free_addresses(1)[0]}/orders"
        self._python("-c", PATIENT_MANAGE, "runserver", "--noreload", self._url.split("/")[2])
        self.relay = self._manage("quorate_outbox")

    def _manage(self, *words: str) -> subprocess.Popen[bytes]:
        return self._python("manage.py", *words)

    def _python(self, *words: str) -> subprocess.Popen[bytes]:
        started = subprocess.Popen([sys.executable, *words], cwd=EXAMPLE)
        self._stack.callback(started.wait, 20)
        self._stack.callback(started.terminate)
        return started

    def ask(self, path: str = "", **form: str) -> Any:
        data = urllib.parse.urlencode(form).encode() if form else None
        with urllib.request.urlopen(self._url + path, data, timeout=20) as answer:
            return json.load(answer)

    def is_up(self) -> bool:
        try:
            self.ask("/0")
        except urllib.error.HTTPError:
            return True
        except OSError:
            return False
        return False


@pytest.fixture
def project(tmp_path: Path, clusters: Clusters, monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    monkeypatch.setenv("SHOP_DB", str(tmp_path / "shop.db"))
    monkeypatch.setenv("QUORATE_API", "127.0.0.1:1")  # the node is not there yet
    monkeypatch.chdir(EXAMPLE)  # where the node finds the handlers
    with ExitStack() as stack:
        yield Project(stack, clusters)


def test_the_example_ships_what_was_ordered(project: Project) -> None:
    until(project.is_up, "the web server answers")
    made = project.ask(item="book")
    assert made["task"] > 0
    until(lambda: project.ask(f"/{made['order']}") == {"item": "book", "shipped": True}, "the book is shipped")
    project.relay.send_signal(signal.SIGTERM)
    assert project.relay.wait(20) == 0
