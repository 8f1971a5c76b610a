"""Lists delayed tasks and pending retries, by reading them from Kafka on each request.

The delay tiers with the shortest delays are read first, so the earliest tasks are found even if there are too many
records to read them all.

A record stays in its tier even when it is obsolete, so two types of record are left out:

- Records of tasks that are already executed.
- Records that have been replaced, because an operator ran the task early or a debounced task was submitted again.

Both facts are looked up in the ledger through this node's `KeyService`.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from pyroaring import BitMap64

from quorate.cluster.kafka.consuming.consumers import record_position
from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.kafka.queries.search import SEARCH_MAX_S, Row, row_of, search_deadline
from quorate.cluster.node.dependencies.job_graph import packed_dependencies
from quorate.cluster.node.descriptions import describe
from quorate.cluster.node.queues.unfinished_pages import FirstTasks, Query, state_until_due
from quorate.cluster.node.retries.retry_record import last_error, last_traceback
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, RecordId, decode_delayed, record_id
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, decode_key, tenant_of
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.views import DelayedPage, DelayedView, UnfinishedPage
from quorate.consensus import KeyService

TASKS_MAX = 1000  # per response
RECORDS_MAX = 100_000  # a scan stops after this many records, so that it does not delay the node's own work


class _DelayedTask(NamedTuple):
    key: int  # the task's ID
    record: Delayed
    envelope: Envelope


class DelayedTasks:
    """Lists delayed tasks and pending retries. Thread-safe, because no state is kept between requests."""

    def __init__(
        self, kafka: KafkaAccess | str, prefix: str, ledger: KeyService, is_replaced: Callable[[RecordId], bool]
    ) -> None:
        self._kafka = kafka
        self._ledger = ledger
        self._is_replaced = is_replaced
        self._prefix = prefix

    def page(self, handler: str, limit: int, timeout_s: float) -> DelayedPage:
        """Return the result of `search` for one response of the API."""
        return self.search(handler, "", min(limit, TASKS_MAX), timeout_s)

    def search(self, handler: str, error: str, limit: int, timeout_s: float) -> DelayedPage:
        """Return the `limit` tasks that are due soonest, including retries, and the number that were found.

        `error` is a case-insensitive substring of the last error or its traceback. An empty `handler` or `error` matches
        all tasks. Raises `Unavailable`.
        """
        deadline, found = search_deadline(timeout_s), dict[int, DelayedView]()
        with OpenRecords.of_tiers(self._kafka, self._prefix, timeout_s) as tiers:
            for tasks in self._scan(tiers, deadline):
                found.update((one.key, _view(one)) for one in tasks if _matches(one.envelope, handler, error))
        soonest = sorted(found.values(), key=lambda one: one.due_ms)
        return DelayedPage(
            tasks=tuple(soonest[:limit]), count=len(soonest), looked=tiers.records_read, total=tiers.total
        )

    def unfinished(self, query: Query, timeout_s: float) -> UnfinishedPage:
        """Return the page after `query.cursor`, for the listing of unfinished tasks by state.

        Unlike `page`, this returns either delayed tasks or retries, as `query.state` selects. Raises `Unavailable`.
        """
        deadline, collector = search_deadline(timeout_s), FirstTasks(query)
        with OpenRecords.of_tiers(self._kafka, self._prefix, timeout_s) as tiers:
            for tasks in self._scan(tiers, deadline):
                collector.add(
                    query.view(key, envelope, record.queue, record.due_ms)
                    for key, record, envelope in tasks
                    if state_until_due(envelope) == query.state
                    and query.matches(envelope.handler, tenant_of(envelope.options))
                )
        return collector.page(is_complete=tiers.cursor.is_finished)

    def batches(self) -> Generator[dict[int, Envelope]]:
        """Yield all tasks that are not due, by key. Raises `Unavailable`."""
        with OpenRecords.of_tiers(self._kafka, self._prefix, SEARCH_MAX_S) as tiers:
            for _, records in tiers.batches():
                yield {one.key: one.envelope for one in self._waiting_tasks(map(row_of, records))}

    def obsolete_offsets(self) -> dict[PartitionId, BitMap64]:
        """Return the offsets of the obsolete records among the first `RECORDS_MAX`. Raises `Unavailable`."""
        found = defaultdict[PartitionId, BitMap64](BitMap64)
        with OpenRecords.of_tiers(self._kafka, self._prefix, SEARCH_MAX_S) as tiers:
            for _, messages in tiers.batches(search_deadline(SEARCH_MAX_S)):
                for message in messages:
                    if self._is_obsolete(row_of(message)):
                        topic, number, offset = record_position(message)
                        found[topic, number].add(offset)
                if tiers.records_read >= RECORDS_MAX:
                    break
        return dict(found)

    def _is_obsolete(self, record: Row) -> bool:
        _, _, raw_key, value = record
        with suppress(RecordError):
            key = decode_key(raw_key)
            return self._ledger.outcome(key) is not None or self._is_replaced(record_id(key, decode_delayed(value)))
        return False

    def _scan(self, tiers: OpenRecords, deadline: float) -> Iterator[list[_DelayedTask]]:
        """Yield the tasks that are not due in batches, until all are read or a limit is reached."""
        for _, records in tiers.batches(deadline):
            yield self._waiting_tasks(map(row_of, records))
            if tiers.records_read >= RECORDS_MAX:
                return

    def _waiting_tasks(self, records: Iterable[Row]) -> list[_DelayedTask]:
        """Decode the records, without those that are due, replaced, executed or unreadable."""
        now_ms, found = time.time() * 1000, list[_DelayedTask]()
        for _, _, raw_key, value in records:
            try:
                key, record = decode_key(raw_key), decode_delayed(value)
                if record.due_ms <= now_ms:
                    continue
                if not self._is_replaced(record_id(key, record)):
                    found.append(_DelayedTask(key, record, decode_envelope(record.value)))
            except RecordError:
                continue  # it goes to the dead-letter queue when it is due
        executed = self._ledger.executed([one.key for one in found])
        return [one for one, is_executed in zip(found, executed, strict=True) if not is_executed]


def _matches(envelope: Envelope, handler: str, error: str) -> bool:
    return handler in ("", envelope.handler) and (
        not error or error.casefold() in f"{last_error(envelope)}\n{last_traceback(envelope)}".casefold()
    )


def _view(task: _DelayedTask) -> DelayedView:
    key, record, envelope = task
    return DelayedView(
        key=key,
        handler=envelope.handler,
        kind=envelope.kind,
        submitted_ms=envelope.submitted_ms,
        due_ms=record.due_ms,
        after=envelope.after,
        error=last_error(envelope),
        has_dependencies=bool(packed_dependencies(envelope)),
        description=describe(envelope, record.queue),
    )
