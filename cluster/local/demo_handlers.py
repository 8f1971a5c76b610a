"""The default handler of a local cluster, which counts the syntax nodes of a Python file and stores a database row.

Every run writes a row, even a repeated run. A file that does not parse gets counts of -1, and its task still succeeds.
"""

from __future__ import annotations

import ast
import functools
import sqlite3
import tokenize
import warnings
from pathlib import Path
from typing import NamedTuple

from quorate.executor import Context, handler

# All workers of all nodes write to one file, so each must wait for the others' short transactions.
BUSY_TIMEOUT_S = 30.0
TABLE = """CREATE TABLE IF NOT EXISTS effects (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    key INTEGER NOT NULL,
    path TEXT NOT NULL,
    functions INTEGER NOT NULL,
    classes INTEGER NOT NULL,
    lines INTEGER NOT NULL,
    nodes INTEGER NOT NULL
)"""


class SyntaxCounts(NamedTuple):
    functions: int
    classes: int
    lines: int
    nodes: int


UNPARSABLE = SyntaxCounts(-1, -1, -1, -1)


@handler(name="count_syntax", lane="cpu-short")
def count_syntax(path: str, database: str, context: Context) -> None:
    """Count one file and record the result. The task fails if the file cannot be read or the row cannot be stored."""
    counts = counts_of(Path(path))
    with _cached_connection(database) as connection:
        connection.execute(
            "INSERT INTO effects (key, path, functions, classes, lines, nodes) VALUES (?, ?, ?, ?, ?, ?)",
            (context.key, path, *counts),
        )


@functools.cache
def _cached_connection(database: str) -> sqlite3.Connection:
    """Keep one connection per process. When the last one closes, SQLite checkpoints its log and blocks the others."""
    return open_effects(database)


def counts_of(path: Path) -> SyntaxCounts:
    try:
        with tokenize.open(path) as file:  # honors the file's encoding declaration
            text = file.read()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # old files contain invalid escape sequences
            tree = ast.parse(text)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return UNPARSABLE
    functions = classes = nodes = 0
    for node in ast.walk(tree):
        nodes += 1
        functions += isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        classes += isinstance(node, ast.ClassDef)
    return SyntaxCounts(functions, classes, text.count("\n"), nodes)


def open_effects(database: str | Path) -> sqlite3.Connection:
    """Open the effects database and create its table. `synchronous=NORMAL` is enough to survive killed processes."""
    connection = sqlite3.connect(database, timeout=BUSY_TIMEOUT_S, check_same_thread=False)
    try:
        connection.execute("PRAGMA journal_mode=WAL")
        connection.execute("PRAGMA synchronous=NORMAL")
        connection.execute(TABLE)
    except BaseException:
        connection.close()
        raise
    return connection
