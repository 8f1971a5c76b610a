"""Reads waiting tasks from Kafka, for an operator's listing of them.

The node that serves a listing first asks every node for the offsets of the unfinished tasks in its partitions. This
module then reads the records at those offsets, and leaves out the tasks that are not actually waiting. To recognize
them, it consults the ledger. The ledger has the outcome of each finished task, and a claim for each task that a node
has reserved to run.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from quorate.cluster.kafka.queries.search import open_search, partition_of_message, search_deadline
from quorate.cluster.kafka.queries.search_cursor import Cursor, merge_nearby, side_by_side
from quorate.cluster.node.queues.queue_messages import PartitionOffsets
from quorate.cluster.node.queues.unfinished_pages import PAGE_BYTES_MAX, PartitionRows, Query, size_of
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.records import Span, StoredRecord
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.views import UnfinishedView
from quorate.consensus import ClaimState, KeyService

GAP_RECORDS_MAX = 5000  # reading through a smaller gap is faster than seeking past it
READ_BYTES_MAX = 4 * PAGE_BYTES_MAX


class WaitingTasks:
    """Reads waiting tasks for listings. Thread-safe, because no state is kept between requests."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str, ledger: KeyService) -> None:
        self._kafka = kafka
        self._topic = tasks_topic(prefix)
        self._ledger = ledger

    def read(
        self, query: Query, parts: Sequence[PartitionOffsets], running: Container[int], timeout_s: float
    ) -> dict[str, PartitionRows]:
        """Return the waiting tasks by partition name. Raises `Unavailable`.

        `parts` has the offsets to read in each partition, and `running` the IDs of the tasks that are running. Reading
        ends early at a time or size limit, so each partition's result says in `stop` where the next page continues.
        """
        # A node of 0.7 may also name partitions of legacy topics.
        requests = {(self._topic, int(request.name)): request for request in parts if request.name.isdecimal()}
        if not requests:
            return {}
        deadline, free_bytes = search_deadline(timeout_s / 2), READ_BYTES_MAX
        results = {partition: PartitionRows(stop=request.offsets[-1] + 1) for partition, request in requests.items()}
        wanted = {partition: set(request.offsets) for partition, request in requests.items()}
        cursor = Cursor(*side_by_side({partition: _spans(request) for partition, request in requests.items()}))
        with open_search(self._kafka, [self._topic], timeout_s) as search:
            for record in search.records(
                cursor, deadline, where=lambda message: message.offset() in wanted[partition_of_message(message)]
            ):
                if (view := self._view(query, record, running)) is not None:
                    results[record.topic, record.partition].rows.append((record.offset, view))
                    free_bytes -= size_of(view)
                if free_bytes < 0:
                    break
        for partition, result in results.items():
            if (next_offset := cursor.next_offset(partition)) is None:
                result.has_more = requests[partition].has_more
            else:
                result.stop = next_offset
        return {request.name: results[partition] for partition, request in requests.items()}

    def _view(self, query: Query, record: StoredRecord, running: Container[int]) -> UnfinishedView | None:
        """Describe the task in a record. Return None if the record is invalid or the task is not waiting."""
        try:
            key = decode_key(record.key)  # the task's ID
            queue, value = decode_logged(record.value)
            envelope = decode_envelope(value)
        except RecordError:
            return None
        if not query.matches(queue.handler, queue.tenant):  # an index does not know the tenant of every task
            return None
        # Read the claim before the outcome. Otherwise a task that finishes in between would seem to have neither.
        claim = self._ledger.claim_of(key)
        if key in running or self._ledger.outcome(key) is not None:
            return None
        if claim is not None:
            # Each retry is a new record. In both a record and a claim, `after` is the failed attempt that it follows.
            last_failed = claim.attempt if claim.state is ClaimState.ENDED else claim.after
            needs_operator = claim.state is ClaimState.IN_DOUBT
            is_replaced_by_retry = envelope.after < last_failed
            if needs_operator or is_replaced_by_retry:
                return None
        return query.view(key, envelope, queue.priority)


def _spans(request: PartitionOffsets) -> list[Span]:
    return merge_nearby((Span(offset, offset + 1) for offset in request.offsets), GAP_RECORDS_MAX)
