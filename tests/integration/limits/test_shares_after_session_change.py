"""A node's shares of cluster-wide limits when its session is replaced."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.limits.fair_shares import ShareRequest
from quorate.cluster.node.limits.held_shares import NO_SHARE, HeldShares
from quorate.consensus import KeyService, Share

OLD, NEW = "total:old", "total:new"


def test_a_share_that_was_granted_to_the_next_session_is_known_and_can_be_returned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.cluster.node.limits.held_shares.REQUEST_TIMEOUT_S", 30.0)
    with KeyService(free_addresses(1)[0], [], tmp_path) as keys:
        keys.wait_ready()
        held = HeldShares(keys)
        assert held.is_leased()
        assert held.resolve()
        held.request({OLD: 1}, {OLD: ShareRequest(limit=0, amount=1, wanted=1)})

        keys.close_session(held.session)  # as if the node had been suspended since `is_leased`
        held.request({NEW: 1}, {NEW: ShareRequest(limit=0, amount=1, wanted=1)})
        assert keys.session != held.session
        assert list(keys.shares(NEW)) == [keys.session]

        held.is_leased()
        assert held.is_leased()
        assert held.resolve()
        assert (held.own_share(OLD), held.own_share(NEW)) == (NO_SHARE, Share(1, 1))
        held.request({NEW: 1}, {NEW: ShareRequest(limit=0, amount=0, wanted=0)})
        assert not keys.shares(NEW)
