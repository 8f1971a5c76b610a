"""The inbox through which other threads pass tasks and commands, in order, to the executor's main loop.

That loop runs on the owner thread, which an eventfd wakes. Other threads *offer* tasks and *post* commands. The
executor holds each task from its offer until its outcome is reported, and holds at most `HELD_TASKS_MAX` tasks.

The intake also tells callers how many more tasks to offer, without waiting for the owner thread:

- `room` answers for a lane.
- `capacity` answers for each handler, from a `Snapshot` of the scheduler.

The owner thread updates the figures for both by calling `publish`. Tasks that have been offered, but are not included
in those figures yet, are *unaccounted*. Both methods subtract them, so that the answer is never too high.
"""

from __future__ import annotations

import contextlib
import os
import threading
import weakref
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from operator import itemgetter
from typing import TypeVar

from quorate.executor.errors import ExecutorError, ExecutorFull, ExecutorStopped
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.scheduling.capacity.admission import Capacity
from quorate.executor.scheduling.capacity.snapshot import HandlerKind, Profile, Snapshot
from quorate.executor.values.task import Lane, Task

HELD_TASKS_MAX = 20_000
COMMANDS_MAX = 10_000
ANSWER_S = 10.0  # how long `call` waits for the owner thread, which normally answers within milliseconds
# `ANSWER_S` is split into this many waits. If the machine is suspended, that uses up only one wait, not the timeout.
WAIT_SLICES = 20

_HANDLER_KIND = itemgetter(*(Task._fields.index(name) for name in ("handler", "kind")))
_CLOSED = Snapshot()  # an empty snapshot, which admits no tasks

T = TypeVar("T")
Item = Sequence[Task] | Callable[[], None]


class CheckRequests(tuple[Task, ...]):
    """Tasks to check instead of run. A handler's check reports whether a task's side effect has happened."""


