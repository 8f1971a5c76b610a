"""A worker's executor, as its node sees it: calls become messages, and the worker's reports become callbacks.

`capacity` needs no message. The worker reports its executor's snapshot and describes its handlers, and the proxy runs
the executor's own calculation on them.

The worker is not trusted beyond its tasks. Whatever it reports about another key is ignored.
"""

from __future__ import annotations

import math
import secrets
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import Future
from itertools import count
from typing import Protocol, cast

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.flow.adoption import Ticket, seal_ticket
from quorate.cluster.node.flow.inbox import Acknowledgments, FlowInbox
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.members.workers_table import Registration
from quorate.cluster.node.task_logs.log_writer import NodeLogs
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.protocol import Description, HandlerKind, Report, Room, ToWorker
from quorate.executor import (
    PAYLOAD_BYTES_MAX,
    Answer,
    Capacity,
    CheckResult,
    ExecutorError,
    Handler,
    Lane,
    Limits,
    LogKind,
    LogRow,
    Obstacle,
    ObstacleKind,
    Outcome,
    Status,
    Task,
    TaskPlace,
)
from quorate.executor.internal_api import (
    NOTE_CHARS_MAX,
    RUN_BITS,
    TRACEBACK_CHARS_MAX,
    Profile,
    RunLog,
    RunningTask,
    Snapshot,
    check_name,
)

ANSWER_S = 1.0
QUESTIONS_MAX = 100  # beyond this, the oldest are given up
PROFILES_MAX = 50_000
RUNNING_MAX = 20_000
SETTLE_S = 0.1  # the least time between two `Settled` messages
OUTPUT_CHARACTERS_MAX = 20_000
SHARED_BYTES_MIN = 256  # larger arguments are sent only as part of the ticket
_TASK_BYTES = 200  # without its arguments and its ticket
_UNDESCRIBED = Obstacle(ObstacleKind.SLOTS, detail=Lane.CPU_SHORT)


class Outgoing(Protocol):
    def put(self, messages: Iterable[ToWorker]) -> None:
        """Send messages in order, without waiting. They are dropped if the connection has ended."""


