"""An idempotency key is refused for a task that does not repeat the one that has it."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing

import pytest

from quorate import handler, new_task, testing
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.submitting.fingerprints import Fingerprint
from quorate.cluster.rpc import wire
from quorate.cluster.web.api.requests import submitted_task
from quorate.outbox import Outbox

BODY = {"handler": "charge", "args": {"order": 42, "cents": 100}, "delay_s": 300}


@handler(name="fingerprint_charge")
def charge() -> None: ...


@handler(name="fingerprint_ship")
def ship() -> None: ...


def of_request(body):
    [message] = wire.tasks_to_message([submitted_task(json.dumps(body).encode(), ["a"])], [1]).tasks
    return Fingerprint(wire.task_from_message(message), {})


@pytest.mark.parametrize(
    ("change", "is_refused"),
    [
        ({"args": {"cents": 100, "order": 42}, "delay_s": "5m", "priority": "normal"}, False),
        ({"key": "7", "unique": "a"}, False),
        ({"args": {"order": 42, "cents": 101}}, True),
        ({"tenant": "acme"}, True),
        ({"handler": "ship"}, True),
    ],
)
def test_a_request_conflicts_if_its_meaning_differs(change, is_refused):
    assert bool(of_request(BODY | change).conflict(of_request(BODY).number, 7)) == is_refused


def test_stored_fingerprints_keep_their_meaning():
    assert of_request(BODY).number == 10161378168515845411
    assert of_request(BODY).conflict(0, 7) == ""


def test_only_the_handler_is_compared_with_a_submit_from_python():
    request, call = of_request(BODY), Fingerprint(new_task("charge", [1], unique="a"), {})
    assert request.conflict(call.number, 7) == call.conflict(request.number, 7) == ""


def test_a_renamed_handler_keeps_its_values():
    renames = {"a": Rename("a", "b"), "b": Rename("b", "c"), "x": Rename("x", "y")}
    first, last, other = (Fingerprint(new_task(name, [], unique="v"), renames) for name in "acy")
    assert last.conflict(first.number, 7) == first.conflict(last.number, 7) == ""
    assert other.conflict(first.number, 7)


def test_the_outbox_keeps_a_row_whose_value_belongs_to_another_handler(tmp_path):
    outbox = Outbox(testing.MemoryClient())
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        outbox.options(unique="order:42").submit(connection, charge)
        outbox.options(unique="order:42").submit(connection, ship)
        connection.commit()
        outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db")).run_once()
        [row] = outbox.refused(connection)
    assert "whose handler is not 'fingerprint_ship'" in row.error
