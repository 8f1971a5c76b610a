"""The partitions that this node currently reads, shared by the threads of the log scanner (`log_scanner.py`).

Nodes own partition *numbers*: the owner of number 3 reads partition 3 of several topics. A `Grant` is this node's
ownership of one number. Its `epoch` increases with each new owner, and it is *leaving* during a handover to another
node.

The scanner passes the current grants to `OwnedLogs.assign`, and opens their partitions with `OwnedLogs.open`. Each
open partition is represented by an `OwnedLog`, called `log` below.

Changes are reported as events to the `inbox` of the thread that dispatches tasks. One lock keeps each partition's
events in order: `Opened`, any number of `Scanned` with at most one `Leaving` among them, and finally `Closed`.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Mapping

from quorate.cluster.kafka.consuming.opening import Opening
from quorate.cluster.kafka.consuming.saving import SavedProgress
from quorate.cluster.values.log.log_events import Closed, Leaving, LogInbox, LogPartition, Opened, Scanned
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.records import PartitionId

_assignments = itertools.count(1)


class OwnedLog:
    """The reading state of one partition, from when it is opened until it is closed.

    `opening` says where to start reading, according to the progress that was last saved in Kafka.

    Attributes:
        id: The pair (topic, partition number).
        partition: The same pair plus a serial number, which is new each time the partition is opened. Events carry
            this value, so that an event from before a reopening can be recognized as outdated.
        position: The next offset to scan.
        unverified_offset: The offset at which the first fetch starts. This is normally `position - 1`: the scanner
            reads that record again to verify that Kafka has not truncated the partition, and then sets this to None.
            The record also gives the Kafka client the leader epoch that it needs to detect later truncations.
        saved: Tracks the committed offset and the commits that are still pending.
    """

    def __init__(self, partition: PartitionId, grant: Grant, opening: Opening) -> None:
        self.id = partition
        self.grant_epoch = grant.epoch
        self.partition = LogPartition(*partition, next(_assignments))
        self.position = opening.position
        self.unverified_offset: int | None = max(opening.low, opening.position - 1)
        self.is_leaving = False
        self.saved = SavedProgress(partition, opening)


class OwnedLogs:
    """The open partitions, and the grants by partition number.

    Any thread may call these methods. `grants` and `logs` are copied on write, so reading them needs no lock.

    Attributes:
        truncated: Partitions that were closed because their log may have been truncated, and are not open again yet.
    """

    def __init__(self, inbox: LogInbox) -> None:
        self._inbox = inbox
        self._lock = threading.RLock()
        self.grants: Mapping[int, Grant] = {}
        self.logs: Mapping[PartitionId, OwnedLog] = {}
        self.truncated: frozenset[PartitionId] = frozenset()

    def assign(self, grants: Mapping[int, Grant]) -> None:
        """Replace the grants. Close the partitions whose grant has ended, and announce those that are now leaving."""
        with self._lock:
            self.grants = dict(grants)
            for log in self.logs.values():
                grant = grants.get(log.partition.number)
                # Close the log if this node lost the grant, if the grant had another owner in between, or if its
                # handover was called off.
                if grant is None or grant.epoch != log.grant_epoch or (log.is_leaving and not grant.is_leaving):
                    self.close(log)
                elif grant.is_leaving and not log.is_leaving:
                    log.is_leaving = True
                    self._inbox.put(Leaving(log.partition))

    def open(self, partition: PartitionId, grant: Grant, opening: Opening) -> None:
        """Add a partition, unless its grant changed while the caller was reading `opening` from Kafka."""
        with self._lock:
            _, number = partition
            if self.grants.get(number) == grant:
                log = OwnedLog(partition, grant, opening)
                # Clean means that the previous owner handed over gracefully, and that no truncation is suspected.
                is_clean = grant.is_clean and partition not in self.truncated
                self.logs = {**self.logs, partition: log}
                self.truncated -= {partition}
                self._inbox.put(Opened(log.partition, opening.start, opening.end, opening.checkpoint, is_clean))

    def deliver(self, log: OwnedLog, scanned: Scanned) -> None:
        """Pass scanned records on, unless their partition has been closed."""
        with self._lock:
            if self.logs.get(log.id) is log:
                self._inbox.put(scanned)

    def close(self, log: OwnedLog, *, is_truncated: bool = False) -> None:
        with self._lock:
            if self.logs.get(log.id) is log:
                if is_truncated:
                    self.truncated |= {log.id}
                self.logs = {partition: other for partition, other in self.logs.items() if other is not log}
                self._inbox.put(Closed(log.partition))

    def has_released(self, number: int, epoch: int) -> bool:
        """Return whether a leaving grant is handed over: each partition has made its last commit or timed out."""
        with self._lock:
            grant, now = self.grants.get(number), time.monotonic()
            logs = [log for log in self.logs.values() if log.partition.number == number]
        if grant is None or grant.epoch != epoch or not grant.is_leaving:
            return False
        return all(log.saved.is_released(now) for log in logs)
