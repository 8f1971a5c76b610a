"""Kafka clients that neither the garbage collector nor a thread of librdkafka ever destroys.

The library destroys a client on whichever thread frees it. A traceback is enough to put a client in a reference cycle,
and the collector runs on any thread, including the one on which librdkafka completes an admin client's futures and asks
for tokens. Destroying a client on its own thread aborts the process, and on the Raft thread it delays heartbeats.

In those cases, the finalizer keeps the client alive and closes it on a new thread. A client whose last reference is
dropped by an ordinary thread is destroyed there, immediately.
"""

from __future__ import annotations

import _thread
import gc
import sys
import threading
from contextlib import suppress
from typing import Any

import confluent_kafka
import confluent_kafka.admin

from quorate.cluster.kafka.access.consumer_watchdog import WATCHDOG

_unclosed: list[object] = []  # the clients that could not be closed; leaking one is better than an abort


class _Disposal:
    def __del__(self) -> None:
        if sys.is_finalizing():
            return
        # Only the collector marks an object as finalized before it calls the finalizer.
        if gc.is_finalized(self) or isinstance(threading.current_thread(), threading._DummyThread):
            try:
                # `threading.Thread.start` waits for locks, which the interrupted thread may hold.
                _thread.start_new_thread(self._dispose, ())
            except RuntimeError:
                _unclosed.append(self)

    def _dispose(self) -> None:
        with suppress(RuntimeError, confluent_kafka.KafkaException):  # it is closed already, or was never opened
            self._close()

    def _close(self) -> None:
        if close := getattr(self, "__exit__", None):
            close(None, None, None)
        else:  # confluent-kafka 2.12 can close only consumers
            _unclosed.append(self)


class AdminClient(_Disposal, confluent_kafka.admin.AdminClient):
    """An admin client that any thread may drop."""


class Producer(_Disposal, confluent_kafka.Producer):
    """A producer that any thread may drop. Its undelivered records are discarded."""

    def _close(self) -> None:
        self.purge()  # closing would wait for their delivery
        super()._close()


class Consumer(_Disposal, confluent_kafka.Consumer):
    """A consumer that any thread may drop."""

    def __init__(self, config: dict[str, Any]) -> None:
        self._closing = threading.RLock()  # a generator that is collected with its consumer closes it too
        with WATCHDOG.creating():
            super().__init__(config)

    def close(self) -> None:
        with self._closing:
            super().close()

    def _close(self) -> None:
        self.close()
