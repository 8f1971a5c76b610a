"""The messages between a worker and its *host*, the node that it is connected to.

A connection is one streaming gRPC call, and each gRPC message is a *frame*: a msgpack array of these messages.

    worker -> host   Hello, and a Held for each run that it has
    meanwhile        Beat, which Lease answers, once the host has confirmed a part of these
    host -> worker   NeedManifest, which Declarations answers, if the cluster does not have the worker's manifest
    host -> worker   Welcome
    from then on     Run and the other commands, Report of outcomes and room, and Beat, which Lease answers
    at the end       Leaving, and Goodbye once the last outcome is Settled

A receiver ignores further fields of a message, so a later version may append some. The executor's named tuples have no
such tolerance. Changing one of them needs a new `PROTOCOL`, and hosts must keep the old ones. A new message needs a new
`REVISION`, and is sent only to a peer that has announced it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from quorate.executor import (
    Label,
    Lane,
    Limits,
    LogPart,
    Obstacle,
    Outcome,
    Progress,
    Reason,
    RunnerStatistics,
    Task,
    TaskPlace,
)
from quorate.executor.internal_api import EDGES_S, PoolState, RunningTask

PROTOCOL = 1
REVISION = 1  # 0 before version 0.8
SERVICE, METHOD = "quorate.v1.WorkerSessions", "Work"
FRAME_BYTES = 256 << 10  # a frame ends with the first message that takes it beyond this size
BEATS_PER_LEASE = 10
TEXT_CHARACTERS_MAX = 500
INTERRUPTED_MAX = 10_000

Count = Annotated[int, Meta(ge=0, le=1 << 53)]
Seconds = Annotated[float, Meta(ge=0, le=1e12)]
Text = Annotated[str, Meta(max_length=TEXT_CHARACTERS_MAX)]
Buckets = Annotated[list[Count], Meta(min_length=len(EDGES_S) + 1, max_length=len(EDGES_S) + 1)]
HandlerKind = tuple[str, str]
LoadKey = int | str | tuple[str, ...]  # as in `Snapshot.loads`, but with a number for each pool


class Room(Struct, array_like=True, frozen=True):
    """The executor's `Snapshot`, from which the host computes how many more tasks the worker can start.

    Attributes:
        received: How many tasks of this connection it includes.
        total: How many more tasks the executor accepts, of all handlers together.
        waiting_tasks: See `Executor.waiting_tasks`.
    """

    received: int
    total: int
    waiting_tasks: tuple[int, ...]
    pools: dict[int, PoolState]
    loads: dict[LoadKey, int]
    queued: list[tuple[HandlerKind, int]]
    isolated: dict[HandlerKind, int]
    tokens: dict[str, int]
    is_accepting: bool
    revision: int
    gathering: dict[HandlerKind, int]
    memory_share: float


class Description(Struct, array_like=True, frozen=True):
    """The executor's `Profile` of a handler and kind."""

    handler_kind: HandlerKind
    pool: int | None
    lane: Lane
    mean_s: Seconds | None
    is_unknown: bool
    limits: list[tuple[LoadKey, Obstacle]]
    rate: Obstacle | None
    burst: int | None
    blocker: Obstacle | None
    batch_size: Count
    note: str
    rank: Count = 0


class LaneStatus(Struct, array_like=True, frozen=True):
    """The load of one lane. `started` counts the tasks since the previous status."""

    slots: Count
    running: Count
    queued: Count
    mean_s: Seconds
    started: Count


class HandlerStatus(Struct, array_like=True, frozen=True):
    """One handler's `HandlerRuns` since the previous status, and its mean of `finished` runs since the start."""

    finished: Count
    mean_s: Seconds
    started: Count
    done: Count
    failed: Count
    run_counts: Buckets
    run_sum_s: Seconds
    wait_counts: Buckets
    wait_sum_s: Seconds


class WorkerStatus(Struct, array_like=True, frozen=True):
    """What operators and autoscalers see of a worker.

    Attributes:
        running: By handler, the number of running tasks and the sum of their ages.
        handlers: The handlers with new runs, and in the first status of a connection all that have run.
        labels: The labels of `handlers`.
        adjustments: See `ExecutorStatistics.adjustments`.
    """

    why_not_ready: Text = ""
    lanes: dict[Lane, LaneStatus] = {}
    running: dict[str, tuple[Count, Seconds]] = {}
    handlers: dict[str, HandlerStatus] = {}
    labels: list[Label] = []
    adjustments: dict[str, Text] = {}


class _Message(Struct, array_like=True, frozen=True, tag=True):
    pass


class Hello(_Message, frozen=True):
    """The first message of a connection.

    Attributes:
        version: The worker's version of Quorate.
        secret: A random value by which the cluster recognizes the worker's process.
        epoch: The number of this connection, which is higher than that of any earlier one.
        digest: The digest of the worker's manifest.
        held: The number of `Held` messages that follow.
        interrupted: The keys of the latest runs that had started when a host stopped them.
        revision: The worker's `REVISION`. From 1 on, it runs tasks without a lease, and knows `Received`, `Move`, `Echo`,
            `AskRunners`, `Run.arguments_at` and `Task.tags`. It sends `Report.log`.
        session: The session of its latest `Welcome`. Only that one is renewed before the next `Welcome`.
    """

    protocol: int
    name: str
    version: Text
    secret: Annotated[bytes, Meta(min_length=16, max_length=64)]
    epoch: Count
    digest: bytes
    held: Count
    is_leaving: bool
    interrupted: Annotated[list[int], Meta(max_length=INTERRUPTED_MAX)] = []
    revision: int = 0
    session: int = 0


class Held(_Message, frozen=True):
    """A run from an earlier connection, whose outcome the ledger may not have recorded."""

    ticket: bytes
    is_stopped: bool
    has_ended: bool