class ExecutorProxy:
    """Implements `AnyExecutor`. The flow thread calls `flush` after each turn, and any thread may call the rest.

    Args:
        handlers: The worker's declarations.
        registration: Its session, and the key for its tickets.
        revision: See `Hello.revision`.
        outgoing: The connection.
        inbox: Receives the outcomes.
        reports: Receives the progress.
        logs: Receives the tasks' logs.

    Attributes:
        life: The worker's tasks in flight. Set it before any other use.
        is_leaving: Set this when the worker shuts down. `Settled`, which it needs to exit, is then sent immediately.
    """

    life: TaskLife

    def __init__(
        self,
        handlers: Mapping[str, Handler],
        registration: Registration,
        revision: int,
        outgoing: Outgoing,
        inbox: FlowInbox,
        reports: TaskReports,
        logs: NodeLogs,
    ) -> None:
        self.handlers = handlers
        self.is_leaving = False
        self.waiting_tasks: tuple[int, ...] = ()
        self._registration = registration
        self._revision = revision
        self._outgoing = outgoing
        self._inbox = inbox
        self._reports = reports
        self._logs = logs
        self._lock = threading.Lock()
        self._unsent: list[ToWorker] = []  # from the current turn
        self._open: dict[int, bool] = {}  # the runs (True) and checks (False) whose outcomes are due, by key
        self._unsettled: set[int] = set()  # the runs that have ended, and that the worker still holds
        self._offers: deque[tuple[float, list[int]]] = deque()  # the times and keys, until `take_offered`
        self._next_settle_s = math.inf  # until the first turn has ended, `life` lacks the adopted runs
        self._snapshot, self._total_room = Snapshot(), 0
        self._sent = 0  # the number of tasks and checks
        self._unaccounted: deque[tuple[int, Counter[HandlerKind]]] = deque()  # by offer: `_sent` after it, and counts
        self._profiles: dict[HandlerKind, Profile] = {}
        self._undescribed: dict[HandlerKind, bool] = {}  # each with whether the worker has been asked
        self._expected: dict[HandlerKind, int] = {}
        self._numbers = count(1)
        self._questions: dict[int, Future[protocol.Reply]] = {}

    def __len__(self) -> int:
        return len(self._open)

    def adopt(self, keys: Iterable[int]) -> None:
        """Expect the outcomes of runs that another host has sent."""
        self._open |= dict.fromkeys(keys, True)

    # Calls of the flow thread, whose messages are sent together.

    def capacity(self) -> Capacity:
        with self._lock:
            offered = [each for _, counts in self._unaccounted for each in counts.items()]
            total = self._total_room - sum(tasks for _, tasks in offered)
            return Capacity(self._snapshot, self._profile, offered, total)

    def _profile(self, handler: str, kind: str) -> Profile:
        """Return a profile. Until the worker has described it, the tasks have no room."""
        if (profile := self._profiles.get((handler, kind))) is not None:
            return profile
        self._undescribed.setdefault((handler, kind), False)
        return Profile((handler, kind), None, Lane.CPU_SHORT, blocker=_UNDESCRIBED)

    def offer(self, tasks: Sequence[Task]) -> None:
        keys = [task.seq for task in tasks]
        self._offers.append((time.monotonic(), keys))
        if not self._revision:  # a worker of 0.7 expects a lease with every task
            tasks = [task._replace(lease=self._registration.session) for task in tasks]
        tickets = list(map(self._ticket, keys, self.life.records(keys)))
        self._send_tasks(tasks, tickets, Counter([(task.handler, task.kind) for task in tasks]))

    def _ticket(self, key: int, record: Record) -> bytes:
        attempt, session = self.life.claim_of(key)
        claim = attempt or 1, session or self._registration.session
        return seal_ticket(Ticket(key, *claim, record.origin.queue, record.value, attempt > 0), self._registration.seal)

    def check(self, tasks: Sequence[Task]) -> None:
        self._send_tasks(tasks, [], Counter([(check_name(task.handler), task.kind) for task in tasks]))

    def _send_tasks(self, tasks: Sequence[Task], tickets: list[bytes], counts: Counter[HandlerKind]) -> None:
        clocks, keys = (time.monotonic(), wall_clock_ms()), [task.seq for task in tasks]
        sizes = [_TASK_BYTES + len(ticket) for ticket in tickets] or [
            _TASK_BYTES + len(task.arguments) + len(task.metadata) + len(task.after) for task in tasks
        ]
        with self._lock:
            self._sent += len(tasks)
            self._unaccounted.append((self._sent, counts))
            self._open |= dict.fromkeys(keys, bool(tickets))
            self._unsettled.difference_update(keys)  # the worker would forget the new run instead
            self._unsent += (self._run(list(tasks[part]), tickets[part], *clocks) for part in protocol.parts(sizes))

    def _run(self, tasks: list[Task], tickets: list[bytes], monotonic_s: float, wall_ms: int) -> protocol.Run:
        arguments_at = {}
        for index, ticket in enumerate(tickets if self._revision else ()):
            arguments = tasks[index].arguments
            if len(arguments) >= SHARED_BYTES_MIN and (start := ticket.find(arguments)) >= 0:
                tasks[index], arguments_at[index] = (
                    tasks[index]._replace(arguments=b""),
                    (start, start + len(arguments)),
                )
        if not self._revision:  # a worker of 0.7 refuses the last field, `tags`
            tasks = [cast(Task, task[:-1]) for task in tasks]
        return protocol.Run(tasks, tickets, monotonic_s, wall_ms, arguments_at)

    @property
    def oldest_offer_s(self) -> float:
        while self._offers and self._open.keys().isdisjoint(self._offers[0][1]):
            self._offers.popleft()
        return self._offers[0][0] if self._offers else math.inf

    def take_offered(self, until_s: float) -> list[int]:
        keys: list[int] = []
        while self._offers and self._offers[0][0] <= until_s:
            keys += filter(self._open.get, self._offers.popleft()[1])
        return keys

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None:
        """Pass on the backlog if it has doubled or halved."""
        magnitudes = {name: tasks.bit_length() for name, tasks in waiting.items() if tasks}
        if magnitudes != self._expected:
            self._expected = magnitudes
            with self._lock:
                self._unsent.append(protocol.Expect({name: waiting[name] for name in magnitudes}))

    def hold(self, lease: int, until_s: float) -> None:
        """Do nothing, because the worker counts the lease on its own clock."""

    def flush(self, now: float) -> None:
        if self._next_settle_s == math.inf or self.is_leaving:
            self._next_settle_s = now
        if names := [name for name, is_asked in list(self._undescribed.items()) if not is_asked]:
            self._undescribed |= dict.fromkeys(names, True)
            self.send(protocol.Describe(names))
        elif self._unsent or (self.is_leaving and self._unsettled):
            self.send()

    # Calls of any thread.

    def send(self, *messages: ToWorker) -> None:
        """Send these messages after any that are waiting, and tell the worker which runs it may forget."""
        with self._lock:
            unsent, self._unsent = [*self._unsent, *messages], []
            if self._unsettled and (now := time.monotonic()) >= self._next_settle_s:
                self._next_settle_s = now + SETTLE_S
                if keys := [key for key in self._unsettled if key not in self.life]:
                    unsent.append(protocol.Settled(keys))
                self._unsettled.difference_update(keys)
            self._outgoing.put(unsent)

    def tune(self, limits: Limits) -> None:
        self.send(protocol.Tune(limits))

    def return_queued(self, *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()) -> None:
        if self._open:
            self.send(protocol.Return(list(handlers), list(lanes)))

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None:
        self.send(protocol.Stop(list(seqs), kill_after_s))

    def report_running(self, receive: Callable[[list[RunningTask]], None]) -> None:
        answer = self._ask(lambda number: protocol.AskRunning(number, RUNNING_MAX))
        answer.add_done_callback(lambda _: None if answer.cancelled() else receive(self._own(answer.result().running)))

    def longest(self, count: int) -> list[RunningTask]:
        """Return the longest-running tasks, or none if the worker does not answer."""
        answer = self._answer(lambda number: protocol.AskRunning(number, count)) if self._open else None
        return [] if answer is None else self._own(answer.running)

    def ask_runners(self, reasons: int) -> Future[protocol.Reply] | None:
        """Ask for the worker's processes and latest decisions. Return None for a worker of 0.7, which cannot tell."""
        return self._ask(lambda number: protocol.AskRunners(number, reasons)) if self._revision else None

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        answer = self._answer(lambda number: protocol.AskPlace(number, seq, handler, kind))
        return (answer and answer.place) or TaskPlace()

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]:
        """Raise `ExecutorError` if the worker does not answer."""
        if not self._open:
            return dict.fromkeys(handlers, (0, 0))
        if (answer := self._answer(lambda number: protocol.AskUse(number, list(handlers)))) is None:
            raise ExecutorError("the worker does not answer")
        return {name: answer.use.get(name, (0, 0)) for name in handlers}

    def _own(self, tasks: Iterable[RunningTask]) -> list[RunningTask]:
        return [task for task in tasks if task.key in self._open and 0 <= task.running_s < math.inf]

    def _ask(self, question: Callable[[int], protocol.Question]) -> Future[protocol.Reply]:
        number, answer = next(self._numbers), Future[protocol.Reply]()
        with self._lock:
            self._questions[number] = answer
            self._questions.pop(number - QUESTIONS_MAX, None)
        self.send(question(number))
        return answer

    def _answer(self, question: Callable[[int], protocol.Question]) -> protocol.Reply | None:
        try:
            return self._ask(question).result(ANSWER_S)
        except TimeoutError:
            return None

    # The worker's messages.

    def answered(self, answer: protocol.Reply) -> None:
        with self._lock:
            asked = self._questions.pop(answer.number, None)
        if asked is not None:
            asked.set_result(answer)

    def reported(self, report: Report) -> None:
        """Apply a report, in the order in which an executor calls its callbacks."""
        is_open = self._open.__contains__
        if report.room is not None and self._update_room(report.room, report):
            self._inbox.wake()
        if keys := [key for key in report.acknowledged if self._open.get(key)]:
            self._inbox.put(Acknowledgments(keys))
        if report.log:
            self._logs.add([part for part in report.log if is_open(part.key)])
        if report.progress:
            own = (
                each for each in report.progress if is_open(each.key) and math.isfinite(each.done + (each.total or 0))
            )
            self._reports.progressed([each._replace(note=each.note[:NOTE_CHARS_MAX]) for each in own])
        if costs := [(key, cost) for key, cost in report.costs if is_open(key)]:
            self._inbox.corrected(costs)
        if keys := self._close([key for key in report.done if self._open.get(key)]):
            self._reports.ended(keys)
            self._inbox.ran(report.run_times)
            self._inbox.done(keys)
        if report.outcomes:
            self._ended(report.outcomes)

    def return_all(self) -> None:
        """End the runs and checks that are still open, because the worker's executor has stopped without them."""
        self._ended([Outcome(key, key, Status.RETURNED) for key in list(self._open)])

    def _ended(self, reported: Iterable[Outcome]) -> None:
        by_key = {one.seq: (_of_run if self._open.get(one.seq) else _of_check)(one) for one in reported}
        if outcomes := [by_key[key] for key in self._close(by_key)]:
            if not self._revision:
                self._log_final_output(outcomes)
            self._reports.ended(outcome.key for outcome in outcomes)
            self._logs.pass_on(outcomes, self._inbox.ended)

    def _log_final_output(self, outcomes: Iterable[Outcome]) -> None:
        """Store the output in these outcomes as their logs, because a worker of 0.7 sends no others."""
        for outcome in outcomes:
            if outcome.output:
                key, now_ms = outcome.key, wall_clock_ms()
                log = RunLog(key, key, self.life.claim_of(key)[0] or 1, secrets.randbits(RUN_BITS))
                log.add(LogRow(LogKind.OUTPUT.value, now_ms, outcome.output.encode()))
                log.end(outcome.status.value, now_ms)
                self._logs.add(log.take())

    def _update_room(self, room: Room, report: Report) -> bool:
        """Return whether tasks may be able to start now that could not before."""
        if report.forgets or len(self._profiles) > PROFILES_MAX:
            self._profiles, self._undescribed = {}, {}
        profiles = {name: _profile_of(each) for name, each in report.descriptions.items()}
        is_same = all(
            (old := self._profiles.get(name)) is not None and new._replace(mean_s=old.mean_s) == old
            for name, new in profiles.items()
        )
        self._profiles |= profiles
        for name in profiles:
            self._undescribed.pop(name, None)
        with self._lock:
            before, self._snapshot, self._total_room = self._snapshot, _snapshot_of(room), room.total
            self.waiting_tasks = room.waiting_tasks
            while self._unaccounted and self._unaccounted[0][0] <= room.received:
                self._unaccounted.popleft()
            has_grown = self._snapshot.may_have_more_room_than(before)
        return not is_same or (has_grown and self._inbox.needs_room())

    def _close(self, keys: Iterable[int]) -> list[int]:
        """Return those of the keys whose outcomes were due, and accept no further ones for them."""
        with self._lock:
            closed = {key: self._open.pop(key) for key in keys if key in self._open}
            self._unsettled.update(filter(closed.get, closed))
        return list(closed)


