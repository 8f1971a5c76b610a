"""Fixtures for the outbox tests: a node, a client, and a shop database in SQLite or PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import Client
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.outbox import Outbox
from tests.integration.checks.conftest import postgres_server  # noqa: F401
from tests.integration.outbox.store import PatientClient, Store
from tests.shared_broker import delete_topics, unique_prefix

HANDLERS = ("tests.integration.outbox.outbox_handlers",)


@pytest.fixture(scope="package")
def api(tmp_path_factory: pytest.TempPathFactory, kafka: str) -> Iterator[str]:
    """Start a node, and yield its API address."""
    prefix = unique_prefix()
    cluster = LocalCluster(tmp_path_factory.mktemp("outbox") / "cluster", 1, HANDLERS, kafka=kafka, prefix=prefix)
    try:
        yield cluster.up()["nodes"][0]["api"]
    finally:
        cluster.down()
        delete_topics(kafka, prefix)


@pytest.fixture(scope="package")
def client(api: str) -> Iterator[Client]:
    with PatientClient(api) as made:
        yield made


@pytest.fixture
def outbox(client: Client) -> Outbox:
    return Outbox(client)


@pytest.fixture(params=["sqlite", "postgres"])
def store(request: pytest.FixtureRequest, tmp_path: Path, outbox: Outbox) -> Store:
    if request.param == "sqlite":
        (tmp_path / "shop.db").touch()
        made = Store(f"sqlite:///{tmp_path}/shop.db")
    else:
        pytest.importorskip("psycopg")
        server = request.getfixturevalue("postgres_server")
        made = Store(f"postgresql://quorate@/postgres?host={server.folder}")
    made.begin(outbox)
    return made