class Declarations(_Message, frozen=True):
    manifest: bytes


class Report(_Message, frozen=True):
    """The executor's news, as its callbacks of the same names receive it.

    Attributes:
        room: The room after these outcomes, if it has changed.
        descriptions: Those that were asked for or have changed, by handler and kind.
        forgets: Whether the host must forget all earlier descriptions, because the worker no longer updates them.
        acknowledged: The runs that have started and must never be repeated. Each new host gets them again.
        output: Sent only by version 0.7, and ignored.
        log: New parts of the tasks' logs. Each new host gets the latest ones again.
    """

    outcomes: list[Outcome] = []
    done: list[int] = []
    run_times: list[tuple[int, Seconds]] = []
    costs: list[tuple[int, Count]] = []
    progress: list[Progress] = []
    output: list[tuple[int, str]] = []
    room: Room | None = None
    descriptions: dict[HandlerKind, Description] = {}
    forgets: bool = False
    acknowledged: list[int] = []
    log: list[LogPart] = []


class Beat(_Message, frozen=True):
    """Asks for a renewal of the session's lease. `status` is None if nothing has changed."""

    number: int
    status: WorkerStatus | None = None


class Echo(_Message, frozen=True):
    """Tests the connection. The host sends it back immediately, unless it has lost the quorum."""


class Reply(_Message, frozen=True):
    """Answers the question with this `number`, in the field for its type."""

    number: int
    running: list[RunningTask] = []
    use: dict[str, tuple[Count, Count]] = {}
    place: TaskPlace | None = None
    runners: list[RunnerStatistics] = []
    reasons: list[Reason] = []  # their `at_s` counts back from the reply


class Leaving(_Message, frozen=True):
    """The worker is shutting down, and wants no more tasks."""


class Goodbye(_Message, frozen=True):
    """All outcomes have been sent. The host records them, closes the session and ends the call."""

    status: WorkerStatus | None = None


class NeedManifest(_Message, frozen=True):
    pass


class Welcome(_Message, frozen=True):
    """The worker has this session for at least `lease_s` from its `Hello`. It drops the runs that are not `adopted`."""

    host: str
    session: int
    lease_s: float
    adopted: list[int]
    revision: int = 0


class Lease(_Message, frozen=True):
    """The session lasts until `lease_s` after the worker sent this `Beat`."""

    beat: int


class Run(_Message, frozen=True):
    """Tasks to run, each with its ticket, or without `tickets` to check. Their times refer to the host's clocks.

    `arguments_at` has the start and the end of the arguments in the ticket, by index, for tasks that come without them.
    """

    tasks: list[Task]
    tickets: list[bytes]
    monotonic_s: float
    wall_ms: int
    arguments_at: dict[int, tuple[int, int]] = {}


class Settled(_Message, frozen=True):
    """The ledger has recorded the outcomes of these runs, so the worker can forget them."""

    keys: list[int]


class Stop(_Message, frozen=True):
    """See `Executor.return_or_interrupt`."""

    keys: list[int]
    kill_after_s: float | None


class Return(_Message, frozen=True):
    """See `Executor.return_queued`."""

    handlers: list[str]
    lanes: list[Lane]


class Tune(_Message, frozen=True):
    limits: Limits


class Tell(_Message, frozen=True):
    labels: list[Label]


class Expect(_Message, frozen=True):
    waiting: dict[HandlerKind, int]


class Describe(_Message, frozen=True):
    """Asks for descriptions, and for their later changes."""

    handler_kinds: list[HandlerKind]


class Move(_Message, frozen=True):
    """Asks the worker to connect to the node with this API address, which has fewer workers. It may decline."""

    api: str


class Received(_Message, frozen=True):
    """Confirms the frames that have arrived on this connection, in either direction; see `send_queue.py`."""

    total_bytes: Count


class AskRunning(_Message, frozen=True):
    number: int
    count: int


class AskUse(_Message, frozen=True):
    number: int
    handlers: list[str]


class AskPlace(_Message, frozen=True):
    number: int
    key: int
    handler: str
    kind: str


class AskRunners(_Message, frozen=True):
    """Asks for the worker's processes, and for this many of its latest scheduling decisions."""

    number: int
    reasons: Count


Question = AskRunning | AskUse | AskPlace | AskRunners
FromWorker = Hello | Held | Declarations | Report | Beat | Echo | Reply | Leaving | Goodbye | Received
ToWorker = (
    NeedManifest
    | Welcome
    | Lease
    | Echo
    | Run
    | Settled
    | Stop
    | Return
    | Tune
    | Tell
    | Expect
    | Describe
    | Question
    | Move
    | Received
)

# Both raise `msgspec.DecodeError`.
decode_from_worker = msgspec.msgpack.Decoder(list[FromWorker]).decode
decode_to_worker = msgspec.msgpack.Decoder(list[ToWorker]).decode


def encode_frames(messages: Iterable[FromWorker | ToWorker]) -> Iterator[bytes]:
    frame: list[msgspec.Raw] = []
    size = 0
    for message in messages:
        frame.append(msgspec.Raw(msgspec.msgpack.encode(message)))
        if (size := size + len(frame[-1])) > FRAME_BYTES:
            yield msgspec.msgpack.encode(frame)
            frame, size = [], 0
    if frame:
        yield msgspec.msgpack.encode(frame)


def parts(sizes: Iterable[int]) -> Iterator[slice]:
    """Divide items with these sizes among messages of about `FRAME_BYTES`."""
    start = end = total = 0
    for end, size in enumerate(sizes, 1):
        if (total := total + size) > FRAME_BYTES:
            yield slice(start, end)
            start, total = end, 0
    if start < end:
        yield slice(start, end)
