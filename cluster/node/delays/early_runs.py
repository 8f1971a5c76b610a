"""Runs delayed tasks and retries before their due time.

A record cannot be removed from a delay tier, so it is *replaced*: a copy that is due now is stored, under a binding in
the ledger that names the old record. The binding is confirmed once all replicas have the copy. From then on, every node
ignores the old record, and its tier drops it. If a crash leaves the binding unconfirmed, both records stay valid, and
two records with one key are one task.

A delay tier is a Kafka topic in which every record waits equally long. `KeyService` is this node's access to the
ledger, the state that Raft replicates. A *binding* there ties a string to a task's key, which is its integer ID.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence

from quorate.cluster.engine.life.retry_record import with_claim_required
from quorate.cluster.engine.outcomes.unfinished_pages import NOT_DELAYED
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.delays.delay_lookup import DelayLookup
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
        self._topic, self._ledger, self._delays, self._producer = delay_topic(prefix, None), ledger, delays, producer

    def run_now(self, keys: Sequence[int], *, who: str, timeout_s: float) -> list[RunNowView]:
        """Make the tasks due now, and return a result for each key. An empty error means success."""
        deadline = time.monotonic() + timeout_s
        unfinished = {key for key in keys if 0 < key < 2**63 and self._ledger.outcome(key) is None}
        records, is_complete = self._delays.records(unfinished, timeout_s / 2)
        now_ms, errors, copies = time.time_ns() // 1_000_000, dict[int, str](), list[ToStore]()
        for key in keys:
            record = records.pop(key, None)
            if record is None or record.due_ms <= now_ms:
                errors.setdefault(key, NOT_DELAYED if is_complete or key not in unfinished else NOT_SEARCHED)
                continue
            errors[key] = ""
            if record.due_ms > now_ms + SOON_MS:
                try:
                    copy = encode_delayed(Delayed(now_ms, record.queue, with_claim_required(record.value)))
                    copies.append(ToStore(replacement_of(key, record), key, now_ms, self._topic, copy))
                except RecordError as error:
                    errors[key] = str(error)
        if copies:
            _log.info("run_now who=%s tasks=%d first=%d", who or "unknown", len(copies), copies[0].key)
            for one in bind_and_store(
                self._ledger, self._producer, copies, timeout_s=max(0.1, deadline - time.monotonic())
            ):
                errors[one.key] = "" if one.error is None else OUTCOME_UNKNOWN
        return [RunNowView(key=key, error=errors[key]) for key in keys]
