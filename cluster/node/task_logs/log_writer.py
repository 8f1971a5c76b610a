"""Writes the logs of the tasks that run on this node and on its workers, as `pending_logs.py` decides."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Sequence
from functools import partial

from quorate.cluster.clocks import polling
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.task_logs.pending_logs import HOLD_S, PendingLogs, Receiver
from quorate.cluster.values.formats.task_log_group import encode_group
from quorate.cluster.values.log.topics import LOGS_PARTITION, logs_topic
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.executor import LogPart, Outcome

RETRY_POLL_S = 0.2  # while a write is unacknowledged
IDLE_S = 5.0  # the thread ends after this long without a log
FLUSH_POLL_S = 0.01


class LogWriter:
    """Thread-safe, and only `flush` and `stop` wait. It discards all logs until `open` is called."""

    def __init__(self, prefix: str, failed: Failed) -> None:
        self._topic = logs_topic(prefix)
        self._lock = threading.Lock()
        self._pending = PendingLogs()
        self._wake = threading.Event()
        self._store: ReliableStore[None] | None = None
        self._groups = 0
        self._thread = OnDemandThread("task-log-writer", self._run, failed)

    def open(self, producer: TaskProducer) -> None:
        self._store = ReliableStore(producer, self._wake.set)

    @property
    def counters(self) -> dict[str, int]:
        return {"log_groups": self._groups, "log_parts_lost": self._pending.dropped}

    def add(self, node: str, parts: Sequence[LogPart]) -> None:
        """Write parts from the node or worker with this name."""
        if self._store is not None and parts:
            with self._lock:
                self._pending.add(node, parts)
            self._thread.start()
            self._wake.set()

    def pass_on(self, outcomes: list[Outcome], receiver: Receiver) -> None:
        """Give each outcome to `receiver` once its task's log is stored. Most have no log, and need not wait."""
        if self._pending:
            with self._lock:
                free = self._pending.hold(outcomes, receiver, time.monotonic())
            if len(free) < len(outcomes):
                self._wake.set()
            outcomes = free
        if outcomes:
            receiver(outcomes)

    def flush(self) -> None:
        """Wait until no outcome is held and all logs are stored, for about as long as an outcome can be held."""
        for _ in polling(HOLD_S + RETRY_POLL_S, FLUSH_POLL_S):
            if not self._pending:
                return

    def stop(self) -> None:
        self._thread.stopping.set()
        self._wake.set()
        self._thread.stop()

    def _run(self) -> None:
        idle_s = time.monotonic() + IDLE_S
        while self._pending or time.monotonic() < idle_s:
            self._wake.clear()
            if self._thread.stopping.is_set():
                return
            if self._pending:
                idle_s = time.monotonic() + IDLE_S
            due_s = self._turn(time.monotonic())
            self._wake.wait(min(max(0.0, due_s - time.monotonic()), IDLE_S))

    def _turn(self, now: float) -> float:
        """Release the outcomes and write the group that are due, and return when to look again."""
        store, pending = self._store, self._pending
        assert store is not None, "only an open writer starts its thread"
        is_stored = bool(store.stored(now))
        store.send_again(now)
        with self._lock:
            if is_stored:
                pending.stored()
            released, group = pending.take_released(now), pending.take_group(now)
            due_s = min(pending.due_s(), now + RETRY_POLL_S if pending else math.inf)
        for held in released:
            held.receiver(held.outcomes)
        if group:
            self._groups += 1
            store.store(None, self._topic, [(b"", encode_group(group))], partition=LOGS_PARTITION)
        return due_s


class NodeLogs:
    """A writer, as the executor of the node or worker with this name uses it."""

    def __init__(self, writer: LogWriter, name: str) -> None:
        self.add = partial(writer.add, name)
        self.pass_on = writer.pass_on
