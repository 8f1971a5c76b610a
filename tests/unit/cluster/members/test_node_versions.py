"""A node counts as old by the version that it was last seen with, and not because it is silent."""

from __future__ import annotations

import pytest

from quorate.cluster.node.members.node_versions import NodeVersions

OLD, NEW = 3, 4


def test_a_silent_node_keeps_the_version_that_it_was_seen_with() -> None:
    sessions = {1: "old", 2: "new"}
    seen = NodeVersions(sessions, {"old": OLD, "new": NEW}).protocols([])
    assert NodeVersions(sessions, {}).older_than(NEW, [seen]) == {"old"}


def test_a_closed_session_is_forgotten() -> None:
    versions = NodeVersions({}, {})
    assert (versions.protocols([{1: OLD}]), versions.older_than(NEW, [{1: OLD}])) == ({}, set())


def test_a_new_session_does_not_inherit_the_version_because_its_node_may_have_been_rolled_back() -> None:
    assert NodeVersions({2: "a"}, {}).older_than(NEW, [{1: NEW}]) == {"a"}


def test_a_link_overrides_what_was_known() -> None:
    assert NodeVersions({1: "a", 2: "b"}, {"a": NEW, "b": OLD}).older_than(NEW, [{1: OLD, 2: NEW}]) == {"b"}


@pytest.mark.parametrize("known", [[{1: OLD}, {1: NEW}], [{1: NEW}, {1: OLD}]])
def test_the_oldest_of_several_reports_applies(known: list[dict[int, int]]) -> None:
    assert NodeVersions({1: "a"}, {}).older_than(NEW, known) == {"a"}


def test_an_old_node_counts_before_it_has_a_session() -> None:
    assert NodeVersions({}, {"a": OLD}).older_than(NEW, []) == {"a"}
