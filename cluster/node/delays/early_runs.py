"""Runs delayed tasks and retries before their due time.

A delayed task waits as a record in a Kafka topic, where it cannot be changed or removed. So the record is replaced:

1. An idempotency key that names the old record is entered in the ledger.
2. A copy of the record, due now, is written to Kafka.
3. Once all in-sync Kafka replicas have the copy, the idempotency key is confirmed in the ledger. From then on, every
   node ignores the old record.

A crash before step 3 can leave both records valid. That is safe, because they have the same task ID (`key`), and so
count as one task.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.queues.unfinished_pages import NOT_DELAYED
from quorate.cluster.node.retries.retry_record import with_claim_required
from quorate.cluster.node.submitting.confirmed_store import ToStore, bind_and_store
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed, replacement_of
from quorate.cluster.values.log.topics import delay_topic
from quorate.cluster.values.views import RunNowView
from quorate.consensus import KeyService

SOON_MS = 1000  # a task that is due this soon is left alone, because its record could fire before it is replaced
NOT_SEARCHED = "the search of the delayed tasks did not finish in time: try again"
OUTCOME_UNKNOWN = "Kafka or a quorum did not answer in time, so the task may or may not be due now: repeat this request"

_log = logging.getLogger(__name__)


class EarlyRuns:
    """Implements `run_now`. Thread-safe. `producer` must use `acks=all`."""

    def __init__(self, prefix: str, ledger: KeyService, delays: DelayLookup, producer: TaskProducer) -> None:
        self._topic = delay_topic(prefix, wait_s=None)  # the topic for tasks that are almost due
        self._ledger = ledger
        self._delays = delays
        self._producer = producer

    def run_now(self, keys: Sequence[int], *, who: str, timeout_s: float) -> list[RunNowView]:
        """Make the tasks due now, and return a result for each key. An empty error means success."""
        deadline = time.monotonic() + timeout_s
        unfinished = {key for key in keys if 0 < key < 2**63 and self._ledger.outcome(key) is None}
        records, is_search_complete = self._delays.records(unfinished, timeout_s / 2)
        now_ms = wall_clock_ms()
        errors: dict[int, str] = {}
        copies: list[ToStore] = []
        for key in keys:
            record = records.pop(key, None)
            if record is None or record.due_ms <= now_ms:
                is_certain = is_search_complete or key not in unfinished
                # A key that is listed twice keeps its first result.
                errors.setdefault(key, NOT_DELAYED if is_certain else NOT_SEARCHED)
                continue
            errors[key] = ""
            if record.due_ms > now_ms + SOON_MS:
                try:
                    # The old record may run too, so a node must get the exclusive right to run the copy (a claim).
                    envelope = with_claim_required(record.value)
                    copy = encode_delayed(Delayed(now_ms, record.queue, envelope))
                    idempotency_key = replacement_of(key, record)
                    copies.append(ToStore(idempotency_key, key, until_ms=now_ms, topic=self._topic, record=copy))
                except RecordError as error:
                    errors[key] = str(error)
        if copies:
            _log.info("run_now who=%s tasks=%d first=%d", who or "unknown", len(copies), copies[0].key)
            remaining_s = max(0.1, deadline - time.monotonic())
            for stored in bind_and_store(self._ledger, self._producer, copies, timeout_s=remaining_s):
                errors[stored.key] = "" if stored.error is None else OUTCOME_UNKNOWN
        return [RunNowView(key=key, error=errors[key]) for key in keys]
