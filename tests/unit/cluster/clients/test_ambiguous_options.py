"""A keyword of `submit` that is both a task option and a parameter of the handler causes a warning."""

from __future__ import annotations

import asyncio
import sqlite3
import warnings
from contextlib import closing
from datetime import UTC, datetime
from typing import Any

import pytest

from quorate import Client, handler, testing
from quorate.cluster.client.submitting.new_tasks import submitted_call
from quorate.cluster.rpc import wire
from quorate.cluster.values.option_names import ambiguous_option_warning
from quorate.outbox import Outbox


@handler(name="ambiguous_render")
def render(page: int, kind: str = "default", *, at: datetime | None = None) -> str:
    return kind


@handler(name="ambiguous_any")
def takes_anything(kind: str = "default", /, **more: Any) -> None: ...


@handler(name="ambiguous_parent")
def parent() -> None:
    Client().submit("ambiguous_render", 1, kind="pdf")


def assert_one_warning_here(caught: pytest.WarningsRecorder) -> None:
    [warning] = caught
    assert (warning.category.__name__, warning.filename) == ("AmbiguousOptionWarning", __file__)
    assert ".options().submit(..., kind=...)" in str(warning.message)
    assert ".options(kind=...).submit(...)" in str(warning.message)


def test_the_caller_is_warned_and_the_keyword_remains_an_option() -> None:
    client = testing.MemoryClient(at_once=True)
    with pytest.warns(RuntimeWarning) as caught:
        handle = client.submit("ambiguous_render", 1, kind="pdf", unique="one")
    assert_one_warning_here(caught)
    assert handle.result() == "default"
    assert client.submitted[0].options["kind"] == "pdf"


def test_an_asyncio_caller_is_warned() -> None:
    async def submit() -> None:
        await testing.AsyncMemoryClient().submit("ambiguous_render", 1, kind="pdf")

    with pytest.warns(RuntimeWarning) as caught:
        asyncio.run(submit())
    assert_one_warning_here(caught)


def test_a_handler_that_submits_is_warned() -> None:
    with testing.in_memory(at_once=True) as client, pytest.warns(RuntimeWarning) as caught:
        client.submit(parent).result()
    assert_one_warning_here(caught)


def test_a_caller_of_the_outbox_is_warned() -> None:
    outbox = Outbox(testing.MemoryClient())
    with closing(sqlite3.connect(":memory:")) as connection:
        outbox.create_table(connection)
        with pytest.warns(RuntimeWarning) as caught:
            outbox.submit(connection, "ambiguous_render", 1, kind="pdf")
    assert_one_warning_here(caught)


def test_one_warning_names_all_ambiguous_keywords() -> None:
    with pytest.warns(RuntimeWarning, match=r"options\(at=\.\.\., kind=\.\.\.\)"):
        testing.MemoryClient().submit("ambiguous_render", 1, kind="", at=datetime.now(UTC))


def test_the_unambiguous_forms_do_not_warn() -> None:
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
    ("versions", "is_warned"),
    [(["page, kind="], True), (["page", "page, *, kind"], True), (["page"], False), ([None], False), ([], False)],
)
def test_a_node_warns_if_any_known_version_has_the_parameter(versions: list[str | None], is_warned: bool) -> None:
    assert bool(ambiguous_option_warning("render", versions, ["kind"])) == is_warned


@pytest.mark.parametrize(("keywords", "sent"), [({"kind": "", "page": 1}, ("kind",)), ({"page": 1}, ())])
def test_a_request_names_only_the_option_keywords_that_were_used(keywords: dict[str, Any], sent: object) -> None:
    [message] = wire.tasks_to_message([submitted_call("not_imported", (), dict(keywords))], [1]).tasks
    assert wire.task_from_message(message).option_keywords == sent


def test_a_signature_in_an_unknown_format_causes_no_warning() -> None:
    assert ambiguous_option_warning("render", ["page, <of a later version>"], ["delay_s"]) == ""
