"""What Kafka says to a reader that gets no records: in the log, as a line a minute (shell).

The library goes on by itself when a broker is away or moves. It cannot repair a missing right, or a group that the broker does not admit,
and tells so in the place of records.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable

from confluent_kafka import KafkaError, Message

SAY_AGAIN_S = 60.0
FORGOTTEN_S = 90.0  # the library asks again, and hears the same, within half a minute
PASSING = {
    KafkaError._PARTITION_EOF,
    KafkaError._ALL_BROKERS_DOWN,
    KafkaError._TRANSPORT,
    KafkaError._RESOLVE,
    KafkaError._TIMED_OUT,
    KafkaError.REBALANCE_IN_PROGRESS,
}
DO = {
    KafkaError.TOPIC_AUTHORIZATION_FAILED: "allow this node's Kafka user to read the topic",
    KafkaError.GROUP_AUTHORIZATION_FAILED: "allow this node's Kafka user to read the consumer group, which has the same name as the topic",
    KafkaError.INVALID_SESSION_TIMEOUT: "the broker's group.min.session.timeout.ms must be 6000 or less",
}
_log = logging.getLogger(__name__)


class ReaderErrors:
    """Of one reader."""

    def __init__(self, reader: str) -> None:
        self._reader, self._say_at = reader, 0.0
        self._heard: tuple[float, str] = (0.0, "")  # the last one, and when

    @property
    def trouble(self) -> str:
        """Why nothing is read now, with what to do; "" if something is, or may be. Any thread."""
        heard_at, sentence = self._heard
        return sentence if time.monotonic() < heard_at + FORGOTTEN_S else ""

    def joined(self) -> None:
        """The group has admitted this reader, and on an empty topic no record would show it. What still holds is heard again."""
        self._heard = (0.0, "")

    def records(self, messages: Iterable[Message]) -> list[Message]:
        """Those that are records; the others are errors."""
        good: list[Message] = []
        for message in messages:
            error = message.error()
            if error is None:
                good.append(message)
            elif error.code() not in PASSING and not error.retriable():
                self._hear(error)
        if good and self._heard[1]:
            self._heard = (0.0, "")
        return good

    def _hear(self, error: KafkaError) -> None:
        now, todo = time.monotonic(), DO.get(error.code(), "see the broker's log")
        self._heard = now, f"cannot consume from {self._reader} ({error.str()}): {todo}"
        if now >= self._say_at:
            self._say_at = now + SAY_AGAIN_S
            _log.error("nothing_is_read reader=%s why=%s do=%s", self._reader, error.str(), todo)
