"""Finds the offsets that Kafka has deleted before they were committed, from the bounds and commits of partitions.

An *audit* reads the bounds and then the commits. A running node moves the commit past deleted records, so the
bounds are also compared with the commits that earlier audits saw. The last audit is not enough: if records were deleted
between its two readings, its commits may already lie past them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from quorate.cluster.values.log.records import PartitionId, Span

COMPARABLE_S = 300.0  # an earlier audit is used for this long, which is half the time that nodes keep finished records


class DeletedOffsets:
    """Remembers the commits of earlier audits. Each audit calls `follow`, `needing_commits` and `find`, in that order."""

    def __init__(self) -> None:
        self._identities: Mapping[str, object] = {}
        # The time of each audit, and each partition's committed offset then, or its first offset if it had no commit.
        self._audits: deque[tuple[float, dict[PartitionId, int]]] = deque(maxlen=2)

    def follow(self, identities: Mapping[str, object]) -> None:
        """Note the topics' identities, and forget the commits of each topic that may have been replaced."""
        changed = {topic for topic, old in self._identities.items() if identities.get(topic) != old}
        self._identities = identities
        for _, finished_below in self._audits:
            for one in [one for one in finished_below if one[0] in changed]:
                del finished_below[one]

    def needing_commits(self, bounds: Mapping[PartitionId, Span], now: float) -> list[PartitionId]:
        """Return the partitions that were not already committed up to their end. An idle cluster has none."""
        before = self._finished_before(now)
        return [one for one, span in bounds.items() if span.stop != before.get(one, 0)]

    def find(
        self, bounds: Mapping[PartitionId, Span], commits: Mapping[PartitionId, int], now: float
    ) -> dict[PartitionId, Span]:
        """Return the uncommitted offsets below `bounds`. `now` is the time at which the audit started."""
        before = self._finished_before(now)
        found, finished_below = {}, {one: span.stop for one, span in bounds.items()}
        for one in self.needing_commits(bounds, now):
            begin = bounds[one].first
            # Without a commit, which Kafka may have expired, only a change since earlier audits shows a deletion.
            committed = commits.get(one, before.get(one, begin))
            finished_below[one] = commits.get(one, begin)
            if (first := min(committed, before.get(one, committed))) < begin:
                found[one] = Span(first, begin)
        self._audits.append((now, finished_below))
        return found

    def _finished_before(self, now: float) -> Mapping[PartitionId, int]:
        """Return the lowest offset that the comparable audits recorded for each partition."""
        lowest: dict[PartitionId, int] = {}
        for audited_at, finished_below in self._audits:
            if now < audited_at + COMPARABLE_S:
                lowest |= {one: min(offset, lowest.get(one, offset)) for one, offset in finished_below.items()}
        return lowest
