"""Draining a node, and when that is refused."""

from __future__ import annotations

from quorate.cluster.node.limits.drains import drain_refusal, drained_nodes
from quorate.cluster.node.limits.limit_commands import parse_change
from quorate.cluster.node.limits.limits_table import LimitsState, changed


def test_it_is_drained_until_that_is_undone() -> None:
    state = changed(LimitsState(), parse_change("pause", "node:n1:7000", None, "ada"))
    state = changed(state, parse_change("pause", "source:shop", None, "ada"))
    assert drained_nodes(state) == {"n1:7000"}
    state = changed(state, parse_change("resume", "node:n1:7000", None, "ada"))
    assert drained_nodes(state) == set()


def test_the_last_node_that_takes_work_goes_on() -> None:
    known = ("a:1", "b:1", "c:1")
    assert drain_refusal("a:1", known=known, linked=known, drained=()) == ""
    assert drain_refusal("a:1", known=known, linked=known, drained=("a:1", "b:1")) == ""
    assert "last node that accepts tasks" in drain_refusal("a:1", known=known, linked=("a:1", "b:1"), drained=("b:1",))
    assert "the nodes are a:1, b:1, c:1" in drain_refusal("d:1", known=known, linked=known, drained=())
