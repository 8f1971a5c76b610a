"""Tells the owner of a partition about the records that this node writes to it.

If this node is the owner, a small write that all replicas have acknowledged goes straight to its index, and the scan
may pause. Any other write reaches the index only through the owner's scan, so it ends the pauses on all nodes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence

from quorate.cluster.kafka.consuming.fetch_pauses import HURRY_S, FetchPauses
from quorate.cluster.kafka.consuming.owned_logs import OwnedLogs
from quorate.cluster.kafka.writing.delivery_reports import Record, StoredRow
from quorate.cluster.values.log.log_events import LogInbox, Written

# For one write. A scan handles larger ones at less cost per record, and its memory is bounded.
RECORDS_MAX = 64
BYTES_MAX = 64 << 10


class OwnWrites:
    """The `WriteListener` of the task topic. Thread-safe. `tell_others` makes the other nodes hurry their scans."""

    def __init__(
        self, topic: str, owned: OwnedLogs, inbox: LogInbox, pauses: FetchPauses, tell_others: Callable[[], None]
    ) -> None:
        self.topic = topic
        self._owned = owned
        self._inbox = inbox
        self._pauses = pauses
        self._tell_others = tell_others
        self._tell_again_s = 0.0

    def wants_offsets(self, partitions: Collection[int], records: Sequence[Record]) -> bool:
        return (
            len(records) <= RECORDS_MAX
            and all((self.topic, number) in self._owned.logs for number in partitions)
            and sum(len(value) for _, value in records) <= BYTES_MAX
            and self._inbox.has_room()
        )

    def stored(self, rows: list[StoredRow]) -> None:
        self._pauses.allow()
        self._inbox.put(Written(sorted(rows)))

    def writing(self) -> None:
        self._pauses.hurry()
        if (now := time.monotonic()) >= self._tell_again_s:
            self._tell_again_s = now + HURRY_S / 3
            self._tell_others()
