"""A node reports a keyword that is both an option and a parameter to callers that have not imported the handler."""

from __future__ import annotations

import asyncio
import sqlite3
import warnings
from contextlib import closing
from pathlib import Path

import pytest

from quorate import AmbiguousOptionWarning, AsyncClient, Client
from quorate.outbox import Outbox
from tests.clusters import Clusters

SOURCE = """
import warnings
from quorate import Client, handler

@handler
def remote_render(page, kind="default"):
    return kind

@handler
def remote_parent():
    with warnings.catch_warnings(record=True, action="always") as caught:
        Client().submit("remote_render", 1, kind="pdf")
    return [each.category.__name__ for each in caught]
"""


@pytest.fixture
def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters) -> str:
    (tmp_path / "remote_renderer.py").write_text(SOURCE)
    monkeypatch.chdir(tmp_path)
    cluster = clusters.start(1, ("remote_renderer",))
    return cluster.addresses


def test_every_kind_of_caller_is_warned(api: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def submit_in_event_loop() -> None:
        async with AsyncClient(api) as client:
            await client.submit("remote_render", 1, kind="pdf")

    with Client(api) as client, closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        with warnings.catch_warnings(record=True, action="always", category=AmbiguousOptionWarning) as caught:
            assert client.submit("remote_render", 1, kind="pdf").result(60) == "default"
            client.submit("remote_render", 1, kind="pdf", unique="one")
            asyncio.run(submit_in_event_loop())
        assert [(each.category, each.filename) for each in caught] == [(AmbiguousOptionWarning, __file__)] * 3
        assert client.submit("remote_parent").result(60) == ["AmbiguousOptionWarning"]

        # A warning would be an error here.
        client.submit("remote_render", 1, unique="two")
        client.options(kind="pdf").submit("remote_render", 1)
        assert client.options().submit("remote_render", 1, kind="pdf").result(60) == "pdf"

        outbox = Outbox(client)
        outbox.create_table(connection)
        relay = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db"))
        for submitter, warnings_logged in ((outbox.options(kind="pdf"), 0), (outbox, 1), (outbox, 1)):
            submitter.submit(connection, "remote_render", 1, kind="pdf")
            connection.commit()
            relay.run_once()
            assert caplog.text.count("options(kind=...)") == warnings_logged
