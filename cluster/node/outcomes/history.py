"""Stores finished runs in the history topic once a second, and searches that topic.

The history is in Kafka, so any node can answer for the whole cluster. A call searches from the newest record backward
for a few seconds at most, and returns a cursor for the next call.

Each record is a *block* of runs. A cursor is "OFFSET:ROWS": the block at which to continue, and how many of its runs
are still to be searched. `RunNotes` buffers the runs, and leaves out some successful ones under load.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Sequence

from quorate.cluster.engine.outcomes.history_search import HistorySearch, parse_cursor, refuse_filter
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.writing.producer import Answer, TaskProducer
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.history_block import encode_blocks
from quorate.cluster.values.log.topics import history_topic
from quorate.cluster.values.views import HistoryPage, TaskFilter

PARTITION = 0
SCAN_S = 3.0  # the longest that one call scans
PAGE_RUNS_MAX = 500

_log = logging.getLogger(__name__)


class TaskHistory:
    """The run history, if `is_kept` enables it. Thread-safe. Call `store` once a second and after the last run."""

    def __init__(
        self,
        kafka: KafkaAccess | str,
        prefix: str,
        producer: TaskProducer,
        notes: RunNotes,
        *,
        node: str,
        is_kept: bool,
    ) -> None:
        self._kafka, self._topic, self._producer, self._notes = kafka, history_topic(prefix), producer, notes
        self._node, self._is_enabled = node, is_kept
        self._store_lock = threading.Lock()
        self.counters = {"history_runs": 0, "history_left_out": 0, "history_lost": 0}

    def store(self) -> None:
        """Send the runs that have ended since the last call to Kafka."""
        with self._store_lock:
            runs, left_out = self._notes.take()
            self.counters["history_runs"] += len(runs)
            self.counters["history_left_out"] += left_out
        for block in encode_blocks(self._node, runs, left_out):
            self._producer.send(self._topic, [(b"", block)], self._on_delivery, fixed_partition=PARTITION)

    def cancelled(self, keys: Sequence[int]) -> None:
        """Store these cancellations immediately: if the Raft state is lost, Kafka has no other trace of them."""
        self._notes.cancelled(keys)
        self.store()

    def page(self, run_filter: TaskFilter, *, cursor: str, limit: int, timeout_s: float) -> HistoryPage:
        """Return one page of matching runs, newest first. Raises `Refused`, `Unavailable`."""
        refuse_filter(run_filter)
        position = parse_cursor(cursor)
        if not self._is_enabled:
            return HistoryPage(runs=(), cursor="", looked=0, total=0, is_kept=False)
        until = time.monotonic() + min(SCAN_S, timeout_s / 2)
        search = HistorySearch(chosen=run_filter, limit=max(1, min(limit, PAGE_RUNS_MAX)))
        offset, rows = position or (None, 0)
        # Read the cursor's block again only if some of its runs are left.
        below = offset if offset is None or not rows else offset + 1
        with TopicSlice(self._kafka, self._topic, timeout_s=max(0.5, min(SCAN_S, timeout_s))) as topic:
            low, end = topic.ends.get(PARTITION, (0, 0))
            reached, has_more = end if below is None else min(below, end), False
            for record in topic.newest_first(PARTITION, below):
                search.scan(record, rows if record.offset == offset else None)
                reached = record.offset
                if search.is_over or search.is_full or time.monotonic() >= until:
                    # There is no next page if older blocks cannot match, or if the oldest block is finished.
                    has_more = not search.is_over and search.cursor != f"{low}:0"
                    break
        return HistoryPage(
            runs=tuple(sorted(search.found, key=lambda run: run.ended_ms, reverse=True)),
            cursor=search.cursor if has_more else "",
            looked=end - reached if has_more else end - low,
            total=end - low,
            back_to_ms=search.back_to_ms,
            left_out=search.left_out,
        )

    def _on_delivery(self, answers: Sequence[Answer]) -> None:
        """Count failed writes. They are not retried, because the history is only informational."""
        for _, reason in answers:
            if reason is not None:
                self.counters["history_lost"] += 1
                _log.debug("history_not_stored why=%s", reason)
