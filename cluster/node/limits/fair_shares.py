"""Decides how much of a cluster-wide limit a node requests, and how much of it the node may use now.

The cluster-wide limit, `total`, is divided into one *share* per node. The ledger records two numbers for each node: its
share (`held`) and its demand (`wanted`). It identifies the node by its session number. Each node enforces a *local
limit* that is at most its share.

A node keeps its share while no other node needs more, so a steady load costs no Raft entries. When demand exceeds the
total, each node is entitled to an equal part. A node that holds more starts no tasks until enough have ended to release
the excess. The indivisible remainder rotates among the nodes, so that each runs tasks even if the total is one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from quorate.consensus import Share


class LocalUsage(NamedTuple):
    """One handler's tasks on this node. `limit` is the local limit that applied when they were counted."""

    queued: int = 0
    running: int = 0
    limit: int = 0


class ShareRequest(NamedTuple):
    """A node's new local limit, and its request to the ledger.

    Attributes:
        limit: The local limit to apply now.
        amount: The share to request from the ledger.
        wanted: The demand to report to the ledger.
    """

    limit: int
    amount: int
    wanted: int


def plan_share(
    total: int, own: int, mine: Share, others: Mapping[int, Share], used: LocalUsage, rotation: int
) -> ShareRequest:
    """Return this node's next local limit and its request to the ledger.

    Args:
        total: The cluster-wide limit.
        own: This node's session number.
        mine: This node's share and demand in the ledger.
        others: The other nodes' shares and demands, by session.
        used: This node's current usage.
        rotation: A counter that increases periodically and is about the same on all nodes.
    """
    wanted = min(total, used.queued + used.running)
    others_need_more = any(share.wanted > share.held for share in others.values())
    if not others_need_more and wanted <= mine.held <= total:
        return ShareRequest(mine.held, mine.held, mine.wanted)  # change nothing
    demands = {session: share.wanted for session, share in others.items()} | {own: wanted}
    fair_part = divide_fairly(total, demands, rotation)[own]
    if fair_part >= mine.held:
        # Ask for the fair part, but use only the current share until the ledger has granted more.
        return ShareRequest(limit=mine.held, amount=fair_part, wanted=wanted)
    # Lower the local limit now. Keep enough of the share for the tasks that are running, or that may have started under
    # the previous local limit since they were counted.
    still_needed = max(fair_part, used.running, used.limit)
    return ShareRequest(limit=fair_part, amount=min(mine.held, still_needed), wanted=wanted)


def divide_fairly(total: int, wants: Mapping[int, int], rotation: int) -> dict[int, int]:
    """Divide `total` with max-min fairness: equal parts, capped at each session's demand in `wants`.

    The remainder goes to the sessions that still want more, one unit each. `rotation` selects the first of them.
    """
    parts = dict.fromkeys(wants, 0)
    unsatisfied = sorted(session for session, wanted in wants.items() if wanted)
    left = total
    while unsatisfied and left >= len(unsatisfied):
        each = left // len(unsatisfied)
        for session in unsatisfied:
            more = min(each, wants[session] - parts[session])
            parts[session] += more
            left -= more
        unsatisfied = [session for session in unsatisfied if parts[session] < wants[session]]
    for index in range(min(left, len(unsatisfied))):
        parts[unsatisfied[(rotation + index) % len(unsatisfied)]] += 1
    return parts
