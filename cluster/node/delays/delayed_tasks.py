"""Lists delayed tasks by due time, reading the delay tiers on request.

The shortest tiers are read first, so the earliest tasks are found even if there are too many records to read them all.

A delay tier is a Kafka topic in which every record waits equally long. `KeyService` is this node's access to the
ledger, the state that Raft replicates. It shows which tasks are already executed, and which records an operator has
replaced in order to run them early.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from quorate.cluster.engine.life.retry_record import last_error
from quorate.cluster.engine.outcomes.unfinished_pages import FirstTasks, Query, state_until_due
from quorate.cluster.kafka.queries.open_records import OpenRecords, Record
from quorate.cluster.node.delays.delay_lookup import is_confirmed
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, decode_delayed, replacement_of
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, decode_key, tenant_of
from quorate.cluster.values.log.topics import delay_group, delay_topics
from quorate.cluster.values.views import DelayedPage, DelayedView, UnfinishedPage
from quorate.consensus import KeyService

SCAN_S = 3.0
TASKS_MAX = 1000  # per response
RECORDS_MAX = 100_000  # a request must not delay the node's own work for long


class _DelayedTask(NamedTuple):
    key: int
    record: Delayed
    envelope: Envelope


class _ScanResult(NamedTuple):
    scanned: int
    total: int
    is_complete: bool


class DelayedTasks:
    """Lists delayed tasks and pending retries. Thread-safe, because no state is kept between requests."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str, keys: KeyService) -> None:
        self._kafka, self._keys = kafka, keys
        self._topics, self._group = list(delay_topics(prefix)), delay_group(prefix)

    def page(self, handler: str, limit: int, timeout_s: float) -> DelayedPage:
        """List the delayed tasks of `handler`, or of all handlers if it is empty. Raises `Unavailable`."""
        found: dict[int, DelayedView] = {}

        def collect(tasks: Sequence[_DelayedTask]) -> None:
            found.update((one.key, _view(one)) for one in tasks if handler in ("", one.envelope.handler))

        scanned, total, _ = self._scan(collect, timeout_s)
        soonest = sorted(found.values(), key=lambda one: one.due_ms)
        return DelayedPage(
            tasks=tuple(soonest[: min(limit, TASKS_MAX)]), count=len(soonest), looked=scanned, total=total
        )

    def unfinished(self, query: Query, timeout_s: float) -> UnfinishedPage:
        """List one page of either the delayed tasks or the retries. Raises `Unavailable`."""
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

    def _scan(self, on_tasks: Callable[[Sequence[_DelayedTask]], None], timeout_s: float) -> _ScanResult:
        """Pass the tasks that are not due to `on_tasks` in batches, until all are read or a limit is reached."""
        deadline, scanned = time.monotonic() + min(timeout_s, SCAN_S), 0
        with OpenRecords(self._kafka, self._topics, group=self._group, timeout_s=timeout_s) as tiers:
            for records in tiers.read():
                scanned += len(records)
                on_tasks(self._not_due(records))
                if time.monotonic() >= deadline or scanned >= RECORDS_MAX:
                    return _ScanResult(scanned, tiers.total, scanned >= tiers.total)
            return _ScanResult(scanned, tiers.total, True)

    def _not_due(self, records: Sequence[Record]) -> list[_DelayedTask]:
        """Decode the records, without those that are due, replaced, executed or unreadable."""
        now_ms, found = time.time() * 1000, list[_DelayedTask]()
        for raw_key, value in records:
            try:
                key, record = decode_key(raw_key), decode_delayed(value)
                if record.due_ms > now_ms and not is_confirmed(self._keys, replacement_of(key, record)):
                    found.append(_DelayedTask(key, record, decode_envelope(record.value)))
            except RecordError:
                continue  # it goes to the dead-letter queue when it is due
        executed = self._keys.executed([one.key for one in found])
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
    )
