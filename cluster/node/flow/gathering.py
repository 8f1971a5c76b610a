"""Delays the successes that nothing is waiting for, so that they share their requests and ledger entries.

Ordinary tasks finish one at a time. Each would otherwise cost a write to Kafka, a fetch by every voter, a mark, and a
report to its lender. To the task's state machine, a gathered success is just a run that took a little longer.

Such a success does not even wake the flow thread, unless a queued task needs its slot. Under a backlog, the next turn
then takes several tasks, which share one loan and one claim.

A caller can wait on any node, so a node announces the keys of its waits. Most waits end within milliseconds, and are
not worth a message each. They are announced together once a second, even if they have ended. The node that ran such a
task thereby learns that its handler is *awaited*, and passes the name on. The *fresh*, or recently stored, tasks of an
awaited handler are never gathered, which leaves time to announce a wait that lasts longer.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from quorate.cluster.node.dispatch.loans.loan_messages import Awaited
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.executor import Guarantee, Outcome

GATHER_S = 0.1
FRESH_GATHER_S = 0.25  # without a backlog, tasks arrive more slowly, so it takes longer to collect several
GATHERED_MAX = 64  # more tasks would save little per task
FRESH_S = 0.5  # a task is fresh for this long after it was stored
ANNOUNCE_AFTER_S = 0.05  # a caller's wait that lasts this long is announced by itself
SUMMARY_EVERY_S = 1.0  # the least time between two announcements of all recent waits
SUMMARY_KEYS_MAX = 1000
AWAITED_S = 30.0  # longer than one request of a caller's wait
HANDLER_AWAITED_S = 600.0
SHARE_EVERY_S = 10.0  # an awaited handler is named again this often while waits continue, for nodes that have started
KEYS_PER_WAIT = 16  # a wait ends with its slowest task, which is usually among the last
AWAITED_MAX = 20_000  # beyond this, the oldest keys are forgotten
RECENT_MAX = 4096  # the handlers of at least this many recent successes are known


class Waits:
    """What a node knows of the waits in the cluster.

    `record_of` looks up a task that is in flight in any executor of the node, and `is_gathered` says whether its success
    is being delayed.

    Attributes:
        is_hurried: Set when a gathered success is waited for. The flow thread then passes all of them on.
        expected_until_s: Until when no mark is delayed, because a caller or a dependent may be waiting for it.
    """

    def __init__(self, record_of: Callable[[int], Record | None], is_gathered: Callable[[int], bool]) -> None:
        self.is_hurried = False
        self.expected_until_s = 0.0
        self._record_of = record_of
        self._is_gathered = is_gathered
        self._new_waits: deque[tuple[float, Sequence[int]]] = deque(maxlen=AWAITED_MAX)
        self._unannounced: deque[tuple[float, Sequence[int]]] = deque(maxlen=AWAITED_MAX)
        self._for_summary: deque[int] = deque(maxlen=SUMMARY_KEYS_MAX)
        self._next_summary_s = -math.inf
        self._awaited_until: dict[int, float] = {}  # by key, oldest first
        self._handlers_awaited_until: dict[str, float] = {}
        self._learned_handlers: list[str] = []  # for the next announcement
        self._recent_handlers: dict[int, str] = {}  # by key
        self._older_handlers: dict[int, str] = {}

    def note_wait(self, keys: Sequence[int], now: float) -> bool:
        """Record that a caller waits on this node, and return whether that needs a turn. Any thread may call this."""
        keys = keys[-KEYS_PER_WAIT:]
        self._new_waits.append((now, keys))
        return now >= self._next_summary_s or any(map(self._is_gathered, keys))

    def note_dependencies(self, keys: Sequence[int], now: float) -> None:
        """Record that dependents in this node's partitions wait for these tasks."""
        self._for_summary += keys[-KEYS_PER_WAIT:]
        self.awaited(keys[-KEYS_PER_WAIT:], now)

    def awaited(self, keys: Iterable[int], now: float, handlers: Iterable[str] = ()) -> None:
        """Record a wait on any node for these tasks. `handlers` are those that another node has found to be awaited."""
        self._handlers_awaited_until.update(dict.fromkeys(handlers, now + HANDLER_AWAITED_S))
        awaited = self._awaited_until
        for key in keys:
            awaited.pop(key, None)
            awaited[key] = now + AWAITED_S
            self.is_hurried |= self._is_gathered(key)
            if handler := self._handler_of(key):
                self._learn(handler, now)
        while awaited and (awaited[oldest := next(iter(awaited))] < now or len(awaited) > AWAITED_MAX):
            del awaited[oldest]

    def apply_waits(self, now: float) -> None:
        """Apply the waits that `note_wait` has recorded."""
        while self._new_waits:
            self._unannounced.append(wait := self._new_waits.popleft())
            self._for_summary += wait[1]
            self.awaited(wait[1], now)

    def announcement(self, now: float, executed: Callable[[Sequence[int]], Sequence[bool]]) -> Awaited | None:
        """Return the message that is due for the other nodes. `executed` tells which tasks have finished."""
        keys: list[int] = []
        while self._unannounced and self._unannounced[0][0] + ANNOUNCE_AFTER_S <= now and len(keys) < AWAITED_MAX // 4:
            keys += self._unannounced.popleft()[1]
        if keys:
            keys = [key for key, is_done in zip(keys, executed(keys), strict=True) if not is_done]
        if self._for_summary and now >= self._next_summary_s:
            self._next_summary_s = now + SUMMARY_EVERY_S
            keys += self._for_summary
            self._for_summary.clear()
        handlers, self._learned_handlers = self._learned_handlers, []
        return Awaited(keys, handlers) if keys or handlers else None

    def succeeded(self, records: Iterable[Record], now: float) -> None:
        """Remember the handlers of these tasks, because a wait for one of them may be announced after it has ended."""
        if len(self._recent_handlers) >= RECENT_MAX:
            self._older_handlers, self._recent_handlers = self._recent_handlers, {}
        for record in records:
            self._recent_handlers[record.task.key] = record.task.handler
            if record.task.key in self._awaited_until:
                self._learn(record.task.handler, now)

    def can_wait(self, record: Record, now: float) -> bool:
        """Return whether a task's success may be gathered. Any thread may call this.

        A dependent is often a link of a chain, so a successor may be waiting. A crash in the meantime would report
        an at-most-once task as abandoned, although it has succeeded.
        """
        return (
            not (_is_fresh(record, now) and self._is_awaited(record.task.handler, now))
            and not (record.origin.queue.ordered or record.origin.queue.dependent)
            and record.terms.guarantee is not Guarantee.AT_MOST_ONCE
            and record.task.key not in self._awaited_until
        )

    def _is_awaited(self, handler: str, at_s: float) -> bool:
        return at_s < self._handlers_awaited_until.get(handler, -math.inf)

    def _handler_of(self, key: int) -> str:
        """Return the handler of a task that is in flight here or has recently succeeded here, or ""."""
        if (record := self._record_of(key)) is not None:
            return record.task.handler
        return self._recent_handlers.get(key) or self._older_handlers.get(key, "")

    def _learn(self, handler: str, now: float) -> None:
        """Count a handler as awaited, and tell the other nodes unless they have just been told."""
        if not self._is_awaited(handler, now + HANDLER_AWAITED_S - SHARE_EVERY_S):
            self._handlers_awaited_until[handler] = now + HANDLER_AWAITED_S
            self._learned_handlers.append(handler)


