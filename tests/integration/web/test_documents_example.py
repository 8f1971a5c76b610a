"""Tests the document service in `examples/documents` with its real model: in memory, and on nodes of which one dies."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
from fastapi.testclient import TestClient

from examples.documents.model import model_files
from quorate.testing import MemoryClient
from tests.clusters import Clusters
from tests.waiting import leader_of, until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

CATS = "Cats sleep for most of the day, and hunt mice at night."
TAXES = "The annual tax return is due at the end of April."


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Return the application's module, with an empty database and a model that nodes find without the network."""
    try:
        tokenizer_file, _ = model_files()
    except OSError as error:
        pytest.skip(f"the model cannot be downloaded: {error}")
    monkeypatch.setenv("DOCUMENTS_MODEL", str(Path(tokenizer_file).parent))
    monkeypatch.setenv("DOCUMENTS_DB", str(tmp_path / "documents.db"))
    with monkeypatch.context() as importing:
        importing.setenv("QUORATE_API", "localhost:1")
        return importlib.import_module("examples.documents.app")


@pytest.fixture
def web(service: ModuleType) -> Iterator[TestClient]:
    with TestClient(service.app) as started:
        yield started


@pytest.fixture
def memory(service: ModuleType, quorate_client: MemoryClient) -> MemoryClient:
    importlib.import_module("examples.documents.tasks").load_model()
    quorate_client.at_once = True
    return quorate_client


def upload(web: TestClient, tenant: str, name: str, text: str) -> None:
    assert web.put(f"/{tenant}/documents/{name}", json={"text": text}).status_code == 202


def found(web: TestClient, tenant: str, query: str) -> list[str]:
    response = web.get(f"/{tenant}/search", params={"query": query})
    return [match["name"] for match in response.raise_for_status().json()]


def test_a_search_finds_only_the_tenants_documents_by_meaning(web: TestClient, memory: MemoryClient) -> None:
    upload(web, "acme", "pets", CATS)
    upload(web, "acme", "money", TAXES)
    upload(web, "other", "kittens", "Kittens are playful.")
    memory.advance(2)
    assert found(web, "acme", "kitten") == ["pets", "money"]
    assert found(web, "acme", "accounting deadline") == ["money", "pets"]
    assert web.get("/other/documents/pets").status_code == 404


def test_a_burst_of_edits_is_embedded_once(web: TestClient, memory: MemoryClient) -> None:
    for text in (TAXES, "draft", CATS):
        upload(web, "acme", "notes", text)
    memory.advance(2)
    embedded = [(*task.args, task.options["cost"]) for task in memory.submitted if task.handler == "embed_text"]
    assert embedded == [(CATS, 14)]
    assert web.get("/acme/documents/notes").json()["indexed_version"] == 3


def test_an_edit_replaces_all_chunks_even_equal_ones(web: TestClient, memory: MemoryClient) -> None:
    for text, chunks in (("again " * 300, 3), (CATS, 1), ("", 0)):
        upload(web, "acme", "notes", text)
        memory.advance(2)
        assert found(web, "acme", "anything") == ["notes"] * chunks


def test_a_document_shows_why_it_was_not_indexed(web: TestClient, memory: MemoryClient) -> None:
    memory.pause("limit:embedding-tokens/acme")
    upload(web, "acme", "pets", CATS)
    memory.advance(2)
    [chunk] = (task.key for task in memory.submitted if task.handler == "embed_text")
    memory.cancel([chunk])
    memory.run_all()
    assert f"task {chunk} had to succeed first and was cancelled" in web.get("/acme/documents/pets").json()["error"]


@pytest.mark.alone
def test_every_document_is_searchable_after_a_node_dies_during_the_ingest(
    service: ModuleType, web: TestClient, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    # The padding makes each part exactly one chunk.
    documents = {
        (tenant, f"report-{number}"): [
            f"{tenant} {number} {part} {text} {'x' * 560}"[:600] for part, text in enumerate((CATS, TAXES))
        ]
        for tenant in ("acme", "held")
        for number in range(15)
    }

    def indexed() -> list[tuple[str, str]]:
        return [one for one in documents if web.get("/{}/documents/{}".format(*one)).json()["indexed_version"]]

    cluster = clusters.start(3, ("examples.documents.tasks",))
    client = cluster.client
    monkeypatch.setattr(service, "client", client)
    monkeypatch.setattr(service, "SEARCH_WITHIN_S", 60)
    client.pause("limit:embedding-tokens/held")  # so that the ingest cannot end before the node dies
    for (tenant, name), chunks in documents.items():
        upload(web, tenant, name, " ".join(chunks))
    assert {tenant for tenant, _ in until(indexed, "the first document is indexed")} == {"acme"}
    # When
    cluster.kill(leader_of(client).name)
    client.resume("limit:embedding-tokens/held")
    # Then
    until(lambda: len(indexed()) == len(documents), "all are indexed", progress=lambda: len(indexed()))
    for (tenant, name), chunks in documents.items():
        assert [row["text"] for row in service.store.chunks(tenant) if row["name"] == name] == chunks
        assert found(web, tenant, chunks[0])[0] == name
