"""The witness of the offsets: a thread that asks Kafka every few seconds, and never a node, which tasks would be read again (shell)."""

from __future__ import annotations

import time
from contextlib import suppress

from quorate.cluster.chaos.history import OffsetSample
from quorate.cluster.kafka.queries.uncommitted_keys import uncommitted_keys
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.watched_thread import WatchedThread

SAMPLE_EVERY_S = 4.0  # slow tasks run for ten seconds at least: each is met twice
ANSWER_S = 3.0
STOP_S = 10 * ANSWER_S  # a sample asks several questions


class OffsetWatch:
    """`kafka`: the brokers themselves, not their proxies."""

    def __init__(self, kafka: str, prefix: str) -> None:
        self.samples: list[OffsetSample] = []
        self._kafka, self._prefix = kafka, prefix
        self._errors: list[BaseException] = []
        self._thread = WatchedThread("chaos-offsets", self._run, self._errors.append)
        self.start = self._thread.start

    def stop(self) -> None:
        """Raises `Unavailable` if it had ended before: its judge would have seen only a part of the run."""
        self._thread.stop(STOP_S)
        if self._errors:
            raise Unavailable(f"the committed offsets could not be read: {self._errors[0]!r}") from self._errors[0]

    def _run(self) -> None:
        while not self._thread.stopping.wait(SAMPLE_EVERY_S):
            began_s = time.time()
            with suppress(Unavailable):  # brokers are struck too
                keys = uncommitted_keys(self._kafka, self._prefix, ANSWER_S)
                self.samples.append(OffsetSample(began_s=began_s, ended_s=time.time(), open_keys=keys))
