"""Lets concurrent submits share one write to Kafka, which costs the brokers as much for one record as for many.

Clients that wait for each submit come back soon after its answer. So when a write is answered while several submits are
in progress, the next write waits until as many have arrived. Its first submit waits no longer than the last write took.
Without such a crowd, nothing waits.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from quorate.cluster.kafka.writing.delivery_reports import Answer, Record

CROWD_MIN = 3
CROWD_MAX = 32
CROWD_S = 0.05  # how long after an answer its crowd is expected back
WAIT_MAX_S = 0.025

OnAnswers = Callable[[list[Answer]], None]
_Group = list[tuple[str, Sequence[Record], OnAnswers]]


class SharedWrites:
    """Thread-safe. `send` is that of a producer that does not linger."""

    def __init__(self, send: Callable[[str, Sequence[Record], OnAnswers], None]) -> None:
        self._send = send
        self._changed = threading.Condition()
        self._group: _Group = []
        self._writers = self._expected = 0
        self._expected_until_s = self._wait_s = 0.0

    @contextmanager
    def writer(self) -> Iterator[None]:
        """Enclose each submit, from before `send` until it has its answers."""
        with self._changed:
            self._writers += 1
        try:
            yield
        finally:
            with self._changed:
                self._writers -= 1

    def send(self, topic: str, records: Sequence[Record], on_answers: OnAnswers) -> None:
        """Add records to the next write. The first caller of a group waits for the others, and the last one sends."""
        with self._changed:
            (group := self._group).append((topic, records, on_answers))
            if len(group) < self._expected and (len(group) > 1 or self._await_others(group)):
                return
            self._group = []
            self._changed.notify_all()
        for name in {topic for topic, _, _ in group}:
            parts = [part for part in group if part[0] == name]
            places = [(answer, index) for _, some, answer in parts for index in range(len(some))]
            merged = [record for _, some, _ in parts for record in some]
            self._send(name, merged, partial(self._answered, places, time.monotonic()))

    def _await_others(self, group: _Group) -> bool:
        """Wait if a crowd is expected. Return whether another caller has sent the group."""
        is_expected = time.monotonic() < self._expected_until_s
        return is_expected and self._changed.wait_for(lambda: self._group is not group, self._wait_s)

    def _answered(self, places: Sequence[tuple[OnAnswers, int]], sent_s: float, answers: list[Answer]) -> None:
        now, crowd = time.monotonic(), min(self._writers, CROWD_MAX)
        self._expected, self._expected_until_s = crowd * (crowd >= CROWD_MIN), now + CROWD_S
        self._wait_s = min(now - sent_s, WAIT_MAX_S)
        by_caller: dict[OnAnswers, list[Answer]] = {}
        for at, reason in answers:
            on_answers, index = places[at]
            by_caller.setdefault(on_answers, []).append((index, reason))
        for on_answers, own in by_caller.items():
            on_answers(own)
