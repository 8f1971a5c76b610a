"""Keeps the results that unfinished and dead dependents still need from expiring.

The leader periodically searches the unfinished tasks and the dead-letter queue for dependents. It stores each result of
their dependencies again once that result has reached half of its TTL. Readers use the newest record of a key, so its
TTL starts again.
"""

from __future__ import annotations

import logging
import time
from itertools import islice

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import results_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import Failed, WatchedThread
from quorate.consensus import KeyService

SEARCHES_PER_TTL = 24
PAUSE_MIN_S = 0.5
PAUSE_PER_SEARCH = 4  # with a short TTL and a long backlog, the search takes at most a fifth of the time
POLL_S = 10.0  # for a change of leader
SEARCH_S = 120.0
TIMEOUT_S = 30.0
STOP_S = 0.1  # an interrupted round leaves nothing to clean up
BATCH_MAX = 100  # results that are in memory together; each can have a megabyte

_log = logging.getLogger(__name__)


class NeededResults(WatchedThread):
    """The `needed-results` thread. `producer` must use `acks=all`."""

    def __init__(
        self,
        settings: NodeSettings,
        ledger: KeyService,
        results: ResultReader,
        jobs: Jobs,
        producer: TaskProducer,
        failed: Failed,
    ) -> None:
        self._node = settings.listen
        self._topic = results_topic(settings.prefix)
        self._pause_s = max(PAUSE_MIN_S, settings.result_ttl_s / SEARCHES_PER_TTL)
        self._ledger = ledger
        self._results = results
        self._jobs = jobs
        self._producer = producer
        super().__init__("needed-results", self._run, failed, stop_s=STOP_S)

    def _run(self) -> None:
        due_at = 0.0
        while not self.stopping.wait(min(POLL_S, self._pause_s)):
            if (started_at := time.monotonic()) < due_at or self._ledger.leader() != self._node:
                continue
            pause_s = self._pause_s
            try:
                self._renew()
            except Unavailable as error:
                _log.warning("needed_results_not_renewed why=%s", error)
                pause_s = 0.0
            except Exception:
                if not self.stopping.is_set():  # otherwise the node has closed the parts that the round uses
                    raise
            due_at = time.monotonic() + max(pause_s, PAUSE_PER_SEARCH * (time.monotonic() - started_at))

    def _renew(self) -> None:
        """Store the needed results again. Raises `Unavailable` if some may have been missed."""
        if not (aging := self._results.aging_keys()):
            return
        needed, is_complete = self._jobs.needed_keys(timeout_s=SEARCH_S)
        keys = iter(needed & aging)
        while (batch := list(islice(keys, BATCH_MAX))) and not self.stopping.is_set():
            found = self._results.find(batch)
            spans = {key: one.spans for key, one in found.items() if one.spans}
            fetched = self._results.fetch(spans, TIMEOUT_S) if spans else {}
            values = {key: one.value for key, one in (found | fetched).items() if one.value is not None}
            records = [(self._topic, encode_key(key), value) for key, value in values.items()]
            errors = self._producer.produce_many(records, timeout_s=TIMEOUT_S)
            is_complete &= len(fetched) == len(spans) and not any(errors)
        if not is_complete:
            raise Unavailable("the unfinished tasks or their dependencies' results could not all be read and stored")
