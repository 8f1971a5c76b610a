"""An application that keeps submitting, through clients and an outbox, whatever happens to the cluster."""

import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

from quorate import Client, Unavailable
from quorate.outbox import Outbox
from tests.waiting import WITHIN_S, until

PAUSE_S = 0.15


class RunningApplication:
    """The first client reserves one block for its whole life, the second a key at a time, and the outbox a few."""

    def __init__(self, api: str, folder: Path) -> None:
        self._api, self._database, self._payments = api, folder / "shop.db", folder / "payments"
        self._payments.mkdir()
        self._clients = [Client(api, keys_block=block, timeout_s=3) for block in (10_000, 1, 32)]
        self._outbox = Outbox(self._clients[2])
        with closing(self._connect()) as connection, connection:
            self._outbox.create_table(connection)
        self._relay = self._outbox.relay(self._connect)
        self._relay.start()
        self._echoes: list[list[tuple[int, str]]] = [[], []]
        self._orders: list[tuple[int | None, str]] = []
        self._stopping, self._threads = threading.Event(), ThreadPoolExecutor(3)
        self._runs = [*(self._threads.submit(self._echo, n) for n in range(2)), self._threads.submit(self._order)]

    def close(self) -> None:
        self._stopping.set()
        self._threads.shutdown()
        self._relay.stop()
        for client in self._clients:
            client.close()

    def check(self) -> None:
        """Wait for more submits from every source, and check all tasks so far."""
        wanted = [(source, len(source) + 3) for source in (*self._echoes, self._orders)]

        def have_submitted() -> bool:
            assert [run.result() for run in self._runs if run.done()] == []
            return all(len(source) >= length for source, length in wanted)

        until(have_submitted, "the application submits")
        echoes, orders = [*self._echoes[0], *self._echoes[1]], list(self._orders)
        keys = [key for key, _ in (*echoes, *orders) if key]
        assert len(set(keys)) == len(keys)
        with Client(self._api, timeout_s=WITHIN_S) as client:
            assert [(key, client.result(key, WITHIN_S)) for key, _ in echoes] == echoes
        files = [self._payments / name for _, name in orders]
        until(lambda: all(file.exists() for file in files), "every order is paid")
        assert [file.name for file in files if file.read_text().count("paid") > 1] == []

    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self._database, timeout=WITHIN_S)

    def _echo(self, number: int) -> None:
        for serial in count():
            if self._stopping.wait(PAUSE_S):
                return
            with suppress(Unavailable):
                name = f"{number}-{serial}"
                self._echoes[number].append((self._clients[number].submit("echo", name).key, name))

    def _order(self) -> None:
        with closing(self._connect()) as connection:
            while not self._stopping.wait(PAUSE_S):
                with connection:
                    name = str(len(self._orders))
                    key = self._outbox.submit(connection, "pay", str(self._payments), name)
                self._orders.append((key, name))
