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
from collections.abc import Callable, Generator, Sequence
from typing import NamedTuple

from quorate.cluster.kafka.queries.open_records import OpenRecords, Record
from quorate.cluster.node.dependencies.job_graph import packed_dependencies
from quorate.cluster.node.queues.unfinished_pages import FirstTasks, Query, state_until_due
from quorate.cluster.node.retries.retry_record import last_error
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, RecordId, decode_delayed, record_id
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, decode_key, tenant_of
from quorate.cluster.values.log.topics import delay_group, delay_topics
from quorate.cluster.values.views import DelayedPage, DelayedView, UnfinishedPage
from quorate.consensus import KeyService

SCAN_S = 3.0  # a scan stops after this time
TASKS_MAX = 1000  # per response
RECORDS_MAX = 100_000  # a scan also stops after this many records, so that it does not delay the node's own work


class _DelayedTask(NamedTuple):
    key: int  # the task's ID
    record: Delayed
    envelope: Envelope


class _ScanResult(NamedTuple):
    scanned: int  # the number of records that were read
    total: int  # an upper bound for the number of waiting records in all tiers
    is_complete: bool


class DelayedTasks:
    """Lists delayed tasks and pending retries. Thread-safe, because no state is kept between requests."""

    def __init__(
        self, kafka: KafkaAccess | str, prefix: str, ledger: KeyService, is_replaced: Callable[[RecordId], bool]
    ) -> None:
        self._kafka, self._ledger, self._is_replaced = kafka, ledger, is_replaced
        self._topics, self._group = list(delay_topics(prefix)), delay_group(prefix)

    def page(self, handler: str, limit: int, timeout_s: float) -> DelayedPage:
        """Return the `limit` tasks that are due soonest, including retries, and the number that were found.

        An empty `handler` matches all handlers. Raises `Unavailable`.
        """
        found: dict[int, DelayedView] = {}

        def collect(tasks: Sequence[_DelayedTask]) -> None:
            found.update((one.key, _view(one)) for one in tasks if handler in ("", one.envelope.handler))

        scanned, total, _ = self._scan(collect, timeout_s)
        soonest = sorted(found.values(), key=lambda one: one.due_ms)
        return DelayedPage(
            tasks=tuple(soonest[: min(limit, TASKS_MAX)]), count=len(soonest), looked=scanned, total=total
        )

    def unfinished(self, query: Query, timeout_s: float) -> UnfinishedPage:
        """Return the page after `query.cursor`, for the listing of unfinished tasks by state.

        Unlike `page`, this returns either delayed tasks or retries, as `query.state` selects. Raises `Unavailable`.
        """
        collector = FirstTasks(query)

        def collect(tasks: Sequence[_DelayedTask]) -> None:
            collector.add(
                query.view(key, envelope, record.queue, record.due_ms)
                for key, record, envelope in tasks
                if state_until_due(envelope) == query.state
                and query.matches(envelope.handler, tenant_of(envelope.options))
            )

        scan = self._scan(collect, timeout_s)
        return collector.page(is_complete=scan.is_complete)

    def batches(self) -> Generator[dict[int, Envelope]]:
        """Yield all tasks that are not due, by key. Raises `Unavailable`."""
        with OpenRecords(self._kafka, self._topics, group=self._group, timeout_s=SCAN_S) as tiers:
            for records in tiers.read():
                yield {one.key: one.envelope for one in self._waiting_tasks(records)}

    def _scan(self, on_tasks: Callable[[Sequence[_DelayedTask]], None], timeout_s: float) -> _ScanResult:
        """Pass the tasks that are not due to `on_tasks` in batches, until all are read or a limit is reached."""
        deadline, scanned = time.monotonic() + min(timeout_s, SCAN_S), 0
        with OpenRecords(self._kafka, self._topics, group=self._group, timeout_s=timeout_s) as tiers:
            for records in tiers.read():
                scanned += len(records)
                on_tasks(self._waiting_tasks(records))
                if time.monotonic() >= deadline or scanned >= RECORDS_MAX:
                    return _ScanResult(scanned, tiers.total, scanned >= tiers.total)
            return _ScanResult(scanned, tiers.total, True)

    def _waiting_tasks(self, records: Sequence[Record]) -> list[_DelayedTask]:
        """Decode the records, without those that are due, replaced, executed or unreadable."""
        now_ms, found = time.time() * 1000, list[_DelayedTask]()
        for raw_key, value in records:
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
    )
