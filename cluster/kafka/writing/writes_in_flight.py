"""Lets a repeated request wait for its earlier write to Kafka, instead of adding another copy behind it.

A client repeats a request that takes too long. If Kafka is slow, for example because of a quota, each further copy would
make it slower still. A record that may be repeated therefore has a *name*, such as its task's key. While a record of that
name is unanswered, or was stored after its callers had given up, the next caller *joins* it.

A name is forgotten once a caller has received its answer in good time. A late answer may no longer reach the client,
which then repeats the whole request. A record that Kafka has refused is never joined.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Hashable, Mapping, Sequence
from typing import NamedTuple

from quorate.cluster.kafka.writing.delivery_reports import Answer

UNANSWERED = "no acknowledgement from Kafka in time"
REMEMBERED_S = 90.0  # longer than a producer keeps a record
NAMES_MAX = 400_000  # of abandoned records, twice a producer's queue; above this, the oldest are forgotten


class Delivery:
    """Kafka's answers for the records of one call. `reasons` has None for each stored record. Thread-safe."""

    __slots__ = ("_changed", "_unanswered", "reasons")

    def __init__(self, count: int) -> None:
        self.reasons: list[str | None] = [UNANSWERED] * count
        self._unanswered = count
        self._changed = threading.Condition(threading.Lock())

    def answer(self, indexes: Sequence[int], answers: list[Answer]) -> None:
        """Receive the answers for a part of the records, whose positions among all records are `indexes`."""
        with self._changed:
            for at, reason in answers:
                self.reasons[indexes[at]] = reason
            self._unanswered -= len(answers)
            self._changed.notify_all()

    def wait(self, timeout_s: float, indexes: Sequence[int] | None = None) -> None:
        """Wait until the records at `indexes`, or all records, have been answered."""

        def is_answered() -> bool:
            if indexes is None:
                return not self._unanswered
            return all(self.reasons[index] is not UNANSWERED for index in indexes)

        with self._changed:
            self._changed.wait_for(is_answered, max(0.0, timeout_s))


Entry = tuple[Delivery, int]  # a record's delivery, and its index in it


def await_reasons(own: Delivery, joined: Mapping[int, Entry], deadline: float) -> list[str | None]:
    """Wait for the answers to a call, and return them in its order. The arguments are those that `begin` returns."""
    own.wait(deadline - time.monotonic())
    if not joined:
        return list(own.reasons)
    awaited: dict[Delivery, list[int]] = {}
    for delivery, index in joined.values():
        awaited.setdefault(delivery, []).append(index)
    for delivery, indexes in awaited.items():
        delivery.wait(deadline - time.monotonic(), indexes)
    others, sent = {at: delivery.reasons[index] for at, (delivery, index) in joined.items()}, iter(own.reasons)
    return [others[at] if at in others else next(sent) for at in range(len(own.reasons) + len(joined))]


class _Abandoned(NamedTuple):
    forgotten_at: float
    delivery: Delivery
    names: list[Hashable]


class WritesInFlight:
    """The named records that a caller may join. Thread-safe."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, Entry] = {}
        self._abandoned: deque[_Abandoned] = deque()
        self._abandoned_names = 0
        self._lock = threading.Lock()

    def __contains__(self, name: Hashable) -> bool:
        entry = self._entries.get(name)
        return entry is not None and entry[0].reasons[entry[1]] in (None, UNANSWERED)

    def begin(self, names: Sequence[Hashable], now: float) -> tuple[Delivery, dict[int, Entry]]:
        """Return the delivery of the records that the caller must send, in order, and the joined records by index."""
        with self._lock:
            self._forget_old(now)
            joined: dict[int, Entry] = {}
            if not self._entries.keys().isdisjoint(names):
                joined = {index: self._entries[name] for index, name in enumerate(names) if name in self}
                names = [name for index, name in enumerate(names) if index not in joined]
            delivery = Delivery(len(names))
            self._entries.update({name: (delivery, index) for index, name in enumerate(names)})
        return delivery, joined

    def end(
        self,
        names: Sequence[Hashable],
        reasons: Sequence[str | None],
        own: Delivery,
        now: float,
        *,
        is_late: bool = False,
    ) -> None:
        """Forget the names whose answers a caller has received in good time, and keep its other ones for a while."""
        abandoned: list[Hashable] = []
        with self._lock:
            for name, reason in zip(names, reasons, strict=True):
                if reason is not UNANSWERED and not (is_late and reason is None):
                    self._entries.pop(name, None)
                elif self._belongs_to(name, own):
                    abandoned.append(name)
            if abandoned:
                self._abandoned.append(_Abandoned(now + REMEMBERED_S, own, abandoned))
                self._abandoned_names += len(abandoned)

    def clear(self) -> None:
        """Forget all records, because their topic may have been deleted."""
        with self._lock:
            self._entries.clear()

    def _belongs_to(self, name: Hashable, delivery: Delivery) -> bool:
        return (entry := self._entries.get(name)) is not None and entry[0] is delivery

    def _forget_old(self, now: float) -> None:
        while self._abandoned and (self._abandoned[0].forgotten_at <= now or self._abandoned_names > NAMES_MAX):
            _, delivery, names = self._abandoned.popleft()
            self._abandoned_names -= len(names)
            for name in names:
                if self._belongs_to(name, delivery):
                    del self._entries[name]
