"""Lists delayed tasks by due time, reading the delay tiers on request (shell).

The shortest tiers are read first, so the earliest tasks are found even if there are too many records to read them all.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from quorate.cluster.engine.life.retry_record import last_error
from quorate.cluster.kafka.queries.open_records import OpenRecords, Record
from quorate.cluster.values.delayed_record import decode_delayed
from quorate.cluster.values.envelope import decode_envelope, decode_key
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.topics import delay_group, delay_topics
from quorate.cluster.values.views import DelayedPage, DelayedView
from quorate.consensus import KeyService

LOOK_S = 3.0
TASKS_MAX = 1000  # per response
RECORDS_MAX = 100_000  # a request must not delay the node's own work for long


class DelayedTasks:
    """Thread-safe, because no state is kept between requests."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str, keys: KeyService) -> None:
        self._kafka, self._keys = kafka, keys
        self._topics, self._group = list(delay_topics(prefix)), delay_group(prefix)

    def page(self, handler: str, limit: int, timeout_s: float) -> DelayedPage:
        """List the delayed tasks of `handler`, or of all handlers if it is empty. Raises `Unavailable`."""
        deadline = time.monotonic() + min(timeout_s, LOOK_S)
        found: dict[int, DelayedView] = {}
        looked = 0
        with OpenRecords(self._kafka, self._topics, group=self._group, timeout_s=timeout_s) as tiers:
            for records in tiers.read():
                looked += len(records)
                found |= {one.key: one for one in self._delayed(records, handler)}
                if time.monotonic() >= deadline or looked >= RECORDS_MAX:
                    break
            total = tiers.total
        soonest = sorted(found.values(), key=lambda one: one.due_ms)
        return DelayedPage(
            tasks=tuple(soonest[: min(limit, TASKS_MAX)]), count=len(soonest), looked=looked, total=total
        )

    def _delayed(self, records: Sequence[Record], handler: str) -> list[DelayedView]:
        now_ms, views = time.time() * 1000, list[DelayedView]()
        for key, value in records:
            try:
                delayed = decode_delayed(value)
                if delayed.due_ms <= now_ms:  # already due
                    continue
                envelope = decode_envelope(delayed.value)
                if handler in ("", envelope.handler):
                    views.append(
                        DelayedView(
                            key=decode_key(key),
                            handler=envelope.handler,
                            kind=envelope.kind,
                            submitted_ms=envelope.submitted_ms,
                            due_ms=delayed.due_ms,
                            after=envelope.after,
                            error=last_error(envelope),
                        )
                    )
            except RecordError:
                continue  # it goes to the dead-letter queue when it is due
        executed = self._keys.executed([one.key for one in views])
        return [one for one, is_executed in zip(views, executed, strict=True) if not is_executed]
