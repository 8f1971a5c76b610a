"""A worker's side of its session: carries out the host's messages in the executor, and decides what to send back.

Three threads call it: one receives, one sends, and the executor's own thread reports. `worker.py` moves the messages.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import assert_never

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.values.timings import KILL_AFTER_S, LEASE_MARGIN_S
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.protocol import FromWorker, Reply, Report, ToWorker, WorkerStatus
from quorate.cluster.worker.health import HandedBack
from quorate.cluster.worker.held_runs import HeldRuns, returned
from quorate.cluster.worker.interface import WorkerExecutor
from quorate.cluster.worker.rooms import Rooms
from quorate.executor import ExecutorFull, ExecutorStopped, Lane, LogPart, Outcome, Progress, Status, Task

BEATS_MAX = 50  # an older one would give a lease that has ended
LOOK_S = 0.1  # under a backlog, the room is examined this often, because the executor does not report every change
CLOCK_ERROR_MS = 1000  # a smaller difference to the host's wall clock is taken for the delay of the message

_log = logging.getLogger(__name__)


class WorkerSession:
    """`new_executor` creates the executor, given its callbacks as keyword arguments.

    Attributes:
        changed: Guards all state. It is notified when there may be something to send.
        number: The session's number in the ledger, or 0 before the first `Welcome`.
        lease_s: The length of a lease.
        renewed_s: When the lease was last renewed.
        is_attached: Whether the host of the current connection has accepted the worker.
        is_closing: Set this once the executor has stopped.
    """

    def __init__(self, new_executor: Callable[..., WorkerExecutor]) -> None:
        self.changed = threading.Condition()
        self.number = 0
        self.lease_s = 0.0
        self.renewed_s = -math.inf
        self.is_attached = self.is_closing = False
        self.runs = HeldRuns()
        self.handed_back = HandedBack()
        self._leased_until_s = -math.inf
        self._rooms = Rooms()
        self._beats: deque[tuple[int, float]] = deque(maxlen=BEATS_MAX)  # with the time of each
        self._unsent: list[FromWorker] = []
        self._run_s: dict[int, float] = {}
        self._has_backlog = self._is_room_due = False
        self._next_look_s = 0.0
        self.executor = new_executor(
            on_outcomes=self._ended,
            on_done=self._done,
            on_run_times=self._run_s.update,
            on_costs=lambda costs: self.send(Report(costs=costs)),
            on_progress=self._progressed,
            on_log=self._logged,
            on_capacity=self._room_changed,
        )

    @property
    def has_lease(self) -> bool:
        return time.monotonic() < self._leased_until_s

    @property
    def may_close(self) -> bool:
        """Whether the session is to be closed, and that would lose no outcome."""
        return self.is_closing and self.is_attached and not (self.runs.has_unfinished or self.runs.unrecorded())

    def acknowledged(self, keys: list[int]) -> None:
        """Tell the host that these runs have started and must never be repeated. Any thread may call this.

        Call it before the runs' outcomes are reported. A run that is then lost is abandoned instead of redelivered.
        """
        with self.changed:
            self.runs.acknowledged(keys)
            self.changed.notify_all()

    # The executor's thread.

    def _ended(self, outcomes: list[Outcome]) -> None:
        with self.changed:
            for outcome in outcomes:
                if outcome.status is Status.RETURNED and outcome.error and outcome.checked is None:
                    self.handed_back.add(self.runs.handler_of(outcome.seq), outcome.error, time.monotonic())
                elif outcome.status is Status.DONE and self.handed_back:
                    self.handed_back.succeeded([self.runs.handler_of(outcome.seq)])
            self.runs.ended(outcomes)
            self.changed.notify_all()

    def _done(self, keys: list[int]) -> None:
        with self.changed:
            if self.handed_back:
                self.handed_back.succeeded(map(self.runs.handler_of, keys))
            self.runs.done(keys, self._run_s)
            self._run_s.clear()
            self.changed.notify_all()

    def _progressed(self, reports: list[Progress]) -> None:
        self.send(Report(progress=reports))

    def _logged(self, parts: list[LogPart]) -> None:
        with self.changed:
            self.runs.logged(parts)
            self.changed.notify_all()

    def _room_changed(self) -> None:
        with self.changed:
            self._is_room_due = True
            self.changed.notify_all()

    # Sending.

    def send(self, *messages: FromWorker) -> None:
        """Queue messages for the current host, or drop them without one."""
        with self.changed:
            if self.is_attached:
                self._unsent += messages
                self.changed.notify_all()

    def next_beat(self, status: WorkerStatus | None = None) -> protocol.Beat:
        """Return a request for a renewal, which the caller sends now."""
        with self.changed:
            number = self._beats[-1][0] + 1 if self._beats else 1
            self._beats.append((number, time.monotonic()))
            return protocol.Beat(number, status)

    def wait_s(self) -> float | None:
        """Return how long the sender may sleep before it calls `take_messages`, or None for as long as it likes."""
        if not self.is_attached:
            return None
        if self._unsent or self._is_room_due or self.runs.has_unreported:
            return 0.0
        return max(0.0, self._next_look_s - time.monotonic()) if self._has_backlog or self.handed_back else None

    def take_messages(self) -> list[FromWorker]:
        """Return what is due. The caller holds `changed`."""
        now, executor, runs = time.monotonic(), self.executor, self.runs
        messages, self._unsent = self._unsent, []
        outcomes = runs.take_reports()
        if outcomes or self._is_room_due or now >= self._next_look_s:
            self._is_room_due, self._next_look_s = False, now + LOOK_S
            blocked = self.handed_back.blocked(now)
            # The room goes first, so that the host has it when an outcome wakes its dispatcher.
            if room := self._rooms.report(executor.capacity(), executor.waiting_tasks, runs.active, blocked):
                messages.append(room)
            runs.active.clear()
        return [*messages, *outcomes]

    # Receiving.

    def welcomed(self, welcome: protocol.Welcome, hello_s: float) -> None:
        """Start to work for a new host. `hello_s` is when the `Hello` was sent."""
        with self.changed:
            if welcome.session != self.number:
                self._leased_until_s = -math.inf
            self.number, self.lease_s = welcome.session, welcome.lease_s
            self._renew(hello_s)
            self.runs.host_takes_logs = bool(welcome.revision)
            if orphans := self.runs.adopted(welcome.adopted):
                self._stop(orphans, KILL_AFTER_S)
            self._rooms, self._unsent = Rooms(), []
            self.is_attached = self._is_room_due = True
            self.changed.notify_all()

    def detached(self) -> None:
        with self.changed:
            self.is_attached = self._has_backlog = False
            self.executor.expect({})
            self.changed.notify_all()

    def receive(self, message: ToWorker) -> None:
        """Carry out a `Lease`, or any message that follows the `Welcome`."""
        with suppress(ExecutorStopped):  # it has returned or interrupted all its tasks
            if isinstance(message, protocol.Question):
                self.send(self._answer(message))  # without the lock, for which the executor's thread may be waiting
            else:
                with self.changed:
                    self._carry_out(message)

    def _carry_out(self, message: ToWorker) -> None:
        match message:
            case protocol.Run():
                self._run(message)
            case protocol.Settled(keys=keys):
                self.runs.settled(keys)
                if self.is_closing:
                    self.changed.notify_all()
            case protocol.Lease(beat=beat):
                self._renew(dict(self._beats).get(beat, -math.inf))
            case protocol.Echo():
                self.executor.hold(self.number, self._leased_until_s)
            case protocol.Expect(waiting=waiting):
                self._has_backlog = bool(waiting)
                self.executor.expect(waiting)
                self.changed.notify_all()
            case protocol.Describe(handler_kinds=handler_kinds):
                self._rooms.asked.update(handler_kinds)
                self._room_changed()
            case protocol.Stop(keys=keys, kill_after_s=kill_after_s):
                self.runs.stopped(keys)
                self._stop(keys, kill_after_s)
            case protocol.Return(handlers=handlers, lanes=lanes):
                self.executor.return_queued(handlers=handlers, lanes=lanes)
            case protocol.Tune(limits=limits):
                self.executor.tune(limits)
            case protocol.Tell(labels=labels):
                self.executor.tell(labels)
            case _:
                _log.warning("unexpected_message type=%s", type(message).__name__)

    def _run(self, run: protocol.Run) -> None:
        self._rooms.received += len(run.tasks)
        tasks = self.runs.add(_tasks_of(run), run.tickets)
        try:
            (self.executor.offer if run.tickets else self.executor.check)(tasks)
        except (ExecutorFull, ExecutorStopped):
            self.runs.ended(returned(task, is_check=not run.tickets) for task in tasks)
        if self.runs.has_unreported:
            self.changed.notify_all()

    def _answer(self, question: protocol.Question) -> Reply:
        match question:
            case protocol.AskRunning(number=number, count=count):
                return Reply(number, running=self.executor.longest(count))
            case protocol.AskUse(number=number, handlers=handlers):
                return Reply(number, use=dict(self.executor.use(handlers)))
            case protocol.AskPlace(number=number, key=key, handler=handler, kind=kind):
                return Reply(number, place=self.executor.place(key, handler, kind))
            case protocol.AskRunners(number=number, reasons=count):
                now_s, latest = time.monotonic(), self.executor.reasons()[-count:] if count else ()
                reasons = [replace(each, at_s=each.at_s - now_s) for each in latest]
                return Reply(number, runners=list(self.executor.statistics().runners), reasons=reasons)
            case _:
                assert_never(question)

    # The lease.

    def _renew(self, asked_s: float) -> None:
        if (until_s := asked_s + self.lease_s) > self._leased_until_s:
            self._leased_until_s, self.renewed_s = until_s, time.monotonic()
            self.executor.hold(self.number, until_s)

    def watch_lease(self) -> float:
        """If the lease is about to end, return the queued tasks and interrupt the runs that need it.

        Return the seconds until that may next be necessary.
        """
        with self.changed:
            if (left_s := self._leased_until_s - LEASE_MARGIN_S - time.monotonic()) > 0:
                return left_s
            if self.runs.has_unfinished:
                with suppress(ExecutorStopped):
                    self.executor.return_queued(lanes=list(Lane))
            if keys := self.runs.lose_lease():
                _log.warning(
                    "lease_ending tasks=%d: interrupting them, because no node has renewed the lease", len(keys)
                )
                self._stop(keys, KILL_AFTER_S)
            return math.inf

    def _stop(self, keys: Sequence[int], kill_after_s: float | None) -> None:
        with suppress(ExecutorStopped):
            self.executor.return_or_interrupt(keys, kill_after_s=kill_after_s)


def _tasks_of(run: protocol.Run) -> list[Task]:
    """Return the tasks with their arguments, and with their times converted from the host's clocks."""
    offset_s, offset_ms = time.monotonic() - run.monotonic_s, wall_clock_ms() - run.wall_ms
    offset_ms *= abs(offset_ms) > CLOCK_ERROR_MS
    return [
        task._replace(
            arguments=run.tickets[index][slice(*at)] if (at := run.arguments_at.get(index)) else task.arguments,
            stored_s=task.stored_s and task.stored_s + offset_s,
            expires_ms=task.expires_ms and task.expires_ms + offset_ms,
        )
        for index, task in enumerate(run.tasks)
    ]
