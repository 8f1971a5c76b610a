"""What `quorate chaos --witness` reads, from each kind of place, and that a wrong place is said before anything starts."""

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

pytestmark = pytest.mark.integration

EFFECTS = [7, 3, 7]


def test_a_file_counts_from_where_it_was(tmp_path: Path) -> None:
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
    """Its URL, and the numbers that it answers."""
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


def test_what_a_service_answers(service: tuple[str, list[int]]) -> None:
    url, sent = service
    witness = Witness(url)
    sent += EFFECTS
    assert witness.effects() == {7: 2, 3: 1}


@pytest.mark.parametrize(
    ("place", "said"),
    [
        ("sqlite:///srv/shop.db", "names no column"),
        ("sqlite:///nowhere/shop.db#mails.number", "cannot be read"),
        ("http://ann:hush@127.0.0.1:1/sent", "cannot be read"),
        (__file__, "must be the sequence number of a submit"),
    ],
)
def test_a_place_that_cannot_be_read_is_said_at_once(place: str, said: str) -> None:
    with pytest.raises(SettingsError, match=said) as refused:
        Witness(place)
    assert "hush" not in str(refused.value)
