"""Tests a node's shares of a cluster-wide limit while the ledger is unavailable."""

from __future__ import annotations

import threading
from contextlib import ExitStack
from pathlib import Path

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.limits.fair_shares import ShareRequest
from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.consensus import KeyService
from tests.waiting import until

WITHIN_S = 30.0


def test_held_shares_are_known_again_when_the_quorum_returns(tmp_path: Path) -> None:
    # Given a request that the ledger has refused, so that the node must query its shares
    one, two = free_addresses(2)
    stands, go_on = threading.Event(), threading.Event()

    def stand_still(*_: object) -> None:
        stands.set()
        go_on.wait(WITHIN_S)

    first, second = KeyService(one, [two], tmp_path / "1"), KeyService(two, [one], tmp_path / "2")
    with ExitStack() as ended:
        for each in (first, second):
            each.start()
            ended.callback(each.stop)
        first.wait_ready()
        second.wait_ready()
        leader, follower = (first, second) if first.leader() == one else (second, first)
        held = HeldShares(leader)
        assert held.is_leased()
        too_long = "total:" + "x" * 10_000
        held.request({too_long: 5}, {too_long: ShareRequest(limit=1, amount=1, wanted=1)})

        # When the other member is stalled meanwhile
        follower.on_message = stand_still  # runs on its Raft thread
        leader.send(two if leader is first else one, b"stand still")
        assert stands.wait(WITHIN_S)
        assert not held.resolve()
        go_on.set()

        # Then the node learns its shares as soon as the quorum is back
        until(lambda: held.resolve(), within_s=WITHIN_S)
        assert held.own_share(too_long).held == 0
