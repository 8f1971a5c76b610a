"""Chooses the queue from which a lane takes its next tasks, by priority and then fairly among handlers.

A lane holds tasks in one or more FIFO queues per handler.

Priority comes first. Priorities are numbered *levels*, and level 0 is the highest. So that low priorities do not
starve, a waiting task gradually rises toward level 0 (aging).

Within a level, the handler that has had the least run time, its *served seconds*, goes first. A handler with a million
tasks therefore delays the others only by its fair share. This is start-time fair queueing.

An idle handler must not save up run time. If A has been served 60 s while B was idle, B should not get the next 60 s to
itself. The lane therefore keeps a *virtual clock*, which advances to the served seconds of each handler that is chosen.
When B has tasks again, its served seconds are raised to that clock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from quorate.executor.scheduling.lanes.fair_heap import FairHeap, QueueKey
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.values.task import Lane, Task

AGE_S_MIN = 1.0  # the shortest wait after which a task rises one level
AGE_MEDIANS = 10.0  # a task rises one level after this many times the lane's median wait
WAITS_KEPT = 101  # the number of recent waits from which the median is taken


class LaneQueue:
    """The queues of one lane. `queued` counts all tasks, and `blocked` those whose handler is paused or at a limit."""

    def __init__(self, lane: Lane) -> None:
        self.lane = lane
        self.queued = 0
        self.blocked = 0
        self.age_s = AGE_S_MIN  # the wait after which a task rises one level
        self.median_wait_s = 0.0
        self.last_taken_at_s = 0.0
        self._served_s: dict[str, float] = {}
        # A handler is "unknown" until it has been measured. Its tasks could turn out to be long, so only some worker
        # slots may run them. The queues of unknown handlers therefore have their own heap.
        self._known = FairHeap(self._served_s)
        self._unknown = FairHeap(self._served_s)
        self._active: dict[str, int] = {}  # handler -> number of its non-empty queues
        self._clock_s = 0.0  # the virtual clock
        self._last_key_version = 0
        self._waits: deque[float] = deque(maxlen=WAITS_KEPT)

    @property
    def runnable(self) -> int:
        return self.queued - self.blocked

    def add(self, queue: HandlerQueue, tasks: list[Task], level: int, now: float) -> None:
        """Append new tasks to a queue, at the priority `level`."""
        queued_before = queue.queued
        # The queue's position depends only on the first task of each level, so it changes only if this level was empty.
        is_new_head = not queue.levels[level]
        queue.add(tasks, level, now)
        self._grown(queue, queued_before)
        if is_new_head:
            self._push_key(queue, now)

    def put_back(self, queue: HandlerQueue, tasks: list[Task], level: int, queued_at_s: float, now: float) -> None:
        """Requeue tasks that were taken but never started. `queued_at_s` is when they were first queued."""
        queued_before = queue.queued
        queue.put_back(tasks, level, queued_at_s)
        self._grown(queue, queued_before)
        self._push_key(queue, now)

    def enter(self, queue: HandlerQueue, now: float) -> None:
        """Add a whole queue that has moved from another lane."""
        if queue.queued:
            self._grown(queue, 0)
            self._push_key(queue, now)

    def leave(self, queue: HandlerQueue) -> None:
        """Remove a whole queue that is moving to another lane or is about to be cleared."""
        queue.key_version = 0  # invalidates the queue's heap entries; see `_push_key`
        for heap in (self._known, self._unknown):
            heap.remove(queue)
        self._shrunk(queue, queue.queued, is_empty=True)

    def best(self, *, unknown: bool, is_eligible: Callable[[HandlerQueue], bool] | None = None) -> QueueKey | None:
        """Return the heap entry of the queue that should go next, skipping any queue that `is_eligible` rejects.

        `unknown` selects the heap to search: that of the unmeasured handlers, or that of the measured ones.
        """
        return (self._unknown if unknown else self._known).best(is_eligible)

    def take(self, queue: HandlerQueue, tasks_max: int, now: float) -> tuple[list[Task], float]:
        """Take a batch from the queue. Return it and the time at which its oldest task was queued."""
        # Aging decides which task is next, but the task is still stored under the level at which it was added.
        _aged_level, _queued_at_s, original_level = queue.head(now, self.age_s)
        tasks, queued_at_s = queue.take(original_level, tasks_max)
        self._shrunk(queue, len(tasks), is_empty=queue.queued == 0)
        self._waits.append(now - queued_at_s)
        self.last_taken_at_s = now
        served_s = self._served_s[queue.handler]
        if served_s > self._clock_s:
            self._clock_s = served_s
        queue.last_used_at_s = now
        self._push_key(queue, now)
        return tasks, queued_at_s

    def charge(self, handler: str, work_s: float) -> None:
        """Add to a handler's served seconds. A negative value corrects an earlier overestimate."""
        served_s = self._served_s.get(handler)
        if served_s is not None:
            self._served_s[handler] = max(0.0, served_s + work_s)

    def withdraw(self, queue: HandlerQueue, unwanted: Callable[[Task], bool], now: float) -> list[Task]:
        """Remove and return the queue's tasks that match `unwanted`."""
        tasks = queue.withdraw(unwanted)
        if tasks:
            self._shrunk(queue, len(tasks), is_empty=queue.queued == 0)
            self._push_key(queue, now)
        return tasks

    def block(self, queue: HandlerQueue) -> None:
        """Set a queue aside while its handler may not start tasks."""
        if not queue.is_blocked:
            queue.is_blocked = True
            queue.key_version = 0
            self.blocked += queue.queued

    def unblock(self, queue: HandlerQueue, now: float) -> None:
        """Let a blocked queue compete again. Its handler earns no credit for the time that it was blocked."""
        if queue.is_blocked:
            queue.is_blocked = False
            self.blocked -= queue.queued
            if queue.queued:
                self._catch_up_to_clock(queue.handler)
                self._push_key(queue, now)

    def set_unknown(self, queue: HandlerQueue, *, is_unknown: bool, now: float) -> None:
        """Move a queue between the known and the unknown heap."""
        if queue.is_unknown != is_unknown:
            queue.is_unknown = is_unknown
            self._push_key(queue, now)

    def refresh(self, now: float) -> None:
        """Recompute `age_s` from the recent waits, and reorder the queues whose tasks have aged."""
        if not self._active:  # the lane has had no task since the last call
            return
        if self._waits:
            self.median_wait_s = sorted(self._waits)[len(self._waits) // 2]
            self.age_s = max(AGE_S_MIN, AGE_MEDIANS * self.median_wait_s)
        for heap in (self._known, self._unknown):
            heap.refresh(lambda queue: queue.head(now, self.age_s)[0])  # the level after aging
        # Forget an idle handler unless it is ahead of the virtual clock. It restarts from that clock anyway.
        idle_handlers = [name for name, count in self._active.items() if count == 0]
        for handler in idle_handlers:
            if self._served_s[handler] <= self._clock_s:
                del self._active[handler], self._served_s[handler]

    def _grown(self, queue: HandlerQueue, queued_before: int) -> None:
        """Update the lane's counters after tasks were added to a queue."""
        count = queue.queued - queued_before
        self.queued += count
        if queue.is_blocked:
            self.blocked += count
        if queued_before == 0:
            active = self._active.get(queue.handler, 0)
            self._active[queue.handler] = active + 1
            if active == 0:
                self._catch_up_to_clock(queue.handler)

    def _shrunk(self, queue: HandlerQueue, count: int, *, is_empty: bool) -> None:
        """Update the lane's counters after `count` tasks left a queue."""
        self.queued -= count
        if queue.is_blocked:
            self.blocked -= count
        if is_empty and count:
            self._active[queue.handler] -= 1

    def _catch_up_to_clock(self, handler: str) -> None:
        self._served_s[handler] = max(self._served_s.get(handler, 0.0), self._clock_s)

    def _push_key(self, queue: HandlerQueue, now: float) -> None:
        """Replace the queue's heap entry (its sort key), or only invalidate it if the queue cannot start a task.

        The old entry stays in the heap, which skips every entry whose version differs from `queue.key_version`. No
        entry has version 0, so that value takes the queue out of the order.
        """
        if queue.queued == 0 or queue.is_blocked:
            queue.key_version = 0
            return
        self._last_key_version += 1
        queue.key_version = self._last_key_version
        aged_level, queued_at_s, _original_level = queue.head(now, self.age_s)
        heap = self._unknown if queue.is_unknown else self._known
        heap.push(aged_level, queued_at_s, self._last_key_version, queue)
