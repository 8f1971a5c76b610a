"""The outbox workload of a chaos run: shop orders that each submit a task in their database transaction.

Some transactions are rolled back, and their tasks must never run. The relay is a separate process, so that it can be
killed.
"""

from __future__ import annotations

import sqlite3
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from quorate.cluster.chaos.checking.history import Effect, TaskType
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.node_command import QUORATE
from quorate.cluster.outbox.database import connector
from quorate.cluster.outbox.outbox import Outbox

ORDER_INTERVAL_S = 0.2
ROLLBACK_EVERY = 4  # every nth order is rolled back
POLL_S = 0.5
JOIN_TIMEOUT_S = 10.0
TABLE = "outbox"


class Orders:
    """Writes orders and runs the relay.

    `folder` holds the database and the relay's log. Each task records its run in `effects`, for the checks.

    Attributes:
        committed, rolled_back: The order numbers, by the outcome of their transaction.
    """

    def __init__(self, addresses: str, folder: Path, effects: Path) -> None:
        self.committed: set[int] = set()
        self.rolled_back: set[int] = set()
        self._file = folder / "orders.sqlite"
        self._url = f"sqlite:///{self._file}"
        self._addresses = addresses
        self._effects = effects
        self._log = folder / "relay.log"
        self._connect: Callable[[], sqlite3.Connection] = connector(self._url)
        self._client = Client(addresses)
        self._outbox = Outbox(self._client, table=TABLE)
        self._relay: subprocess.Popen[bytes] | None = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="chaos-orders", daemon=True)

    def start(self) -> None:
        """Create the tables, and start the relay and the thread that writes orders."""
        with closing(sqlite3.connect(self._file)) as connection:
            self._outbox.create_table(connection)
            connection.commit()
        self.start_relay()
        self._thread.start()

    def start_relay(self) -> None:
        command = [*QUORATE, "outbox", "run"]
        command += ["--database", self._url, "--table", TABLE, "--api", self._addresses]
        with self._log.open("ab") as log:
            self._relay = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill_relay(self) -> None:
        if self._relay is not None:
            self._relay.kill()
            self._relay.wait()

    def end(self, read_effects: Callable[[], list[Effect]], deadline: float) -> None:
        """Stop writing orders, and wait until the tasks of all committed orders have run or the deadline passes."""
        self._stopping.set()
        self._thread.join(JOIN_TIMEOUT_S)
        for _ in polling(deadline - time.monotonic(), POLL_S):
            if self.committed <= {effect.number for effect in read_effects() if effect.task_type is TaskType.OUTBOX}:
                return

    def close(self) -> None:
        """Stop writing orders and kill the relay. Unlike `end`, this does not wait for tasks."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(JOIN_TIMEOUT_S)
        self.kill_relay()
        self._client.close()

    def _run(self) -> None:
        number = 0
        with closing(self._connect()) as connection:
            while not self._stopping.wait(ORDER_INTERVAL_S):
                number += 1
                connection.execute("BEGIN IMMEDIATE")
                task_type, work_s = TaskType.OUTBOX.value, 0.0
                self._outbox.submit(connection, "chaos_append", str(self._effects), task_type, number, work_s)
                if number % ROLLBACK_EVERY != 0:
                    connection.commit()
                    self.committed.add(number)
                else:
                    connection.rollback()
                    self.rolled_back.add(number)