class Intake:
    """The owner thread's inbox. `unfinished_tasks` counts those in the whole executor, not only in this inbox."""

    def __init__(self) -> None:
        self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._close_fd = weakref.finalize(self, os.close, self.fd)
        self.unfinished_tasks = 0
        self._changed = threading.Condition()
        self._inbox: list[Item] = []
        self._commands = 0  # number of commands in the inbox
        self._rooms: Mapping[Lane, int] = {}
        self._unaccounted = 0  # tasks offered since the rooms were last computed
        self._snapshot = _CLOSED
        # For each unaccounted offer, oldest first: its number of tasks, and that number by (handler, kind).
        self._offers: deque[tuple[int, list[tuple[HandlerKind, int]]]] = deque()
        self.is_open = False
        self._is_signaled = False
        self._owner: threading.Thread | None = None

    def open(self, owner: threading.Thread) -> None:
        """Start accepting tasks and commands for the thread `owner`."""
        with self._changed:
            self._owner, self.is_open = owner, True

    # For other threads.

    def offer(self, tasks: Sequence[Task], *, wait: bool = False) -> None:
        """Accept all of the tasks or none.

        With `wait`, block while the executor is full, except on the owner thread.
        """
        with self._changed:
            if wait and self._owner is not threading.current_thread():
                self._changed.wait_for(lambda: not self.is_open or self.unfinished_tasks + len(tasks) <= HELD_TASKS_MAX)
            if not self.is_open:
                raise ExecutorStopped(
                    "cannot accept tasks: the executor is not running; call start(), or create a new executor if it "
                    "has stopped"
                )
            if self.unfinished_tasks + len(tasks) > HELD_TASKS_MAX:
                raise ExecutorFull(
                    f"cannot accept {len(tasks)} tasks: the executor already holds {self.unfinished_tasks}, and the "
                    f"limit is {HELD_TASKS_MAX}; use room() to see how many to offer"
                )
            self._put(tasks)

    def offer_again(self, tasks: Sequence[Task]) -> None:
        """Requeue tasks that have just ended and must run again, ignoring the limit. Owner thread only."""
        if tasks:
            with self._changed:
                self._put(tasks)

    def _put(self, tasks: Sequence[Task]) -> None:
        """Queue and count an offer, and wake the owner thread. The caller holds the lock."""
        self.unfinished_tasks += len(tasks)
        self._unaccounted += len(tasks)
        counts = [(_HANDLER_KIND(tasks[0]), 1)] if len(tasks) == 1 else list(Counter(map(_HANDLER_KIND, tasks)).items())
        if isinstance(tasks, CheckRequests):  # a check is scheduled like a handler, under a name of its own
            counts = [((check_name(handler), kind), count) for (handler, kind), count in counts]
        self._offers.append((len(tasks), counts))
        # Copy the list, because the caller may reuse it.
        self._inbox.append(tasks if isinstance(tasks, tuple) else tuple(tasks))
        self._wake()

    def room(self, lane: Lane) -> int:
        """Return how many more tasks the lane wants."""
        with self._changed:
            wanted = self._rooms.get(lane, 0) - self._unaccounted if self.is_open else 0
            return max(0, min(wanted, HELD_TASKS_MAX - self.unfinished_tasks))

    def rooms(self) -> dict[Lane, int]:
        return {lane: self.room(lane) for lane in Lane}

    def capacity(self, find: Callable[[str, str], Profile]) -> Capacity:
        """Return how many more tasks each handler wants, according to the latest snapshot and the offers since.

        `find(handler, kind)` returns how such tasks are scheduled.
        """
        with self._changed:
            offered = [each for _, counts in self._offers for each in counts]
            return Capacity(
                self._snapshot if self.is_open else _CLOSED, find, offered, HELD_TASKS_MAX - self.unfinished_tasks
            )

    def post(self, command: Callable[[], None]) -> None:
        """Queue a command for the owner thread, or run it directly if that thread was never started.

        Raises `ExecutorStopped` if the thread has ended, and `ExecutorFull` if too many commands are pending.
        """
        if self._owner is None:
            command()
            return
        with self._changed:
            if not self.is_open:
                raise ExecutorStopped("this executor has stopped; create a new one")
            if self._commands >= COMMANDS_MAX:
                raise ExecutorFull(f"the executor already has {COMMANDS_MAX} pending commands; call it less often")
            self._commands += 1
            self._inbox.append(command)
            self._wake()

    def call(self, function: Callable[[], T]) -> T:
        """Run a function on the owner thread and return its result. If that thread is not running, call it directly."""
        if self._owner is None or self._owner is threading.current_thread():
            return function()
        result: Future[T] = Future()

        def run() -> None:
            try:
                result.set_result(function())
            except Exception as error:
                result.set_exception(error)

        try:
            self.post(run)
        except ExecutorStopped:
            self._owner.join(ANSWER_S)
            return function()
        for _ in range(WAIT_SLICES):
            if wait([result], ANSWER_S / WAIT_SLICES).done:
                return result.result()
        raise ExecutorError(
            f"the executor thread did not respond within {ANSWER_S:g} s; check whether one of its callbacks is blocking"
        )

    def _wake(self) -> None:
        if not self._is_signaled:
            self._is_signaled = True
            os.eventfd_write(self.fd, 1)

    # For the owner thread.

    def take(self) -> list[Item]:
        """Remove and return all queued items. Call this after every wakeup."""
        with self._changed:
            if self._is_signaled:
                self._is_signaled = False
                with contextlib.suppress(BlockingIOError):
                    os.eventfd_read(self.fd)
            inbox, self._inbox, self._commands = self._inbox, [], 0
            return inbox

    def publish(self, rooms: Mapping[Lane, int], *, accepted: int, ended: int, snapshot: Snapshot = _CLOSED) -> None:
        """Publish new figures for `room` and `capacity`.

        Since the last call, the owner thread has taken `accepted` tasks from the inbox, which the new figures include,
        and `ended` tasks have finished.
        """
        with self._changed:
            self._rooms, self._snapshot = rooms, snapshot
            self._unaccounted -= accepted
            # Drop the oldest offers, whose sizes add up to `accepted`.
            while self._offers and self._offers[0][0] <= accepted:
                accepted -= self._offers.popleft()[0]
            self.unfinished_tasks -= ended
            if ended:
                self._changed.notify_all()

    def close(self) -> list[Item]:
        """Stop accepting items, and return those that are still queued."""
        with self._changed:
            self.is_open = False
            self._changed.notify_all()
        return self.take()

    def release(self) -> None:
        """Close the eventfd. Call this after `close`, once no selector uses the descriptor."""
        self._close_fd()

    def wait_until_empty(self) -> None:
        """Block until the executor holds no tasks or the intake is closed."""
        with self._changed:
            self._changed.wait_for(lambda: not self.is_open or not self.unfinished_tasks)
