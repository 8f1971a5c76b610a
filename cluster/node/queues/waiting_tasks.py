"""Reads the records of waiting tasks from Kafka, at the offsets that the partition owners have reported.

Each `PartitionOffsets` has the reported offsets of one partition. Tasks that are running or finished are left out.
`KeyService` is this node's access to the ledger, the state that Raft replicates. It has the outcomes of tasks, and a
*claim* for each task that a node has taken to run.
"""

from __future__ import annotations

import time
from collections.abc import Container, Sequence
from contextlib import closing

from quorate.cluster.engine.outcomes.queue_messages import PartitionOffsets
from quorate.cluster.engine.outcomes.unfinished_pages import PAGE_BYTES_MAX, PartitionRows, Query, size_of
from quorate.cluster.kafka.queries.chosen_records import read_chosen
from quorate.cluster.node.queues.local_tasks import named_partition
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.views import UnfinishedView
from quorate.consensus import ClaimState, KeyService

READ_S = 3.0
READ_BYTES_MAX = 4 * PAGE_BYTES_MAX


class WaitingTasks:
    """Reads waiting tasks for listings. Thread-safe, because no state is kept between requests."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str, ledger: KeyService) -> None:
        self._kafka, self._prefix, self._ledger = kafka, prefix, ledger

    def read(
        self, query: Query, parts: Sequence[PartitionOffsets], running: Container[int], timeout_s: float
    ) -> dict[str, PartitionRows]:
        """Return the waiting tasks by partition name, as far as time and memory allow. Raises `Unavailable`."""
        by_partition = {named_partition(self._prefix, part.name): part for part in parts}
        found = {partition: PartitionRows(part.offsets[0]) for partition, part in by_partition.items()}
        deadline, free_bytes = time.monotonic() + min(READ_S, timeout_s / 2), READ_BYTES_MAX
        offsets = {partition: part.offsets for partition, part in by_partition.items()}
        with closing(read_chosen(self._kafka, offsets, timeout_s=timeout_s)) as records:
            for partition, offset, key, value in records:
                rows, part = found[partition], by_partition[partition]
                rows.stop, rows.has_more = offset + 1, part.has_more or offset < part.offsets[-1]
                if (view := self._view(query, partition[0], key, value, running)) is not None:
                    rows.rows.append((offset, view))
                    free_bytes -= size_of(view)
                if free_bytes < 0 or time.monotonic() >= deadline:
                    break
        return {part.name: found[partition] for partition, part in by_partition.items()}

    def _view(
        self, query: Query, topic: str, raw_key: bytes, record: bytes, running: Container[int]
    ) -> UnfinishedView | None:
        """Describe a record, or return None if it is not that of a waiting task."""
        try:
            key, (queue, value) = decode_key(raw_key), decode_logged(topic, record)
            envelope = decode_envelope(value)
        except RecordError:
            return None
        claim = self._ledger.claim_of(key)  # first, because a claim disappears when its key is executed
        if key in running or self._ledger.outcome(key) is not None:
            return None
        if claim is not None:
            # `after` is the last failed attempt. A record from before that failure has been replaced by a retry.
            last_failed = claim.attempt if claim.state is ClaimState.ENDED else claim.after
            if claim.state is ClaimState.IN_DOUBT or envelope.after < last_failed:
                return None
        return query.view(key, envelope, queue.priority)