def _of_check(outcome: Outcome) -> Outcome:
    answer, why = outcome.checked or (Answer.UNKNOWN, "the worker has sent no answer")
    return Outcome(outcome.seq, outcome.seq, outcome.status, checked=CheckResult(answer, why[:TRACEBACK_CHARS_MAX]))


def _of_run(outcome: Outcome) -> Outcome:
    """Return the outcome within the bounds that an executor guarantees."""
    key, _, status, result, error, traceback, wall_s, cpu_s, output, fault, _ = outcome
    sizes = len(result or b""), len(fault.next_arguments or b"") + len(fault.next_after) if fault else 0
    if max(sizes) > PAYLOAD_BYTES_MAX or not 0 <= wall_s < 1e9 or not 0 <= ((fault and fault.after_s) or 0) < math.inf:
        return Outcome(key, key, Status.FAILED, error="the worker has reported an invalid outcome")
    error, traceback = error and error[:TRACEBACK_CHARS_MAX], traceback and traceback[-2 * TRACEBACK_CHARS_MAX :]
    return Outcome(
        key, key, status, result, error, traceback, wall_s, cpu_s, output and output[-OUTPUT_CHARACTERS_MAX:], fault
    )


def _snapshot_of(room: Room) -> Snapshot:
    return Snapshot(**{name: getattr(room, name) for name in Snapshot._fields})


def _profile_of(description: Description) -> Profile:
    return Profile(**{name: getattr(description, name) for name in Profile._fields})
