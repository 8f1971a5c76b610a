"""Periodically samples which tasks Kafka would deliver again, without asking any node.

A chaos run uses the samples to verify that no offset is committed past a task that has not run yet. A sample holds the
keys of the tasks, and `prefix` is the name prefix of the cluster's topics.
"""

from __future__ import annotations

import time
from contextlib import suppress

from quorate.cluster.chaos.checking.history import OffsetSample
from quorate.cluster.kafka.queries.open_records import uncommitted_keys
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.watched_thread import WatchedThread

SAMPLE_EVERY_S = 4.0  # slow tasks run for at least ten seconds, so each is sampled twice
REQUEST_TIMEOUT_S = 3.0
STOP_TIMEOUT_S = 10 * REQUEST_TIMEOUT_S  # a sample needs several requests


class OffsetSampler(WatchedThread):
    """A thread that collects offset samples. `kafka` must address the brokers directly, not their proxies."""

    def __init__(self, kafka: str, prefix: str) -> None:
        self.samples: list[OffsetSample] = []
        self._kafka = kafka
        self._prefix = prefix
        self._errors: list[BaseException] = []
        super().__init__("chaos-offsets", self._run, self._errors.append, stop_s=STOP_TIMEOUT_S)

    def stop(self, timeout_s: float | None = None) -> None:
        """Stop sampling. Raises `Unavailable` if the thread failed, as the samples then cover only part of the run."""
        super().stop(timeout_s)
        if self._errors:
            raise Unavailable(f"the committed offsets could not be read: {self._errors[0]!r}") from self._errors[0]

    def _run(self) -> None:
        while not self.stopping.wait(SAMPLE_EVERY_S):
            began_s = time.time()
            with suppress(Unavailable):  # brokers have faults too
                keys = uncommitted_keys(self._kafka, self._prefix, REQUEST_TIMEOUT_S)
                self.samples.append(OffsetSample(began_s=began_s, ended_s=time.time(), open_keys=keys))
