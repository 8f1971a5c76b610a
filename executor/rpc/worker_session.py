"""The state machine for a remote worker's side of a session: its tasks, and which messages to send when.

A session outlasts the gRPC streams that carry it. On each new stream, the worker sends a hello and the node answers
with a welcome. The worker then resends its unacknowledged results. If the node no longer knows the session, its tasks
are dropped, because the node has already reassigned them.

This module does no I/O. `RemoteWorker` sends what `messages` returns, passes each incoming message to `receive`, and
carries out the instruction that `receive` returns.

The worker sends a heartbeat (`beat`) every second. The node's reply renews the lease.

A worker that wants to shut down tells the node that it is *leaving*. When the node tells a worker to *drain*, the
worker finishes its tasks and disconnects.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.limit import WORKER_CONCURRENCY
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc.unacknowledged import UnacknowledgedResults
from quorate.executor.running.remote_workers.wire import PROTOCOL, end_message, handler_terms
from quorate.executor.values.encoding.time_zones import join_zones
from quorate.executor.values.task import Level, Outcome, Progress, Task

BEAT_EVERY_S = 1.0
MESSAGE_RESULTS_MAX = 1_000  # results per message
MESSAGE_RESULT_BYTES = 4_000_000  # result bytes per message; the node accepts 16 MiB
RESULT_OVERHEAD_BYTES = 20_000  # rough bound on the error, traceback and output of one result


@dataclass(frozen=True, slots=True, kw_only=True)
class RunTasks:
    """Run `tasks`. For each task in `checks`, call its check, which tells whether its effect has already happened."""

    tasks: list[Task]
    checks: list[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class InterruptTasks:
    """Stop these tasks, whether or not they have started."""

    seqs: list[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceShutdown:
    """Notify these tasks that the node is shutting down, and interrupt them if `interrupt` is set."""

    seqs: list[int]
    interrupt: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ReturnTasks:
    """Return those of these tasks that have not started."""

    seqs: list[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldLease:
    """Allow tasks with this lease, and no other lease, to run until `until_s`."""

    lease: int
    until_s: float


WorkerInstruction = RunTasks | InterruptTasks | AnnounceShutdown | ReturnTasks | HoldLease


class WorkerSession:
    """The worker's side of a session.

    Each task has two IDs. Messages use its `number`, which the node assigns and which is unique only within a session.
    The worker's own executor uses its `seq`, which is never reused. Heartbeats are numbered separately.

    Attributes:
        wants_to_move: Set this to leave the node as soon as no task is unfinished. A new stream clears it.
    """

    def __init__(self, name: str, slots: int) -> None:
        self._name = name
        self._slots = slots
        self._results = UnacknowledgedResults()
        self._last_seq = 0
        self._number_by_seq: dict[int, int] = {}
        self._seq_by_number: dict[int, int] = {}
        self._unsent_results: list[pb.TaskEnd] = []
        self._costs: dict[int, int] = {}  # the unsent corrections, by task number
        self._progress: dict[int, Progress] = {}  # the latest report, by task number
        self._to_resend: list[pb.TasksEnded] = []
        self._beat_sent_s: dict[int, float] = {}  # when each heartbeat of this stream was sent, by its number
        self._acknowledged_s = 0.0  # when the last acknowledged heartbeat was sent
        self._last_beat_number = 0
        self._next_beat_s = 0.0
        self.wants_to_move = False
        self._is_leaving = self._is_leaving_sent = False
        self._has_welcome = self._is_draining = False

    # The stream.

    def connected(self, handlers: Iterable[Handler], now: float) -> pb.FromWorker:
        """Reset the state for a new stream and return its hello."""
        self._beat_sent_s = {0: now}
        self._acknowledged_s = self._next_beat_s = now
        self._last_beat_number = 0
        self._is_leaving_sent = self._has_welcome = self._is_draining = self.wants_to_move = False
        declared = [(each, [one for one in each.limits if one.name == WORKER_CONCURRENCY]) for each in handlers]
        hello = pb.WorkerHello(
            protocol=PROTOCOL,
            name=self._name,
            slots=min([self._slots, *(one.size for _, own in declared for one in own)]),
            handlers=[
                handler_terms(replace(each, limits=tuple(one for one in each.limits if one not in own)))
                for each, own in declared
            ],
            session=self._results.session,
            numbers=self._results.numbers(),
        )
        return pb.FromWorker(hello=hello)

    def receive(self, message: pb.ToWorker, epoch_s: float) -> WorkerInstruction | None:
        """Handle a message and return the resulting instruction, if any.

        `epoch_s` is the offset that converts a `time.monotonic` time to Unix time.
        """
        self._results.acknowledge(message.heard)  # the serial number of the last result message that arrived
        match message.WhichOneof("word"):  # the type of the message
            case "run":
                return self._run(message.run.tasks, epoch_s)
            case "welcome":
                self._has_welcome = True
                if not message.welcome.is_resumed:
                    return self._start_session(message.welcome.session)
                self._to_resend = self._results.messages()
            case "cancel" if message.cancel.is_shutdown:
                return AnnounceShutdown(seqs=self._seqs_of(message.cancel.numbers), interrupt=True)
            case "cancel":
                return InterruptTasks(seqs=self._seqs_of(message.cancel.numbers))
            case "recall":
                return ReturnTasks(seqs=self._seqs_of(message.recall.numbers))
            case "beat":  # the reply to the heartbeat with this number
                sent_s = self._beat_sent_s.get(message.beat.number)
                for earlier in [number for number in self._beat_sent_s if number < message.beat.number]:
                    del self._beat_sent_s[earlier]
                if sent_s is not None:
                    # Count from when the heartbeat was sent, so that network delay cannot extend a lease or postpone an
                    # expiry.
                    self._acknowledged_s = sent_s
                    if message.beat.lease:
                        until_s = sent_s + message.beat.lease_left_s
                        return HoldLease(lease=message.beat.lease, until_s=until_s)
            case "drain":
                self._is_draining = True
                self._next_beat_s = 0.0  # send a heartbeat now, because its reply acknowledges the results
                if message.drain.is_shutdown:
                    return AnnounceShutdown(seqs=self.unfinished_seqs, interrupt=False)
        return None

    def _start_session(self, session: str) -> InterruptTasks:
        """Start a new session and interrupt all tasks of the old one, which the node has forgotten."""
        dropped = self.unfinished_seqs
        self._results.begin(session)
        self._number_by_seq, self._seq_by_number = {}, {}
        self._costs, self._progress = {}, {}
        self._unsent_results, self._to_resend = [], []
        return InterruptTasks(seqs=dropped)

    def _run(self, runs: Sequence[pb.TaskRun], epoch_s: float) -> RunTasks:
        """Convert the node's tasks for the worker's executor, and give each a `seq`."""
        tasks: list[Task] = []
        checks: list[Task] = []
        self._results.started(run.number for run in runs)
        for run in runs:
            self._last_seq += 1
            self._number_by_seq[self._last_seq] = run.number
            self._seq_by_number[run.number] = self._last_seq
            expires_s = 0.0
            if run.HasField("expires_in_s"):
                # A Unix time. The node counts `expires_in_s` from the last heartbeat that it acknowledged.
                expires_s = epoch_s + self._acknowledged_s + run.expires_in_s
            task = Task(
                seq=self._last_seq,
                key=run.key,
                attempt=run.attempt,
                handler=run.handler,
                arguments=join_zones(run.arguments, run.zones),
                kind=run.kind,
                lease=run.lease,
                expires_ms=int(expires_s * 1000),
                answered=run.answered,
                trace=run.trace,
                metadata=run.metadata,
                setbacks=run.setbacks if run.HasField("setbacks") else None,
                level=min(run.level, Level.LOW) if run.HasField("level") else Level.NORMAL,
                tenant=run.tenant,
                after=run.after,
                failures=run.failures if run.HasField("failures") else None,
            )
            (checks if run.is_question else tasks).append(task)  # a "question" asks for the task's check
        return RunTasks(tasks=tasks, checks=checks)

    def _seqs_of(self, numbers: Iterable[int]) -> list[int]:
        return [self._seq_by_number[number] for number in numbers if number in self._seq_by_number]

    def leave(self) -> None:
        """Start a graceful shutdown, in which the node is asked to send no more tasks."""
        self._is_leaving = True

    @property
    def is_accepted(self) -> bool:
        """Whether the node has sent its welcome on the current stream."""
        return self._has_welcome

    @property
    def is_dismissed(self) -> bool:
        """Whether the node has asked the worker to drain on the last stream, and no task is unfinished."""
        return self._is_draining and not self._number_by_seq

    def disconnected(self) -> None:
        self._has_welcome = False

    @property
    def is_over(self) -> bool:
        """Whether the stream can be closed: the worker is draining, and every task's result is acknowledged."""
        return self._is_draining and not self._unsent_results and self._results.is_empty

    # Tasks.

    @property
    def has_tasks(self) -> bool:
        """Whether a new session would stop a task or lose a result."""
        return bool(self._unsent_results) or not self._results.is_empty

    @property
    def unfinished_seqs(self) -> list[int]:
        return list(self._number_by_seq)

    def ended(self, outcomes: Iterable[Outcome]) -> None:
        """Queue the results of finished tasks for sending."""
        for outcome in outcomes:
            number = self._number_by_seq.pop(outcome.seq, None)
            if number is not None:  # otherwise it belongs to an old session
                del self._seq_by_number[number]
                self._progress.pop(number, None)
                self._unsent_results.append(end_message(number, outcome))

    def corrected(self, costs: Iterable[tuple[int, int]]) -> None:
        """Keep `(seq, cost)` pairs, to send them before the next results."""
        self._costs |= {self._number_by_seq[seq]: cost for seq, cost in costs if seq in self._number_by_seq}

    def progressed(self, reports: Iterable[Progress]) -> None:
        """Queue progress reports for sending. Only the latest report of each task is kept."""
        for each in reports:
            number = self._number_by_seq.get(each.seq)
            if number is not None:
                self._progress[number] = each

    # Outgoing messages.

    def messages(self, now: float) -> list[pb.FromWorker]:
        """Return the messages to send now."""
        messages = self._pending_messages() if self._has_welcome else []
        # While draining, follow results with a heartbeat, because its reply acknowledges them.
        if now >= self._next_beat_s or (messages and self._is_draining):
            self._next_beat_s = now + BEAT_EVERY_S
            self._last_beat_number += 1
            self._beat_sent_s[self._last_beat_number] = now
            messages.append(pb.FromWorker(beat=pb.WorkerBeat(number=self._last_beat_number)))
        return messages

    def _pending_messages(self) -> list[pb.FromWorker]:
        messages = [pb.FromWorker(ended=ended) for ended in self._to_resend]
        messages += [pb.FromWorker(cost=pb.TaskCost(number=number, cost=cost)) for number, cost in self._costs.items()]
        self._to_resend, self._costs = [], {}
        while self._unsent_results:
            result_message = self._results.ended(self._take_results())  # kept until the node acknowledges it
            messages.append(pb.FromWorker(ended=result_message))
        for number, report in self._progress.items():
            progress = pb.TaskProgress(number=number, done=report.done, total=report.total, note=report.note)
            messages.append(pb.FromWorker(progress=progress))
        self._progress.clear()
        if self._is_leaving_due:
            self._is_leaving_sent = True
            messages.append(pb.FromWorker(leaving=pb.Leaving()))
        return messages

    @property
    def _is_leaving_due(self) -> bool:
        return not self._is_leaving_sent and (self._is_leaving or (self.wants_to_move and not self._number_by_seq))

    def _take_results(self) -> list[pb.TaskEnd]:
        """Remove and return the results for one message. The last of them may take it past `MESSAGE_RESULT_BYTES`."""
        size_bytes = count = 0
        for end in self._unsent_results[:MESSAGE_RESULTS_MAX]:
            size_bytes += len(end.result) + len(end.zones) + RESULT_OVERHEAD_BYTES
            size_bytes += len(end.next_arguments) + len(end.next_after)
            count += 1
            if size_bytes > MESSAGE_RESULT_BYTES:
                break
        ends, self._unsent_results = self._unsent_results[:count], self._unsent_results[count:]
        return ends

    def wait_s(self, now: float) -> float:
        """Return the seconds until the next message is due, unless another event happens first."""
        has_pending = self._to_resend or self._unsent_results or self._progress or self._is_leaving_due
        if has_pending and self._has_welcome:
            return 0.0
        return max(0.0, self._next_beat_s - now)
