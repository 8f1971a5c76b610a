"""An SQLite file that simulates the shop's bank, mail server and archive of reports.

It has no unique constraint, so a task that has its effect twice leaves two rows.
"""

from __future__ import annotations

import sqlite3
import threading
from pathlib import Path

from quorate.cluster.local.demo.report import Effect

BUSY_TIMEOUT_S = 30.0  # the workers of all nodes write to the same file
SCHEMA = """
PRAGMA journal_mode=WAL;
PRAGMA synchronous=NORMAL;
CREATE TABLE IF NOT EXISTS effects (key INTEGER NOT NULL, waited_s REAL NOT NULL);
CREATE TABLE IF NOT EXISTS checks (key INTEGER NOT NULL, is_found INTEGER NOT NULL);
"""


def stall_file(database: str) -> Path:
    """Return the file whose existence keeps the bank from replying to payments."""
    return Path(f"{database}.stall")


class Effects:
    """A thread-safe connection to the file. Each write is committed immediately."""

    def __init__(self, path: str | Path) -> None:
        self._lock = threading.Lock()
        self._database = sqlite3.connect(path, timeout=BUSY_TIMEOUT_S, isolation_level=None, check_same_thread=False)
        self._database.executescript(SCHEMA)

    def record(self, effect: Effect) -> None:
        with self._lock:
            self._database.execute("INSERT INTO effects VALUES (?, ?)", effect)

    def check(self, key: int) -> bool:
        """Return whether the task has had its effect, and record the answer."""
        with self._lock:
            is_found = bool(self._database.execute("SELECT 1 FROM effects WHERE key = ?", [key]).fetchall())
            self._database.execute("INSERT INTO checks VALUES (?, ?)", [key, is_found])
            return is_found

    def recorded(self) -> list[Effect]:
        with self._lock:
            return [Effect(*row) for row in self._database.execute("SELECT key, waited_s FROM effects ORDER BY rowid")]

    def check_answers(self) -> list[bool]:
        with self._lock:
            return [bool(is_found) for (is_found,) in self._database.execute("SELECT is_found FROM checks")]

    def close(self) -> None:
        self._database.close()
