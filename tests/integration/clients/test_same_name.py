"""Submitting a function whose name the nodes run with another function gives a warning, through any node."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

import pytest

from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews, decode_news, encode_news
from quorate.cluster.node.submitting.call_check import module_mismatch_warning
from tests.clusters import Clusters

SOURCE = "from quorate import handler\n@handler\ndef same_name_send(): return __name__\n"


def test_the_caller_is_warned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters) -> None:
    for name in ("same_name_mails", "same_name_sms"):
        (tmp_path / f"{name}.py").write_text(SOURCE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    send = importlib.import_module("same_name_sms").same_name_send
    cluster = clusters.start(1, ("same_name_mails",))
    client = cluster.client
    assert client.submit("same_name_send").result(30) == "same_name_mails"  # a warning would be an error here
    for submit in (client.submit, client.options(priority="high").submit, lambda one: client.submit_many(one, [()])):
        with pytest.warns(RuntimeWarning, match="from module same_name_sms was submitted.* from same_name_mails"):
            submit(send)


@pytest.mark.parametrize(
    ("submitted", "loaded", "is_warned"),
    [
        ("sms", ["mails"], True),
        ("sms", ["sms", "mails"], True),
        ("sms", ["bulk_sms"], True),
        ("sms", ["sms"], False),
        ("shop.sms", ["sms"], False),
        ("__main__", ["sms"], False),
        ("sms", [""], False),
    ],
)
def test_only_an_evidently_different_module_is_warned_of(submitted: str, loaded: list[str], is_warned: bool) -> None:
    assert bool(module_mismatch_warning("send", submitted, loaded)) == is_warned


def test_a_node_knows_the_modules_of_handlers_that_only_other_nodes_have() -> None:
    news = decode_news(encode_news(NodeNews(handlers=("send",), modules={"send": "mails"})))
    assert HandlerDirectory.of([news]).modules == {"send": {"mails"}}
