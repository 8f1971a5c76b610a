"""Stores finished runs in the history topic once a second, and searches that topic.

The history is in Kafka, so any node can answer for the whole cluster. `HistoryBuffer` buffers the finished runs.
They are written in *blocks*, one Kafka record each, to a single partition.

A search goes backward from the newest block. It stops when the page is full, or after a few seconds, and returns a
cursor for the next page. A cursor is "OFFSET:ROWS": the block at which to continue, and how many of its runs are still
to be searched.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import chain, starmap

from quorate.cluster.clocks import seconds_left, wall_clock_ms
from quorate.cluster.kafka.queries.search import open_search, page_timeout_s, search_deadline
from quorate.cluster.kafka.queries.search_cursor import Cursor, parse_cursor
from quorate.cluster.kafka.writing.delivery_reports import Answer
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.descriptions import ended_run
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.history.history_search import LATE_MS, HistorySearch, validate_filter
from quorate.cluster.node.history.last_run import find_last_run
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.formats.history_block import EndedRun, RunState, encode_blocks
from quorate.cluster.values.log.records import Span
from quorate.cluster.values.log.topics import history_topic
from quorate.cluster.values.views import HistoryPage, RunView, TaskFilter

PARTITION = 0
PAGE_RUNS_MAX = 500
FLUSH_S = 0.4
RUNS_MAX = 50  # per task, because a task may be retried for months
CLOCK_SKEW_MS = 60_000  # tolerated between nodes
DUPLICATE_MS = 3_600_000

_log = logging.getLogger(__name__)


class TaskHistory:
    """The run history, if `is_kept` enables it. Thread-safe. Call `store` once a second and after the last run."""

    def __init__(
        self,
        kafka: KafkaAccess | str,
        prefix: str,
        producer: TaskProducer,
        history_buffer: HistoryBuffer,
        node: str,
        is_kept: bool,
        of_workers: Callable[[], Iterable[tuple[str, HistoryBuffer]]] = tuple,
    ) -> None:
        """`of_workers` returns the name and the buffer of each worker of this node."""
        self._of_workers = of_workers
        self._kafka = kafka
        self._topic = history_topic(prefix)
        self._producer = producer
        self._history_buffer = history_buffer
        self._node = node
        self.is_kept = is_kept
        self._store_lock = threading.Lock()
        self._answered = threading.Condition()
        self._unanswered = 0  # blocks
        self.counters = {"history_runs": 0, "history_left_out": 0, "history_lost": 0}

    def store(self) -> None:
        """Write to Kafka the runs that have ended since the last call."""
        with self._store_lock:
            buffers = (self._node, self._history_buffer), *self._of_workers()
            taken = [(name, *buffer.take()) for name, buffer in buffers]
            self.counters["history_runs"] += sum(len(runs) for _, runs, _ in taken)
            self.counters["history_left_out"] += sum(left_out for _, _, left_out in taken)
            for block in chain.from_iterable(starmap(encode_blocks, taken)):
                with self._answered:
                    self._unanswered += 1
                self._producer.send(self._topic, [(b"", block)], self._on_delivery, fixed_partition=PARTITION)

    def flush(self) -> None:
        """Like `store`, but wait up to `FLUSH_S` until Kafka has the runs."""
        self.store()
        with self._answered:
            self._answered.wait_for(lambda: not self._unanswered, FLUSH_S)

    def cancelled(self, keys: Sequence[int]) -> None:
        """Record that the tasks with these keys were cancelled, without waiting for the next periodic `store`.

        If the Raft state is lost, it is rebuilt from Kafka, where the history is the only trace of a cancellation.
        """
        now_ms = wall_clock_ms()
        self._history_buffer.add([EndedRun(key, "", "", RunState.CANCELLED, 0, now_ms, now_ms) for key in keys])
        self.store()

    def describe_cancelled(self, tasks: Iterable[tuple[int, Envelope, Collection[str]]]) -> None:
        """Record cancellations again, each with the task's envelope and hidden arguments. Readers show only these."""
        now_ms = wall_clock_ms()
        self._history_buffer.add([ended_run(*task, RunState.CANCELLED, 0, now_ms) for task in tasks])
        self.store()

    def page(self, run_filter: TaskFilter, *, cursor: str, limit: int, timeout_s: float) -> HistoryPage:
        """Return one page of matching runs, newest first. Raises `Refused`, `Unavailable`."""
        validate_filter(run_filter)
        position = parse_cursor(cursor)
        if not self.is_kept:
            return HistoryPage(runs=(), cursor="", looked=0, total=0, is_kept=False)
        deadline = search_deadline(timeout_s / 2)
        search = HistorySearch(chosen=run_filter, limit=max(1, min(limit, PAGE_RUNS_MAX)))
        cursor_offset, rows_left = position or (None, 0)
        partition = self._topic, PARTITION
        with open_search(self._kafka, [self._topic], page_timeout_s(timeout_s)) as topic:
            log_start, log_end = topic.bounds().get(partition, (0, 0))
            # Include the cursor's block if it has runs left.
            stop = log_end if cursor_offset is None else min(cursor_offset + bool(rows_left), log_end)
            unread = Cursor({partition: Span(log_start, stop)})
            for record in topic.newest_first(unread, deadline):
                search.scan(record, rows_left if record.offset == cursor_offset else None)
                if search.is_over or search.is_full:
                    break
        is_oldest_finished = search.cursor == f"{log_start}:0"
        has_more = (search.is_full or not unread.is_finished) and not search.is_over and not is_oldest_finished
        return HistoryPage(
            runs=tuple(sorted(search.found, key=lambda run: run.ended_ms, reverse=True)),
            cursor=search.cursor if has_more else "",
            # The progress of the search over all pages so far: `looked` of `total` blocks.
            looked=log_end - log_start - (unread.unread if has_more else 0),
            total=log_end - log_start,
            back_to_ms=search.back_to_ms,
            left_out=search.left_out,
        )

    def runs_of(
        self, key: int, *, submitted_ms: int, is_finished: bool, timeout_s: float
    ) -> tuple[tuple[RunView, ...], bool]:
        """Return a task's latest runs, newest first, and whether the search was complete. Raises `Unavailable`.

        `submitted_ms` is 0 if it is unknown.
        """
        deadline, cursor, since_ms = time.monotonic() + timeout_s, "", submitted_ms
        if is_finished and self.is_kept and (found := self._last_run(key, timeout_s)):
            last, cursor = found
            since_ms = submitted_ms or last.submitted_ms
            if last.attempt <= 1:  # it may have been delayed for weeks, and only a duplicate can have run before it
                since_ms = max(since_ms, last.ended_ms - last.run_ms - DUPLICATE_MS)
        chosen = TaskFilter(keys=(key,), since_ms=max(0, since_ms - CLOCK_SKEW_MS))
        page = self.page(chosen, cursor=cursor, limit=RUNS_MAX, timeout_s=max(0.5, seconds_left(deadline)))
        return page.runs, not page.cursor or len(page.runs) == RUNS_MAX

    def _last_run(self, key: int, timeout_s: float) -> tuple[EndedRun, str] | None:
        """Return a task's final run, and a cursor that also covers the next minutes, in which a duplicate can have ended."""
        partition = self._topic, PARTITION
        with open_search(self._kafka, [self._topic], page_timeout_s(timeout_s)) as topic:
            stored = topic.bounds().get(partition, Span(0, 0))
            if (last := find_last_run(topic, partition, stored, key, search_deadline(timeout_s / 2))) is None:
                return None
            later = topic.first_since(partition, last.run.ended_ms + LATE_MS)
        return last.run, "" if later is None else f"{max(later, last.offset + 1)}:0"

    def _on_delivery(self, answers: Sequence[Answer]) -> None:
        """Count failed writes. They are not retried, because the history is kept on a best-effort basis."""
        with self._answered:
            self._unanswered -= len(answers)
            self._answered.notify_all()
        for _, reason in answers:
            if reason is not None:
                self.counters["history_lost"] += 1
                _log.debug("history_not_stored why=%s", reason)
