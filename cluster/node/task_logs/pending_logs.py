"""Decides which log parts are written next, and how long the outcomes of their tasks wait for them.

An outcome is *held* until its task's log is stored, so that a follower who sees that the task has finished can read the
whole log. No task depends on its log, however: an outcome is held for at most `HOLD_S`, and not at all once a write has
taken that long.

Only one group is written at a time. That keeps the groups in order, and makes them grow with the load.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

from quorate.cluster.values.formats.task_log_group import GROUP_BYTES, NodePart, is_valid
from quorate.executor import LogPart, Outcome
from quorate.executor.internal_api import part_bytes

PENDING_BYTES_MAX = 32 << 20  # beyond this, the oldest parts are dropped, and their readers see a cut
GROUP_EVERY_S = 0.02  # the least time between two groups, unless an outcome is waiting
HOLD_S = 2.0

Receiver = Callable[[list[Outcome]], None]


class Held(NamedTuple):
    """Outcomes for `receiver`, which wait until the part with the number `last` is stored, or until `until_s`."""

    last: int
    until_s: float
    receiver: Receiver
    outcomes: list[Outcome]


class PendingLogs:
    """The parts that Kafka has not acknowledged, numbered in their order of arrival.

    Attributes:
        dropped: The number of parts that were given up.
    """

    def __init__(self) -> None:
        self.dropped = 0
        self._queue: deque[tuple[int, int, NodePart]] = deque()  # each with its number and size
        self._bytes = self._added = 0
        self._last_by_key: dict[int, int] = {}
        self._writing: list[tuple[int, int, NodePart]] = []
        self._sent_s = -math.inf
        self._held: deque[Held] = deque()

    def __bool__(self) -> bool:
        return bool(self._last_by_key or self._held)

    def add(self, node: str, parts: Iterable[LogPart]) -> None:
        for part in filter(is_valid, parts):
            self._added += 1
            self._queue.append((self._added, size := part_bytes(part) + len(node), NodePart(node, part)))
            self._bytes += size
            self._last_by_key[part.key] = self._added
        while self._bytes > PENDING_BYTES_MAX:
            self._forget([self._pop()])
            self.dropped += 1

    def hold(self, outcomes: list[Outcome], receiver: Receiver, now: float) -> list[Outcome]:
        """Hold the outcomes of the tasks that have pending parts, and return the others."""
        held = [each for each in outcomes if each.key in self._last_by_key]
        if not held or (self._writing and now >= self._sent_s + HOLD_S):
            return outcomes
        self._held.append(Held(self._added, now + HOLD_S, receiver, held))
        return [each for each in outcomes if each.key not in self._last_by_key]

    def take_group(self, now: float) -> list[NodePart]:
        """Return the parts to write now, if any. Call `stored` once Kafka has them."""
        if now < self._group_due_s():
            return []
        size = 0
        while self._queue and (size := size + self._queue[0][1]) <= GROUP_BYTES:
            self._writing.append(self._pop())
        self._sent_s = now
        return [part for _, _, part in self._writing]

    def stored(self) -> None:
        self._forget(self._writing)
        self._writing = []

    def take_released(self, now: float) -> list[Held]:
        """Return the held outcomes that need not wait any longer."""
        unstored = self._writing or self._queue
        oldest = unstored[0][0] if unstored else math.inf
        released = []
        while self._held and (self._held[0].last < oldest or now >= self._held[0].until_s):
            released.append(self._held.popleft())
        return released

    def due_s(self) -> float:
        """Return when `take_group` or `take_released` will have something, unless a write is acknowledged first."""
        return min(self._group_due_s(), self._held[0].until_s if self._held else math.inf)

    def _group_due_s(self) -> float:
        if self._writing or not self._queue:
            return math.inf
        return -math.inf if self._held or self._bytes > GROUP_BYTES else self._sent_s + GROUP_EVERY_S

    def _pop(self) -> tuple[int, int, NodePart]:
        self._bytes -= self._queue[0][1]
        return self._queue.popleft()

    def _forget(self, numbered: Iterable[tuple[int, int, NodePart]]) -> None:
        for number, _, (_, part) in numbered:
            if self._last_by_key.get(part.key) == number:
                del self._last_by_key[part.key]
