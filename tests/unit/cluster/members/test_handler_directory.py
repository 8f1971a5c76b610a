"""The directory knows each handler that another node has, with all of its versions."""

from __future__ import annotations

from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews

DIRECTORY = HandlerDirectory.of(
    [NodeNews(name="a", handlers=("pdf",), parameters={"pdf": "path"}), NodeNews(name="b", handlers=("pdf", "mail"))]
)


def test_a_handler_is_known_if_any_node_has_it() -> None:
    assert set(DIRECTORY.handlers) == {"pdf", "mail"}
    assert (DIRECTORY.has("mail"), DIRECTORY.has("none"), EMPTY_DIRECTORY.has("pdf")) == (True, False, False)


def test_the_parameters_of_every_version_are_known() -> None:
    assert set(DIRECTORY.parameters("pdf")) == {"path", None}
    assert not DIRECTORY.parameters("none")


def test_an_absent_handler_is_listed_but_no_node_has_it() -> None:
    directory = HandlerDirectory.of([NodeNews(absent=("resize",)), NodeNews()])
    assert (set(directory.absent), directory.has("resize")) == ({"resize"}, False)


def test_a_waiting_caller_on_any_node_counts() -> None:
    assert HandlerDirectory.of([NodeNews(has_waiters=True), NodeNews()]).has_waiters
    assert not DIRECTORY.has_waiters
