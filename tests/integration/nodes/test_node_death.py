"""When a node's process dies, its session is closed immediately and other nodes take over its claims."""

from __future__ import annotations

import uuid
from pathlib import Path

import pytest

from bench.workloads.takeover import take_over
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from tests.clusters import Clusters
from tests.timing import assert_fast_once
from tests.waiting import until

BEFORE_ANY_CLOCK_S = 5.0  # the ledger closes a silent session after 11 s


def test_claims_of_a_killed_node_are_taken_over_before_its_lease_expires(
    kafka: str, tmp_path: Path, topic_prefix: str
) -> None:
    def takeover_s() -> float:
        name = uuid.uuid4().hex[:4]
        found = take_over(kafka, tmp_path / name, claims=200, prefix=topic_prefix + name)
        assert found.claims == found.checked == 200
        return found.starts_s

    assert_fast_once(takeover_s, below_s=BEFORE_ANY_CLOCK_S, tries=3)


def test_the_session_of_a_live_node_cannot_be_reported_as_ended(clusters: Clusters) -> None:
    cluster = clusters.start(3)
    addresses = cluster.addresses
    with Client(addresses) as client:
        until(lambda: sum(bool(view.session) for view in client.nodes()) == 3, "every node has a session")
        one, other = client.nodes()[:2]
        assert one.session
        assert other.session
        for node, session, why in (
            (one.peer, one.session, "is still connected"),
            (one.peer, other.session, f"belongs to {other.peer}"),
        ):
            with pytest.raises(Refused, match=why):
                client.session_ended(node, session)
        client.session_ended(one.peer, 1_000_000)  # no such session is open, so nothing happens
        assert {view.session for view in client.nodes()} >= {one.session, other.session}
