"""How far a ledger has advanced. Nodes store this in Kafka, so that they recognize an older copy of the ledger.

In the heartbeats, it is the word `@CLUSTER.ENTRY.HIGH_WATER.EXECUTED`, where `CLUSTER` is the cluster's identity.
Versions before 0.7 take that word for the heartbeat of a node.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

WORD_PREFIX = "@"


class LedgerProgress(NamedTuple):
    """Counters that never decrease. Zero stands for an unknown value.

    The entry number alone would not do, because it also grows while the nodes of an old copy are starting.
    """

    entry: int = 0
    high_water: int = 0
    executed: int = 0

    def merged(self, other: LedgerProgress) -> LedgerProgress:
        """Return the higher value of each counter."""
        return LedgerProgress(*map(max, self, other))

    def lag_behind(self, reported: LedgerProgress) -> str:
        """Describe the counters that are lower than the reported ones, or return ""."""
        counters = zip(("its last entry", "its next key", "its count of executed tasks"), self, reported, strict=True)
        return "; ".join(f"{name} is {own:,}, but had reached {seen:,}" for name, own, seen in counters if own < seen)


NO_PROGRESS = LedgerProgress()


def progress_word(cluster: str, progress: LedgerProgress) -> str:
    return WORD_PREFIX + ".".join(map(str, (cluster, *progress)))


def progress_in(words: Iterable[str], cluster: str) -> LedgerProgress:
    """Return the progress that the words report for this cluster, or `NO_PROGRESS`."""
    pattern = re.escape(WORD_PREFIX + cluster) + r"\.([0-9]{1,19})" * len(NO_PROGRESS)
    found = next(filter(None, (re.fullmatch(pattern, word) for word in words)), None)
    return NO_PROGRESS if found is None else LedgerProgress(*map(int, found.groups()))
