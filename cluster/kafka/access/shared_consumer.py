"""A Kafka consumer that is created on first use and can be closed while idle.

Each consumer costs at least four threads and two connections, so a node does not keep one for occasional requests.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from confluent_kafka import Consumer, KafkaError, KafkaException

IDLE_S = 10.0
# A consumer whose requests have failed for this long is replaced. If a broker is silent, the library keeps asking it.
# Replacing the consumer after each timeout would leave no time to connect to a distant broker.
FAILING_S_MAX = 6.0


class SharedConsumer:
    """Lends the consumer that `create` returns to one thread at a time."""

    def __init__(self, create: Callable[[], Consumer]) -> None:
        self._create = create
        self._lock = threading.Lock()
        self._consumer: Consumer | None = None
        self._used_s = 0.0
        self._is_outdated = False
        self._failing_since_s = math.inf

    @contextmanager
    def use(self, wait_s: float) -> Iterator[Consumer]:
        """Yield the consumer. Raises `KafkaException` if another thread still has it after `wait_s`."""
        if not self._lock.acquire(timeout=max(0.0, wait_s)):
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        started_s = time.monotonic()
        try:
            is_outdated, self._is_outdated = self._is_outdated, False
            if is_outdated and self._consumer is not None:
                consumer, self._consumer = self._consumer, None
                consumer.close()
            if self._consumer is None:
                self._consumer, self._failing_since_s = self._create(), math.inf
            yield self._consumer
            self._failing_since_s = math.inf
        except KafkaException:
            self._failing_since_s = min(self._failing_since_s, started_s)
            self._is_outdated |= time.monotonic() - self._failing_since_s >= FAILING_S_MAX
            raise
        finally:
            self._used_s = time.monotonic()
            self._lock.release()

    def renew(self) -> None:
        """Make the next use create another consumer. This does not wait."""
        self._is_outdated = True

    def close_if_idle(self, idle_s: float = IDLE_S) -> None:
        """Close the consumer unless it is in use or was used within `idle_s`. The next use creates another."""
        if self._lock.acquire(blocking=False):
            try:
                if self._consumer is not None and time.monotonic() >= self._used_s + idle_s:
                    consumer, self._consumer = self._consumer, None
                    consumer.close()
            finally:
                self._lock.release()

    def close(self) -> None:
        self.close_if_idle(0.0)
