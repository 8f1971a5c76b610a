"""Stores the documents and their embedded chunks in the SQLite database $DOCUMENTS_DB."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

SCHEMA = """
CREATE TABLE IF NOT EXISTS documents (
    tenant, name, text, version DEFAULT 1, indexed_version DEFAULT 0, error, PRIMARY KEY (tenant, name)
);
CREATE TABLE IF NOT EXISTS chunks (tenant, name, text, vector);
CREATE INDEX IF NOT EXISTS chunks_of_document ON chunks (tenant, name);
"""


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(os.environ.get("DOCUMENTS_DB", "documents.db"), timeout=30)) as db, db:
        db.row_factory = sqlite3.Row
        db.executescript(SCHEMA)
        yield db


def save(tenant: str, name: str, text: str) -> None:
    with transaction() as db:
        db.execute(
            "INSERT INTO documents (tenant, name, text) VALUES (?, ?, ?)"
            " ON CONFLICT DO UPDATE SET text = excluded.text, version = version + 1, error = NULL",
            (tenant, name, text),
        )


def document(tenant: str, name: str) -> dict[str, Any]:
    """Return a document's row. Raises `KeyError` if there is none."""
    with transaction() as db:
        row = db.execute("SELECT * FROM documents WHERE tenant = ? AND name = ?", (tenant, name)).fetchone()
    if row is None:
        raise KeyError(name)
    return dict(row)


def replace_chunks(tenant: str, name: str, version: int, embedded: list[tuple[str, bytes]]) -> None:
    """Index a version, unless it or a later one is indexed already. A repeated or late task thus changes nothing."""
    with transaction() as db:
        is_newer = db.execute(
            "UPDATE documents SET indexed_version = ?, error = NULL WHERE tenant = ? AND name = ? AND indexed_version < ?",
            (version, tenant, name, version),
        ).rowcount
        if is_newer:
            db.execute("DELETE FROM chunks WHERE tenant = ? AND name = ?", (tenant, name))
            db.executemany("INSERT INTO chunks VALUES (?, ?, ?, ?)", [(tenant, name, *chunk) for chunk in embedded])


def set_error(tenant: str, name: str, error: str) -> None:
    with transaction() as db:
        db.execute(
            "UPDATE documents SET error = ? WHERE tenant = ? AND name = ? AND indexed_version < version",
            (error, tenant, name),
        )


def chunks(tenant: str) -> list[sqlite3.Row]:
    with transaction() as db:
        return db.execute("SELECT name, text, vector FROM chunks WHERE tenant = ?", (tenant,)).fetchall()
