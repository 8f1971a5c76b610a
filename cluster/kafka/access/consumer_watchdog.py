"""Ends a node's process if the creation of a Kafka consumer deadlocks.

If librdkafka can start a consumer's first thread but not its second, the constructor waits forever and keeps the GIL
(https://github.com/confluentinc/librdkafka/issues/4588). No Python code runs again, so the watchdog is that of
`faulthandler`. It needs no GIL, writes the stacks of all threads to stderr, and exits with status 1. Its timer also
runs while the process is suspended, so it is armed only during the constructor, which normally takes milliseconds.
"""

from __future__ import annotations

import faulthandler
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka import KafkaError, KafkaException

DEADLINE_S = 30.0  # a working constructor waits up to ten seconds, for an OAuth token
STDERR = 2


class ConsumerWatchdog:
    """Shares the process's only `faulthandler` timer among the threads that are creating consumers."""

    def __init__(self) -> None:
        self.is_enabled = False  # a library must not end its user's process, so only `quorate node` sets this
        self._lock = threading.Lock()
        self._creating = 0

    @contextmanager
    def creating(self) -> Iterator[None]:
        """Watch the enclosed constructor. Raises `KafkaException` if the watchdog's own thread cannot start."""
        if not self.is_enabled:
            yield
            return
        with self._lock:
            try:
                faulthandler.dump_traceback_later(DEADLINE_S, exit=True, file=STDERR)
            except RuntimeError as error:
                reason = f"cannot create a consumer: {error}; check the limits on memory and threads"
                raise KafkaException(KafkaError(KafkaError._CRIT_SYS_RESOURCE, reason)) from error
            self._creating += 1
        try:
            yield
        finally:
            with self._lock:
                self._creating -= 1
                if not self._creating:
                    faulthandler.cancel_dump_traceback_later()


WATCHDOG = ConsumerWatchdog()
