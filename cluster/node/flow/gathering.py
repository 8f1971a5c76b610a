"""Holds back the successes that nothing is waiting for, so that they share their requests and ledger entries.

Ordinary tasks finish one at a time. Each would otherwise cost a write to Kafka, a fetch by every voter, a mark, and a
report to its lender. To the task's state machine, a gathered success is just a run that took a little longer.

While the executor has enough queued tasks, such a success does not even wake the flow thread. The next turn then takes
several tasks, which share one loan and one claim.

A caller can wait on any node, so a node announces the keys of its waits. Most waits end within milliseconds, and are
not worth a message. Recently stored tasks are therefore never gathered, which leaves time for the announcement.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from quorate.cluster.node.lifecycle.live_task import Record
from quorate.executor import Guarantee, Outcome

GATHER_S = 0.1
GATHERED_MAX = 64  # more tasks would save little per task
FRESH_S = 0.5  # a task is not gathered for this long after it was stored
ANNOUNCE_AFTER_S = 0.05
AWAITED_S = 30.0  # longer than one request of a caller's wait
KEYS_PER_WAIT = 16  # a wait ends with its slowest task, which is usually among the last
AWAITED_MAX = 20_000  # beyond this, the oldest keys are forgotten


class Gathering:
    """The gathered successes of one node. Any thread may call `note_wait`.

    Attributes:
        outcomes: The gathered successes, by key.
        due_s: When they must be passed on, or infinity if there are none.
    """

    def __init__(self) -> None:
        self.outcomes: dict[int, Outcome] = {}
        self.due_s = math.inf
        self._new_waits: deque[tuple[float, Sequence[int]]] = deque(maxlen=AWAITED_MAX)
        self._unannounced: deque[tuple[float, Sequence[int]]] = deque(maxlen=AWAITED_MAX)
        self._awaited_until: dict[int, float] = {}  # oldest first

    def note_wait(self, keys: Sequence[int], now: float) -> bool:
        """Record that a caller waits on this node, and return whether one of its tasks is gathered already."""
        keys = keys[-KEYS_PER_WAIT:]
        self._new_waits.append((now, keys))
        return any(key in self.outcomes for key in keys)

    def awaited(self, keys: Iterable[int], now: float) -> None:
        """Record that a caller on any node waits for these tasks."""
        awaited = self._awaited_until
        for key in keys:
            awaited.pop(key, None)
            awaited[key] = now + AWAITED_S
            if key in self.outcomes:
                self.due_s = now
        while awaited and (awaited[oldest := next(iter(awaited))] < now or len(awaited) > AWAITED_MAX):
            del awaited[oldest]

    def announcement(self, now: float, executed: Callable[[Sequence[int]], Sequence[bool]]) -> list[int]:
        """Apply the new waits, and return the keys to announce. `executed` tells which tasks have finished."""
        while self._new_waits:
            self._unannounced.append(wait := self._new_waits.popleft())
            self.awaited(wait[1], now)
        keys: list[int] = []
        while self._unannounced and self._unannounced[0][0] + ANNOUNCE_AFTER_S <= now and len(keys) < AWAITED_MAX // 4:
            keys += self._unannounced.popleft()[1]
        return [key for key, is_done in zip(keys, executed(keys), strict=True) if not is_done] if keys else keys

    def can_wait(self, record: Record, now: float) -> bool:
        """Return whether a task's success may be gathered. Any thread may call this.

        A dependent is often a link of a chain, so a successor may be waiting. A crash in the meantime would report
        an at-most-once task as abandoned, although it has succeeded.
        """
        return (
            now - record.task.stored_s >= FRESH_S
            and not (record.origin.queue.ordered or record.origin.queue.dependent)
            and record.terms.guarantee is not Guarantee.AT_MOST_ONCE
            and record.task.key not in self._awaited_until
        )

    def add(self, outcomes: Iterable[Outcome], ended_s: float) -> None:
        """Gather successes that ended at `ended_s` or later."""
        self.outcomes.update((outcome.key, outcome) for outcome in outcomes)
        self.due_s = ended_s if len(self.outcomes) >= GATHERED_MAX else min(self.due_s, ended_s + GATHER_S)

    def take(self) -> list[Outcome]:
        """Remove and return the gathered successes."""
        taken, self.outcomes, self.due_s = list(self.outcomes.values()), {}, math.inf
        return taken