class Gathering:
    """The gathered successes of one executor. `record_of` looks up a task in flight.

    Attributes:
        outcomes: The gathered successes, by key.
        due_s: When they must be passed on, or infinity if there are none.
        are_fresh: Whether all of them were fresh, which means that their handlers are not awaited.
    """

    def __init__(self, record_of: Callable[[int], Record | None]) -> None:
        self.outcomes: dict[int, Outcome] = {}
        self.due_s = math.inf
        self.are_fresh = True
        self._record_of = record_of

    def add(self, outcomes: Iterable[Outcome], ended_s: float, now: float) -> None:
        """Gather successes that ended at `ended_s` or later."""
        for outcome in outcomes:
            self.outcomes[outcome.key] = outcome
            self.are_fresh &= (record := self._record_of(outcome.key)) is not None and _is_fresh(record, now)
        gather_s = FRESH_GATHER_S if self.are_fresh else GATHER_S
        self.due_s = ended_s if len(self.outcomes) >= GATHERED_MAX else min(self.due_s, ended_s + gather_s)

    def take(self) -> list[Outcome]:
        """Remove and return the gathered successes."""
        taken, self.outcomes = list(self.outcomes.values()), {}
        self.due_s, self.are_fresh = math.inf, True
        return taken


def _is_fresh(record: Record, now: float) -> bool:
    return now - record.task.stored_s < FRESH_S
