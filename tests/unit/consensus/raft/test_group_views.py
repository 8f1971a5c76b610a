"""The rules that compare the nodes' views of their group, and the decoding of views and founding records."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.consensus.raft.group_views import GroupView, Source, disagreement, prevailing_founders, view_from
from quorate.consensus.storage.founding import Founding, founding_from, founding_in

FOUNDING = Founding("00ff", ("a", "b", "c"))
PLAIN = st.recursive(st.none() | st.integers(0, 9) | st.sampled_from(["a", "log", "founders"]), st.lists, max_leaves=8)


def view(voters: str, source: Source = Source.FOUNDERS, founding: Founding | None = None) -> GroupView:
    return GroupView(founding=founding, voters=tuple(voters), source=source)


@pytest.mark.parametrize(
    ("stored", "prevailing"),
    [
        ({"a": "abc", "b": "abc", "d": "abcd"}, "abc"),
        ({"a": "abc", "d": "abcd"}, None),
        ({"a": "a", "b": "abc", "c": "abc"}, "a"),  # both lists have a quorum
        ({"d": "abc", "e": "abc"}, None),  # only the listed nodes count
        ({"d": ""}, None),
    ],
)
def test_the_shortest_list_that_a_quorum_of_its_nodes_has_stored_prevails(
    stored: dict[str, str], prevailing: str | None
) -> None:
    found = prevailing_founders({node: view(voters) for node, voters in stored.items()})
    assert found == (prevailing and tuple(prevailing))


def test_presumed_voters_never_prevail() -> None:
    assert prevailing_founders(dict.fromkeys("abc", view("abc", Source.PRESUMED))) is None


@pytest.mark.parametrize(
    ("own", "other", "words"),
    [
        (view("ab", founding=FOUNDING), view("ab", founding=Founding("1234", ("b",))), "belongs to cluster 1234"),
        (view("ab"), view("abc"), "a has the voters a, b, but b has a, b, c"),
        (view("ab", Source.PRESUMED), view("abc", Source.PRESUMED), "same --peers"),
    ],
)
def test_a_contradiction_is_described(own: GroupView, other: GroupView, words: str) -> None:
    assert words in disagreement("a", own, "b", other)


@pytest.mark.parametrize(
    ("own", "other"),
    [
        (view("ab", founding=FOUNDING), view("ab")),
        (view("ab", Source.LOG), view("abc", Source.LOG)),
        (view("ab"), view("abc", Source.LOG)),
        (view("ac"), view("abc", Source.PRESUMED)),
        (view("ac", Source.PRESUMED), view("abc", Source.PRESUMED)),
        (view("ac"), view("")),
    ],
)
def test_a_node_that_lags_or_is_about_to_join_is_no_contradiction(own: GroupView, other: GroupView) -> None:
    assert disagreement("a", own, "b", other) == ""


def test_views_and_founding_records_survive_their_encoding() -> None:
    sent = view("abc", Source.LOG, FOUNDING)
    assert view_from(msgpack.unpackb(msgpack.packb(sent.plain()))) == sent
    assert founding_in(FOUNDING.entry()) == FOUNDING


@given(PLAIN, st.binary(max_size=20), st.integers(0, len(FOUNDING.entry()) - 1))
def test_malformed_views_and_records_raise_nothing(plain: Any, data: bytes, kept: int) -> None:
    view_from(plain)
    founding_from(plain)
    founding_in(FOUNDING.entry()[:kept] + data)
