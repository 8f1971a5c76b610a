"""Adds to the history what a cancelled task was, so that a search finds it by its arguments or tags.

A task that is cancelled while it waits is dropped without being read, so its cancellation is recorded with only its
key. This thread then finds its record in Kafka, and records the cancellation again with a description.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from quorate.cluster.kafka.queries.search import SEARCH_MAX_S
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.watched_thread import Failed, OnDemandThread

PENDING_KEYS_MAX = 10_000  # the earlier tasks of a larger cancellation remain without a description
SEARCHED_KEYS_MAX = 1000  # per search, which holds their records in memory

_log = logging.getLogger(__name__)


class CancelledRecords(OnDemandThread):
    """`hidden` returns the hidden arguments of a handler."""

    def __init__(
        self,
        history: TaskHistory,
        delays: DelayLookup,
        stored: StoredTasks,
        hidden: Callable[[str], Collection[str]],
        failed: Failed,
    ) -> None:
        super().__init__("cancelled-records", self._describe_pending, failed)
        self._history = history
        self._delays = delays
        self._stored = stored
        self._hidden = hidden
        self._pending: deque[int] = deque(maxlen=PENDING_KEYS_MAX)

    def record(self, keys: Sequence[int]) -> None:
        """Record that these tasks were cancelled. Any thread may call this."""
        self._history.cancelled(keys)
        if self._history.is_kept and not self.stopping.is_set():
            self._pending.extend(keys)
            self.start()

    def _describe_pending(self) -> None:
        while self._pending and not self.stopping.is_set():
            try:
                self._describe({self._pending.popleft() for _ in range(min(len(self._pending), SEARCHED_KEYS_MAX))})
            except Unavailable as error:
                _log.debug("cancelled_tasks_not_described why=%s", error)

    def _describe(self, keys: set[int]) -> None:
        envelopes = {}
        for key, delayed in self._delays.records(keys, SEARCH_MAX_S)[0].items():
            with suppress(RecordError):
                envelopes[key] = decode_envelope(delayed.value)
        wanted = dict.fromkeys(keys - envelopes.keys(), 0)
        found, _ = self._stored.find(wanted, SEARCH_MAX_S, with_committed=True)
        envelopes |= {key: task.envelope for key, task in found.items()}
        self._history.describe_cancelled([(key, one, self._hidden(one.handler)) for key, one in envelopes.items()])
