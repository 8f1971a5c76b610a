"""Counts the delayed tasks from the lag of the delay tiers.

A record stays in its tier until its wait is over, even if its task was cancelled or run early. The lag therefore
includes *obsolete* records. The leader finds them with an occasional scan, and subtracts those that are still in the lag.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from pyroaring import BitMap64

from quorate.cluster.values.log.records import PartitionId

SCAN_PAUSE_S = 5.0  # the least time between two scans
CPU_SHARE = 0.02  # the share of a core that the scans may use


class DelayCount:
    """The obsolete records of the last scan, and when to scan again. Not thread-safe."""

    def __init__(self) -> None:
        self._obsolete: Mapping[PartitionId, BitMap64] = {}
        self._next_scan_at = -math.inf
        self._scanned_version: object = None
        self._is_confirmed = False

    def needs_scan(self, version: object, now: float) -> bool:
        """Return whether to scan now. `version` changes whenever a record is written or a task finishes.

        Each version is scanned twice, because a record is replaced shortly after its copy was written.
        """
        return now >= self._next_scan_at and (version != self._scanned_version or not self._is_confirmed)

    def scanned(self, obsolete: Mapping[PartitionId, BitMap64], version: object, now: float, cpu_s: float) -> None:
        """Store the offsets that a scan has found. `version` is from before the scan, and `cpu_s` is its cost."""
        self._obsolete = obsolete
        self._is_confirmed = version == self._scanned_version
        self._scanned_version = version
        self._next_scan_at = now + max(SCAN_PAUSE_S, cpu_s / CPU_SHARE)

    def tasks(self, lags: Mapping[PartitionId, int], ends: Mapping[PartitionId, int]) -> int:
        """Return the number of delayed tasks, given the lag and the end offset of each partition."""
        return sum(lags.values()) - sum(
            offsets.range_cardinality(ends[partition] - lags[partition], ends[partition])
            for partition, offsets in self._obsolete.items()
            if lags.get(partition)
        )
