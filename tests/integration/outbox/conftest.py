"""Fixtures for the outbox tests: a node, a client, and a shop database in SQLite or PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import Client
from quorate.outbox import Outbox
from tests.clusters import Clusters
from tests.integration.checks.conftest import postgres_server  # noqa: F401
from tests.integration.outbox.store import PatientClient, Store

HANDLERS = ("tests.integration.outbox.outbox_handlers",)


@pytest.fixture(scope="package")
def api(tmp_path_factory: pytest.TempPathFactory, kafka: str) -> Iterator[str]:
    """Start a node, and yield its API address."""
    with Clusters(tmp_path_factory.mktemp("outbox"), kafka) as clusters:
        yield clusters.start(1, HANDLERS).addresses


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
