"""Decides how much of a cluster-wide limit a node requests, and how much of it the node may use now.

A node's *share* is the part of the limit that it holds. The ledger, the state that Raft replicates, records each share
and each node's demand. A node is identified there by its *session* number.

A node keeps its share while no other node needs more, so a steady load costs no Raft entries. When demand exceeds the
limit, each node is entitled to an equal part. A node that holds more starts no tasks until enough have ended to release
the excess. The indivisible remainder rotates among the nodes, so that each gets a turn even if the limit is one.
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
    """The new local `limit`, and the share to `hold` and the demand (`wanted`) to report to the ledger."""

    limit: int
    hold: int
    wanted: int


def plan_share(
    total: int, own: int, mine: Share, others: Mapping[int, Share], used: LocalUsage, turn: int
) -> ShareRequest:
    """Return this node's next limit and request.

    Args:
        total: The cluster-wide limit.
        own: This node's session.
        mine: This node's share and demand in the ledger.
        others: The other nodes' shares and demands, by session.
        used: This node's current usage.
        turn: A counter that increases periodically and is about the same on all nodes.
    """
    wanted = min(total, used.queued + used.running)
    is_any_short = any(share.wanted > share.held for share in others.values())
    if not is_any_short and wanted <= mine.held <= total:
        return ShareRequest(mine.held, *mine)  # change nothing
    demands = {session: share.wanted for session, share in others.items()} | {own: wanted}
    fair_part = divide_fairly(total, demands, turn)[own]
    if fair_part >= mine.held:
        # Ask for the fair part, but use only the current share until the ledger has granted more.
        return ShareRequest(limit=mine.held, hold=fair_part, wanted=wanted)
    # Lower the limit now, but keep holding what is running or may have started under the previous limit.
    still_needed = max(fair_part, used.running, used.limit)
    return ShareRequest(limit=fair_part, hold=min(mine.held, still_needed), wanted=wanted)


def divide_fairly(total: int, wants: Mapping[int, int], turn: int) -> dict[int, int]:
    """Divide `total` with max-min fairness: equal parts, capped at each session's demand. `turn` rotates the rest."""
    parts = dict.fromkeys(wants, 0)
    short = sorted(session for session, wanted in wants.items() if wanted)
    left = total
    while short and left >= len(short):
        each = left // len(short)
        for session in short:
            more = min(each, wants[session] - parts[session])
            parts[session] += more
            left -= more
        short = [session for session in short if parts[session] < wants[session]]
    for index in range(min(left, len(short))):
        parts[short[(turn + index) % len(short)]] += 1
    return parts
