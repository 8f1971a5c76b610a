"""A keyword of `submit` that is both a task option and a parameter of the handler is refused."""

from __future__ import annotations

import asyncio
import sqlite3
import time
import warnings
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from quorate import Refused, handler, testing
from quorate.cluster.client.submitting.new_tasks import submitted_call
from quorate.cluster.outbox.outbox_table import OutboxRow, row_values, task_of
from quorate.cluster.rpc import wire
from quorate.cluster.values.option_names import ambiguous_option_refusal
from quorate.outbox import Outbox


@handler(name="ambiguous_render")
def render(page: int, kind: str = "default", *, at: datetime | None = None) -> str:
    return kind


@handler(name="ambiguous_any")
def takes_anything(kind: str = "default", /, **more: Any) -> None: ...


def test_the_call_is_refused_with_both_alternatives() -> None:
    client = testing.MemoryClient()
    with pytest.raises(Refused, match=r"options\(\).submit\(..., at=..., kind=...\).*options\(at=..., kind=...\)"):
        client.submit("ambiguous_render", 1, kind="", at=datetime.now(UTC), unique="one")
    assert client.submitted == []


def test_an_asyncio_call_is_refused() -> None:
    with pytest.raises(Refused, match="is ambiguous"):
        asyncio.run(testing.AsyncMemoryClient().submit("ambiguous_render", 1, kind="pdf"))


def test_a_call_of_the_outbox_is_refused() -> None:
    with closing(sqlite3.connect(":memory:")) as connection, pytest.raises(Refused, match="is ambiguous"):
        Outbox(testing.MemoryClient()).submit(connection, "ambiguous_render", 1, kind="pdf")


@pytest.mark.parametrize(
    "keywords",
    [{"kind": "a"}, {"kind": ""}, {"at": datetime.now(UTC) + timedelta(days=1)}, {"delay_s": 5}, {"expires_s": 5}],
)
def test_an_outbox_row_keeps_its_option_keywords_for_the_node(keywords: dict[str, Any]) -> None:
    now_ms = time.time() * 1000
    values = row_values(submitted_call("not_imported", (), dict(keywords)), now_ms=now_ms, index=0, random_bits=0)
    assert task_of(OutboxRow(**values, try_ms=0, refusals=0, error=None), now_ms).option_keywords == tuple(keywords)


def test_the_unambiguous_forms_are_accepted() -> None:
    client = testing.MemoryClient(at_once=True)
    with warnings.catch_warnings(action="error"):
        assert client.submit(render, 1, kind="pdf").result() == "pdf"
        assert client.options().submit("ambiguous_render", 1, kind="pdf").result() == "pdf"
        assert client.options(kind="pdf").submit("ambiguous_render", 1).result() == "default"
        client.submit_many("ambiguous_render", [{"page": 1, "kind": "pdf"}], kind="large")
        client.schedules.add("nightly", "ambiguous_render", [1], every_s=60, kind="large")
        client.submit("ambiguous_render", 1, unique="one")
        client.submit("ambiguous_any", kind="pdf")


@pytest.mark.parametrize(
    ("versions", "is_refused"),
    [(["page, kind="], True), (["page", "page, *, kind"], True), (["page"], False), ([None], False), ([], False)],
)
def test_a_node_refuses_if_any_known_version_has_the_parameter(versions: list[str | None], is_refused: bool) -> None:
    assert bool(ambiguous_option_refusal("render", versions, ["kind"])) == is_refused


@pytest.mark.parametrize(("keywords", "sent"), [({"kind": "", "page": 1}, ("kind",)), ({"page": 1}, ())])
def test_a_request_names_only_the_option_keywords_that_were_used(keywords: dict[str, Any], sent: object) -> None:
    [message] = wire.tasks_to_message([submitted_call("not_imported", (), dict(keywords))], [1]).tasks
    assert wire.task_from_message(message).option_keywords == sent


def test_a_signature_in_an_unknown_format_causes_no_refusal() -> None:
    assert ambiguous_option_refusal("render", ["page, <of a later version>"], ["delay_s"]) == ""
