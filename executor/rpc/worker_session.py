"""The worker's side of a session: which tasks it has, what it has to send, and when. A core.

`messages` returns what a stream may send now. Each stream begins with a hello; after the welcome it sends again what the last one sent
without being acknowledged. If the node does not know the session any more, its tasks are dropped: other workers have them by then.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from quorate.executor.handlers.declaration import Handler
from quorate.executor.remote_workers import workers_pb2 as pb
from quorate.executor.remote_workers.wire import PROTOCOL, end_message, handler_terms
from quorate.executor.rpc.unacknowledged import UnacknowledgedResults
from quorate.executor.task import Outcome, Progress, Task
from quorate.executor.time_zones import join_zones

BEAT_EVERY_S = 1.0
ENDS_MAX = 1_000  # in one message
ENDS_BYTES = 4_000_000  # of results in one message; the node takes 16 MB
END_BYTES = 20_000  # bound of error, traceback and output of one end, roughly


@dataclass(frozen=True, slots=True, kw_only=True)
class RunTasks:
    """`checks`: of these the checks are asked."""

    tasks: list[Task]
    checks: list[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class InterruptTasks:
    """These end soon, begun or not."""

    seqs: list[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReturnTasks:
    """Those of these that have not begun end at once."""

    seqs: list[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldLease:
    """Tasks of this lease may run until then, of others not."""

    lease: int
    until_s: float


WorkerInstruction = RunTasks | InterruptTasks | ReturnTasks | HoldLease


class WorkerSession:
    """`seq`: the number of a task in the worker's own executor, never used again; the node's numbers begin anew with each session."""

    def __init__(self, name: str, slots: int) -> None:
        self._name, self._slots = name, slots
        self._results = UnacknowledgedResults()
        self._seq = 0
        self._numbers: dict[int, int] = {}  # seq -> number
        self._seqs: dict[int, int] = {}  # and back
        self._ends: list[pb.TaskEnd] = []
        self._progress: dict[int, Progress] = {}  # the newest of each number
        self._again: list[pb.TasksEnded] = []
        self._beats: dict[int, float] = {}  # heartbeats of this stream: number -> when it was sent
        self._acknowledged_s = 0.0  # when the last one that the node has answered was sent
        self._beat, self._beat_s = 0, 0.0
        self._is_leaving = self._has_said_so = False
        self._is_welcome = self._is_drained = False

    # Its stream.

    def connected(self, handlers: Iterable[Handler], now: float) -> pb.FromWorker:
        """The hello of a new stream."""
        self._beats = {0: now}
        self._acknowledged_s = self._beat_s = now
        self._beat = 0
        self._has_said_so = self._is_welcome = self._is_drained = False
        hello = pb.WorkerHello(
            protocol=PROTOCOL,
            name=self._name,
            slots=self._slots,
            handlers=map(handler_terms, handlers),
            session=self._results.session,
            numbers=self._results.numbers(),
        )
        return pb.FromWorker(hello=hello)

    def receive(self, message: pb.ToWorker, epoch_s: float) -> WorkerInstruction | None:
        """What is to be done about it. `epoch_s`: Unix time at 0 of the clock of `now`."""
        self._results.acknowledge(message.heard)
        match message.WhichOneof("word"):
            case "run":
                return self._run(message.run.tasks, epoch_s)
            case "welcome":
                self._is_welcome = True
                if not message.welcome.is_resumed:
                    return self._begin(message.welcome.session)
                self._again = self._results.messages()
            case "cancel":
                return InterruptTasks(seqs=self._known(message.cancel.numbers))
            case "recall":
                return ReturnTasks(seqs=self._known(message.recall.numbers))
            case "beat":
                sent_s = self._beats.get(message.beat.number)
                for number in [number for number in self._beats if number < message.beat.number]:
                    del self._beats[number]
                if sent_s is not None:
                    # All counts from the moment at which it was sent, so that no delay on the way makes a lease or a task last longer.
                    self._acknowledged_s = sent_s
                    if message.beat.lease:
                        until_s = sent_s + message.beat.lease_left_s
                        return HoldLease(lease=message.beat.lease, until_s=until_s)
            case "drain":
                self._is_drained = True
                self._beat_s = 0.0  # the answer to a heartbeat acknowledges what was received
        return None

    def _begin(self, session: str) -> InterruptTasks:
        """The node knows nothing of what is here."""
        dropped = list(self._numbers)
        self._results.begin(session)
        for kept in (self._numbers, self._seqs, self._ends, self._progress, self._again):
            kept.clear()
        return InterruptTasks(seqs=dropped)

    def _run(self, runs: Sequence[pb.TaskRun], epoch_s: float) -> RunTasks:
        tasks: list[Task] = []
        checks: list[Task] = []
        self._results.started(run.number for run in runs)
        for run in runs:
            self._seq += 1
            self._numbers[self._seq], self._seqs[run.number] = run.number, self._seq
            expires_s = 0.0
            if run.HasField("expires_in_s"):
                expires_s = epoch_s + self._acknowledged_s + run.expires_in_s
            task = Task(
                seq=self._seq,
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
            )
            (checks if run.is_question else tasks).append(task)
        return RunTasks(tasks=tasks, checks=checks)

    def _known(self, numbers: Iterable[int]) -> list[int]:
        return [self._seqs[number] for number in numbers if number in self._seqs]

    def leave(self) -> None:
        """This worker wants nothing more."""
        self._is_leaving = True

    @property
    def is_over(self) -> bool:
        """Nothing more will come, everything has ended, and the node knows: the stream may be closed."""
        return self._is_drained and not self._ends and self._results.is_empty

    # Its tasks.

    def ended(self, outcomes: Iterable[Outcome]) -> None:
        for outcome in outcomes:
            number = self._numbers.pop(outcome.seq, None)
            if number is not None:  # else it was dropped
                del self._seqs[number]
                self._progress.pop(number, None)
                self._ends.append(end_message(number, outcome))

    def progressed(self, news: Iterable[Progress]) -> None:
        for each in news:
            number = self._numbers.get(each.seq)
            if number is not None:
                self._progress[number] = each

    # What it sends.

    def messages(self, now: float) -> list[pb.FromWorker]:
        """What is to be sent now."""
        messages = self._news() if self._is_welcome else []
        if now >= self._beat_s or (messages and self._is_drained):
            self._beat_s = now + BEAT_EVERY_S
            self._beat += 1
            self._beats[self._beat] = now
            messages.append(pb.FromWorker(beat=pb.WorkerBeat(number=self._beat)))
        return messages

    def _news(self) -> list[pb.FromWorker]:
        messages = [pb.FromWorker(ended=ended) for ended in self._again]
        self._again = []
        while self._ends:
            messages.append(pb.FromWorker(ended=self._results.ended(self._next_ends())))
        for number, news in self._progress.items():
            progress = pb.TaskProgress(number=number, done=news.done, total=news.total, note=news.note)
            messages.append(pb.FromWorker(progress=progress))
        self._progress.clear()
        if self._is_leaving and not self._has_said_so:
            self._has_said_so = True
            messages.append(pb.FromWorker(leaving=pb.Leaving()))
        return messages

    def _next_ends(self) -> list[pb.TaskEnd]:
        size_bytes = count = 0
        for end in self._ends[:ENDS_MAX]:
            size_bytes += len(end.result) + len(end.zones) + len(end.next_arguments) + END_BYTES
            count += 1
            if size_bytes > ENDS_BYTES:
                break
        ends, self._ends = self._ends[:count], self._ends[count:]
        return ends

    def wait_s(self, now: float) -> float:
        """How long there will be nothing to send, if nothing happens."""
        has_news = self._again or self._ends or self._progress or (self._is_leaving and not self._has_said_so)
        if has_news and self._is_welcome:
            return 0.0
        return max(0.0, self._beat_s - now)
