"""What was completed of the partitions that a consumer has now, and how it is committed (shell).

Completed offsets come through a queue, from any thread, and count only for the assignment that delivered them. Each partition is
committed up to its low watermark, once the marks below it are on the disks.
"""

from __future__ import annotations

import logging
import queue
import time
from collections.abc import Mapping, Sequence

from confluent_kafka import Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.assignment import Assignment
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.values.records import RecordPlace

EVERY_S = 0.2
FLUSH_S = 2.0  # what a last commit waits for the ledger's disks; without it the next owner reads some records again

_log = logging.getLogger(__name__)


class Commits:
    """For the thread of `consumer`, unless said otherwise. `assignments`: by partition, as that thread keeps them."""

    def __init__(
        self, topic: str, consumer: Consumer, assignments: Mapping[int, Assignment], flushes: FlushBarrier
    ) -> None:
        self.topic, self._consumer, self._assignments, self._flushes = topic, consumer, assignments, flushes
        self._completed: queue.SimpleQueue[tuple[RecordPlace, Sequence[int]]] = queue.SimpleQueue()
        self._confirmed: Mapping[int, int] | None = None
        self._next_s = 0.0

    def complete(self, place: RecordPlace, offsets: Sequence[int]) -> None:
        """Any thread. Takes effect only while the assignment that delivered the records still stands."""
        self._completed.put((place, offsets))

    def confirm(self, committed: Mapping[int, int]) -> None:
        """Any thread: what Kafka shows as committed, by partition."""
        self._confirmed = committed

    def turn(self) -> None:
        """To be called often."""
        self.take()
        self._repeat_lost()
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + EVERY_S
            self.commit(list(self._assignments), wait=False)

    def take(self) -> None:
        while True:
            try:
                place, offsets = self._completed.get_nowait()
            except queue.Empty:
                return
            assignment = self._assignments.get(place.partition)
            if assignment is not None and assignment.place.assignment == place.assignment:
                assignment.window.complete(offsets)

    def _repeat_lost(self) -> None:
        """The library does not repeat a commit that failed later, and does not say so."""
        confirmed, self._confirmed = self._confirmed, None
        if confirmed is None:
            return
        lost = [number for number, each in self._assignments.items() if not each.confirm(confirmed.get(number))]
        if lost:
            _log.warning("commit_repeated topic=%s partitions=%s", self.topic, lost)

    def conclude(self) -> None:
        """The last one: waits for the broker's answer."""
        self.take()
        self.commit(list(self._assignments), wait=True)

    def commit(self, partitions: Sequence[int], *, wait: bool) -> None:
        """`wait`: these are the last of these assignments."""
        offsets = []
        wait_until = time.monotonic() + (FLUSH_S if wait else 0.0)
        for partition in partitions:
            assignment = self._assignments[partition]
            window, flushes = assignment.window, self._flushes
            if wait:
                window.committed = None  # those before may have got lost
            if (assignment.flushing is None or wait) and (offset := window.to_commit()) is not None:
                assignment.flushing = offset, flushes.ticket()
            if assignment.flushing is not None:
                offset, ticket = assignment.flushing
                if flushes.wait(ticket, wait_until - time.monotonic()):
                    epoch = assignment.epochs.before(offset)
                    offsets.append(TopicPartition(self.topic, partition, offset, leader_epoch=epoch))
                    window.mark_committed(offset)
                    assignment.flushing = None
        if not offsets:
            return
        try:
            if wait:
                self._consumer.commit(offsets=offsets, asynchronous=False)
            else:
                self._consumer.commit(offsets=offsets, asynchronous=True)
        except KafkaException:
            # not committed: sent again next time; should we die first, the executed set absorbs the re-delivery
            for partition in partitions:
                self._assignments[partition].window.committed = None
