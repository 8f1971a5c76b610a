"""The node's side of one remote worker, in the place of a worker process (shell).

Used by the owner thread only; nothing here waits. It outlives its streams: `remote_session.py` decides what counts. What the worker sends
comes out as the messages that a worker process would have sent, so that the rest of the executor need not know the difference.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from operator import itemgetter

from quorate.executor.context import NOTE_CHARS_MAX
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Source
from quorate.executor.ipc.frames import Message
from quorate.executor.remote_workers import workers_pb2 as pb
from quorate.executor.remote_workers.remote_session import GIVE_UP_S, SILENCE_S, RemoteSession, SessionState
from quorate.executor.remote_workers.wire import PROTOCOL, as_messages, run_message, timeouts_s
from quorate.executor.remote_workers.worker_stream import WorkerStream
from quorate.executor.runners.messages import ResultRow
from quorate.executor.runners.runner import Runner
from quorate.executor.runners.verdicts import KillReason, verdicts_on
from quorate.executor.task import Form, Status, Task

FAREWELL_S = 2.0  # for a drained worker to learn that all it sent was received, and to hang up itself

_number = itemgetter(0)


class RemoteRunner(Runner):
    """`token`: a worker that knows it can come back as this one. `received`: what it sent and was not passed on yet."""

    form = Form.THREADS  # many at once, and none can be killed

    def __init__(
        self,
        number: int,
        source: Source,
        handlers: Iterable[Handler],
        hello: pb.WorkerHello,
        stream: WorkerStream,
        now: float,
        return_s: float,
    ) -> None:
        super().__init__(number, f"the remote worker {hello.name or number!r}", source, hello.slots)
        self.token = secrets.token_urlsafe(24)
        self.session = RemoteSession(hello.slots, now, return_s)
        self.received: list[Message] = []
        self.is_ready = True
        self.is_leaving = False
        self._handlers = {handler.name: handler for handler in handlers}
        for check in [handler.check_handler() for handler in handlers]:
            if check is not None:
                self._handlers[check.name] = check
        self._stream = stream
        self._lease = (0, 0.0)
        self._beat = (0, now)  # the last heartbeat, and when it came
        self._cancelled: set[int] = set()
        self._recalled: set[int] = set()

    @property
    def is_alive(self) -> bool:
        return self.session.state is not SessionState.GONE

    # What the executor tells it.

    def send(self, first: int, tasks: Sequence[Task]) -> None:
        limits_s = timeouts_s(tasks, self._handlers)
        self.session.sent(first, limits_s)
        # Reckoned anew each time, as wall clocks are set.
        beat_came_s = time.time() - (time.monotonic() - self._beat[1])
        self._put(partial(run_message, first, tasks, limits_s, beat_came_s))

    def cancel(self, number: int) -> None:
        self._cancelled.add(number)
        self._put(lambda: pb.ToWorker(cancel=pb.TaskNumbers(numbers=[number])))

    def recall(self, numbers: Sequence[int]) -> None:
        self._recalled.update(numbers)
        self._put(lambda: pb.ToWorker(recall=pb.TaskNumbers(numbers=numbers)))

    def drain(self, now: float) -> None:
        """It finishes what it has, and comes again as another."""
        if self.draining_s is None:
            self.draining_s = now
            self._put(lambda: pb.ToWorker(drain=pb.Drain()))

    def hold(self, lease: int, until_s: float) -> None:
        """Another lease is told at once, another time with the answer to its next heartbeat."""
        is_new = self._lease[0] != lease
        self._lease = lease, until_s
        if is_new:
            self._tell_lease()

    def kill(self, why: KillReason) -> None:
        """Because of one task, the node waits for that one no longer. Else it waits no longer for the worker."""
        if why.number is not None:
            self._give_up(why.number, why.status, why.why)
        elif self.killed is None:
            self.killed = why
            self.end()

    def end(self) -> None:
        self.session.end()
        self._stream.close(self.how_it_ended)

    def _give_up(self, number: int, status: Status, why: str) -> None:
        self.cancel(number)
        if self.session.give_up(number):
            error = f"{why}; {self.name} was asked to stop the task, but may still be running it"
            self.received.append(["abandoned", [[number, status.value, None, error, None, None, None, None]]])

    # What is seen of it.

    def running(self) -> list[tuple[int, float]]:
        return self.session.running(time.monotonic())

    def look(self, now: float) -> None:
        """As time goes by, it falls silent, or stays away for too long."""
        before = self.session.state
        for number in self.session.overdue(now):
            self._give_up(number, Status.TIMED_OUT, f"the task ran {GIVE_UP_S:g} s past its timeout")
        if self.session.is_stuck:
            why = "all of the worker's slots are occupied by tasks that do not stop"
            self.kill(KillReason(number=None, status=Status.LOST, why=why))
        is_late = self.draining_s is not None and now - self.draining_s > FAREWELL_S
        if is_late and not self.session.open_numbers:
            self.end()
        if self.session.looked(now) is not before:
            self._stream.close("the worker sent no message for too long")

    def settle(self, unanswered: Iterable[int]) -> list[tuple[int, Status]]:
        """How far it came is not known: whatever it had may have begun."""
        numbers = list(unanswered)
        return verdicts_on(numbers, begun=0, running=numbers, killed=self.killed)

    @property
    def how_it_ended(self) -> str:
        return "the worker disconnected and did not reconnect in time" if self.killed is None else self.killed.why

    def close(self) -> None:
        self.end()

    # What it sends.

    def came_back(self, numbers: Iterable[int], stream: WorkerStream, now: float) -> None:
        """On another stream. It is told again what it may have missed."""
        self._stream.close("the worker has reconnected on another stream")
        self._stream = stream
        missing = self.session.came_back(numbers, now)
        self.welcome(now, is_resumed=True)
        if missing:
            self.received.append(["recalled", missing])
        cancelled = self._cancelled & (self.session.open_numbers | self.session.given_up)
        if cancelled:
            self._put(lambda: pb.ToWorker(cancel=pb.TaskNumbers(numbers=sorted(cancelled))))
        if self.draining_s is not None:
            self._put(lambda: pb.ToWorker(drain=pb.Drain()))

    def stream_ended(self, stream: WorkerStream, now: float) -> None:
        """Only the latest stream counts."""
        if stream is self._stream:
            self.session.broke(now)
            if self.draining_s is not None and not self.session.open_numbers:
                self.session.end()

    def receive(self, message: pb.FromWorker, rows: Sequence[ResultRow], now: float) -> None:
        """`rows`: what `read_ends` made of the message, if it tells of ends."""
        self.session.spoke(now)
        match message.WhichOneof("word"):
            case "ended":
                counted, stopped = self.session.ended(message.ended.serial, rows)
                self.received += as_messages(counted, self._recalled)
                if self._cancelled or self._recalled:
                    numbers = list(map(_number, rows))
                    self._cancelled.difference_update(numbers)
                    self._recalled.difference_update(numbers)
                if stopped:
                    self.received.append(["stopped", stopped])
            case "beat":
                self._beat = message.beat.number, now
                self._tell_lease()
            case "progress" if message.progress.number in self.session.open_numbers:
                progress = message.progress
                total = progress.total if progress.HasField("total") else None
                note = progress.note[:NOTE_CHARS_MAX]
                self.received.append(["progress", progress.number, progress.done, total, note])
            case "leaving":
                self.is_leaving = True

    def welcome(self, now: float, *, is_resumed: bool) -> None:
        """The first message to it on a stream; and what it may do, before the first task comes."""
        welcome = pb.WorkerWelcome(
            protocol=PROTOCOL,
            session=self.token,
            is_resumed=is_resumed,
            silence_s=SILENCE_S,
            return_s=self.session.return_s,
        )
        self._put(lambda: pb.ToWorker(welcome=welcome))
        self._beat = 0, now
        self._tell_lease()

    # Within.

    def _tell_lease(self) -> None:
        """Counted from its last heartbeat: that came later than it was sent, so no delay makes the lease longer. And what needs a lease has
        ended when the node takes the worker for gone, which is `return_s` after its last message at the earliest."""
        number, came_s = self._beat
        lease, until_s = self._lease
        left_s = max(0.0, min(until_s - came_s, self.session.return_s))
        self._put(lambda: pb.ToWorker(beat=pb.NodeBeat(number=number, lease=lease, lease_left_s=left_s)))

    def _put(self, make: Callable[[], pb.ToWorker]) -> None:
        """While it has no stream nothing can be sent; when it comes back, what it does not know is sent again elsewhere."""
        self._stream.put(lambda: self._acknowledging(make()))

    def _acknowledging(self, message: pb.ToWorker) -> pb.ToWorker:
        message.heard = self.session.received
        return message
