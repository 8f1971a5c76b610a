"""A node refuses a keyword that is both an option and a parameter, if the caller has not imported the handler."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from quorate import AsyncClient, Client, Refused
from quorate.outbox import Outbox
from tests.clusters import Clusters

SOURCE = """
from quorate import handler

@handler
def remote_render(page, kind="default"):
    return kind
"""


@pytest.fixture
def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters) -> str:
    (tmp_path / "remote_renderer.py").write_text(SOURCE)
    monkeypatch.chdir(tmp_path)
    cluster = clusters.start(1, ("remote_renderer",))
    return cluster.addresses


def test_every_kind_of_caller_is_refused(api: str, tmp_path: Path) -> None:
    async def submit_in_event_loop() -> None:
        async with AsyncClient(api) as client:
            await client.submit("remote_render", 1, kind="pdf")

    with Client(api) as client, closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        with pytest.raises(Refused, match="is ambiguous"):
            client.submit("remote_render", 1, kind="pdf", unique="one")
        with pytest.raises(Refused, match="is ambiguous"):
            asyncio.run(submit_in_event_loop())

        assert client.submit("remote_render", 1, unique="one").is_new
        client.options(kind="pdf").submit("remote_render", 1)
        assert client.options().submit("remote_render", 1, kind="pdf").result(60) == "pdf"

        outbox = Outbox(client)
        outbox.create_table(connection)
        relay = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db"))
        for submitter, refused_count in ((outbox.options(kind="pdf"), 0), (outbox, 1)):
            submitter.submit(connection, "remote_render", 1, kind="pdf")
            connection.commit()
            relay.run_once()
            assert ["is ambiguous" in row.error for row in outbox.refused(connection)] == [True] * refused_count
