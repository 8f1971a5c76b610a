"""Tests of `quorate chaos --witness`, which reads task effects from a file, a database column or a URL."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from quorate.cluster.chaos.checking.witness import Witness
from quorate.cluster.values.errors import SettingsError

EFFECTS = [7, 3, 7]


def test_only_new_lines_of_a_file_count(tmp_path: Path) -> None:
    file = tmp_path / "sent"
    assert Witness(str(file)).effects() == {}
    file.write_text("7\n3\n")
    witness = Witness(str(file))
    with file.open("a") as more:
        more.write("7\n9\n7\n")
    assert witness.effects() == {7: 2, 9: 1}


def test_a_column_of_a_table(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.execute("CREATE TABLE mails (number INTEGER)")
        witness = Witness(f"sqlite://{tmp_path}/shop.db#mails.number")
        connection.executemany("INSERT INTO mails VALUES (?)", [(number,) for number in EFFECTS])
        connection.commit()
    assert witness.effects() == {7: 2, 3: 1}


@pytest.fixture
def service() -> Iterator[tuple[str, list[int]]]:
    """Yield the URL of an HTTP service, and the list of numbers that it returns."""
    sent: list[int] = []

    class Sent(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write("".join(f"{number}\n" for number in sent).encode())

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Sent) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/sent", sent
        server.shutdown()
        thread.join()


def test_effects_are_read_from_a_url(service: tuple[str, list[int]]) -> None:
    url, sent = service
    witness = Witness(url)
    sent += EFFECTS
    assert witness.effects() == {7: 2, 3: 1}


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("sqlite:///srv/shop.db", "names no column"),
        ("sqlite:///nowhere/shop.db#mails.number", "cannot be read"),
        ("http://ann:hush@127.0.0.1:1/sent", "cannot be read"),
        (__file__, "must be the sequence number of a submit"),
    ],
)
def test_an_unreadable_source_is_reported_immediately(source: str, message: str) -> None:
    with pytest.raises(SettingsError, match=message) as refused:
        Witness(source)
    assert "hush" not in str(refused.value)
