"""Drained nodes stand in the replicated limits so that an older node keeps the same table."""

from __future__ import annotations

import pytest

from quorate.cluster.engine.tables.drains import drained_nodes, refuse_drain, shown_drain, stored_drain
from quorate.cluster.engine.tables.limits import LimitsState, Verb, changed

pytestmark = pytest.mark.unit


def test_a_drained_node_is_a_paused_source_that_no_node_has() -> None:
    stored = stored_drain("node:n1:7000")
    assert stored == "source:n1:7000 (drained node)"
    assert shown_drain(stored) == "node:n1:7000"
    for other in ("handler:charge", "lane:io-long", "source:shop", "source:old => new"):
        assert (stored_drain(other), shown_drain(other)) == (other, other)


def test_it_is_drained_until_that_is_undone() -> None:
    state = changed(LimitsState(), Verb.PAUSE, stored_drain("node:n1:7000"), None, who="ada", at_ms=1)
    state = changed(state, Verb.PAUSE, "source:shop", None, who="ada", at_ms=2)
    assert drained_nodes(state) == {"n1:7000"}
    state = changed(state, Verb.RESUME, stored_drain("node:n1:7000"), None, who="ada", at_ms=3)
    assert drained_nodes(state) == set()


def test_the_last_node_that_takes_work_goes_on() -> None:
    known = ("a:1", "b:1", "c:1")
    assert refuse_drain("a:1", known=known, linked=known, drained=()) == ""
    assert refuse_drain("a:1", known=known, linked=known, drained=("a:1", "b:1")) == ""
    assert "last node that accepts tasks" in refuse_drain("a:1", known=known, linked=("a:1", "b:1"), drained=("b:1",))
    assert "the nodes are a:1, b:1, c:1" in refuse_drain("d:1", known=known, linked=known, drained=())
