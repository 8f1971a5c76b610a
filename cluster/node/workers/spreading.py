"""Decides when workers should move to another voter. This module does no I/O.

A task takes its shortest path if the owner of its partition has a worker for it. Each voter should therefore have its
share of the workers with the same code.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from quorate.cluster.node.members.node_news import NodeNews

SPREAD_EVERY_S = 2.0  # by then, the status of the other node includes the workers that have moved


def surplus(own: Counter[str], others: Sequence[NodeNews]) -> dict[str, tuple[str, int]]:
    """Return by manifest the API address of a node with fewer workers, and how many should move there now.

    `own` counts this node's workers by manifest. Only a quarter of a large difference moves at a time, because other
    nodes may choose the same target.
    """
    counts = {news.api: Counter(each.manifest for each in news.workers) for news in others if news.index.partitions}
    moves = {}
    for manifest, count in own.items() if counts else ():
        fewest, api = min((each[manifest], api) for api, each in counts.items())
        if count - fewest > 1:
            moves[manifest] = api, max(1, (count - fewest) // 4)
    return moves
