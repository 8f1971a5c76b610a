"""Pauses a consumer between fetches, so that each fetch brings many records.

A consumer that keeps up with a steady trickle makes one request per record. That is wasted while the node knows those
records already, because it has written them itself, or while nothing asks for them.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from confluent_kafka import OFFSET_END, Consumer, KafkaException, Message, TopicPartition

PAUSE_S = 0.9
FETCH_S = 0.1  # the least time between two pauses
LONG_FETCH_EVERY = 10  # every tenth pause is followed by `PAUSE_S` of fetching, in case a broker is slow to answer
HURRY_S = 3.0
WAKE_S = 1.0  # longer than a fetch, behind which the request may have to wait
TRICKLE_MAX = 1000  # records plus kilobytes between two pauses; a larger stream fills its fetches anyway


class FetchPauses:
    """The consumer's thread calls `wait`, and any thread may call the other methods.

    `wake` ends a pause, and `may_pause` is asked before each one.
    """

    def __init__(self, wake: threading.Event, may_pause: Callable[[], bool]) -> None:
        self._wake = wake
        self._may_pause = may_pause
        self._is_paused = self._is_allowed = False
        self._fetch_until_s = 0.0
        self._pauses = self._volume = 0

    def allow(self) -> None:
        """Allow the next pause. Without new records, a waiting fetch costs less than pausing."""
        self._is_allowed = True

    def hurry(self) -> None:
        """Fetch without pauses for `HURRY_S`."""
        self._fetch_until_s = time.monotonic() + HURRY_S
        if self._is_paused:
            self._wake.set()

    def wait(self, consumer: Consumer, fetched: Sequence[Message]) -> None:
        """Make a pause if one is due. The caller has cleared `wake` before its last poll, which returned `fetched`."""
        self._volume += len(fetched) + (len(fetched) < TRICKLE_MAX and sum(map(len, fetched)) >> 10)
        if not self._is_allowed or time.monotonic() < self._fetch_until_s:
            return
        volume, self._volume = self._volume, 0
        self._is_allowed, self._is_paused = False, True  # before the second check, so that no `hurry` is missed
        if volume < TRICKLE_MAX and time.monotonic() >= self._fetch_until_s and self._may_pause():
            consumer.pause(partitions := consumer.assignment())
            is_cut_short = self._wake.wait(PAUSE_S)
            consumer.resume(partitions)
            if is_cut_short:
                _wake_fetchers(consumer, partitions)
            self._pauses += 1
        self._is_paused = False
        fetch_s = FETCH_S if volume < TRICKLE_MAX and self._pauses % LONG_FETCH_EVERY else PAUSE_S
        self._fetch_until_s = max(self._fetch_until_s, time.monotonic() + fetch_s)


def _wake_fetchers(consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
    """Send a request to each leader. `resume` does not wake librdkafka's threads, which sleep for up to a second."""
    with suppress(KafkaException):
        consumer.offsets_for_times([TopicPartition(one.topic, one.partition, OFFSET_END) for one in partitions], WAKE_S)
