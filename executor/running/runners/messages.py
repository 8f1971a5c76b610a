"""Parses and validates the messages that runners send to the node.

Handlers run in the sending process and can write to its sockets, so no part of a message is trusted. Any error that a
validated message causes later is a bug in the executor.

A message is a list of its class's tag and fields. It identifies a task by the `number` that the task got when it was
sent. A `Sample` holds the time and memory measurements of one run. Worker processes write the lists themselves, because
importing msgspec would slow down their start.
"""

from __future__ import annotations

from functools import lru_cache
from math import isfinite
from typing import Annotated, get_args

import msgpack
from msgspec import Meta, Struct, ValidationError, convert

from quorate.executor.errors import FrameError, HandlerError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.running.ipc.frames import PROTOCOL, Message
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX
from quorate.executor.values.run_log import VALUE_BYTES_MAX, LogKind, LogRow
from quorate.executor.values.task import Status

Number = Annotated[int, Meta(le=2**63 - 1)]
# A task's number, followed by the fields of a `Sample`.
SampleRow = tuple[int, float, float, float, float, float, int, float, bool]

DECLARATIONS_CACHED = 16  # versions of sources; the least recently used one is decoded again when it is needed

_STATUSES = frozenset(status.value for status in Status)  # a remote worker also reports deaths of its own processes


class _Message(Struct, array_like=True, forbid_unknown_fields=True):
    """A message. `__post_init__` raises `ValueError` for values that the types of the fields cannot rule out."""


class _Hello(_Message, tag="hello"):
    protocol: int
    form: object
    declared: bytes


class WorkerReady(Struct):
    """The runner is ready and declares these handlers."""

    handlers: tuple[Handler, ...]


class WorkerFailed(_Message, tag="refused"):
    """The runner cannot run tasks, for example because its handlers failed to load."""

    why: str


class TasksDone(_Message, tag="done"):
    """These tasks returned `None` and printed nothing. `samples` covers some of them."""

    numbers: list[Number]
    samples: list[SampleRow]

    def __post_init__(self) -> None:
        if self.samples:
            numbers = set(self.numbers)
            if not all(row[0] in numbers and isfinite(sum(row)) for row in self.samples):
                raise ValueError("invalid sample")


class TasksEnded(_Message, tag="ended"):
    """These tasks have ended with anything other than the plain success of `TasksDone`."""

    rows: list[ResultRow]

    def __post_init__(self) -> None:
        _check_rows(self.rows)


class TasksAbandoned(_Message, tag="abandoned"):
    """These tasks ignored a timeout or cancellation. They have an outcome, but their code is still running."""

    rows: list[ResultRow]

    def __post_init__(self) -> None:
        _check_rows(self.rows)


class AbandonedStopped(_Message, tag="stopped"):
    """The code of these abandoned tasks has now stopped."""

    numbers: list[Number]


class TasksRecalled(_Message, tag="recalled"):
    """The node asked for these tasks back. They have not started, and the runner has dropped them."""

    numbers: list[Number]


class Heartbeat(_Message, tag="beat"):
    """A runner's periodic status.

    Attributes:
        rss_bytes: Its resident memory.
        gil_wait_s: How long one of its threads had to wait for the GIL after a short sleep.
        stuck: The number of the task that blocks its event loop, 0 if it is not blocked, or -1 if no task is known.
        busy_cores: How many cores it and the programs that it has started have needed since its last heartbeat.
        programs_bytes: The resident memory of those programs.
        programs: `Task.seq` and the fields of a `ProgramsUse`, for each task that has programs.
    """

    rss_bytes: int
    gil_wait_s: float
    stuck: int
    busy_cores: float
    programs_bytes: int
    programs: list[tuple[int, int, int]]

    def __post_init__(self) -> None:
        if not isfinite(self.gil_wait_s + self.busy_cores):
            raise ValueError("invalid measurement")


class TaskCost(_Message, tag="cost"):
    """The real cost that a task has reported. It precedes the task's outcome."""

    number: int
    cost: Annotated[int, Meta(ge=0)]


class TaskProgress(_Message, tag="progress"):
    """A progress report from a running task."""

    number: int
    done: float
    total: float | None
    note: str


class TasksLogged(_Message, tag="log"):
    """New rows of running tasks' logs, by task number. They precede the tasks' outcomes."""

    logs: list[tuple[int, list[LogRow]]]

    def __post_init__(self) -> None:
        for _, rows in self.logs:
            if any(len(row.data) > VALUE_BYTES_MAX and row.kind != LogKind.OUTPUT for row in rows):
                raise ValueError("a row is too large")


class TaskWaits(_Message, tag="waits"):
    """A task has started or stopped waiting for other tasks."""

    number: int
    waits: bool


_Report = (
    WorkerFailed
    | TasksDone
    | TasksEnded
    | TasksAbandoned
    | AbandonedStopped
    | TasksRecalled
    | Heartbeat
    | TaskCost
    | TaskProgress
    | TasksLogged
    | TaskWaits
)
RunnerMessage = WorkerReady | _Report
# `convert` analyzes a union in each call, but a class only once.
_TYPES: dict[object, type[_Hello | _Report]] = {each.__struct_config__.tag: each for each in get_args(_Hello | _Report)}


def parse_message(message: Message) -> RunnerMessage:
    """Validate a message and return it as a value. Raises `FrameError` if it is invalid in this protocol version."""
    try:
        parsed = convert(message, _TYPES[message[0]], builtin_types=(bytes,))
        # `convert` would complete a short row with defaults, and so turn a lost result into None.
        if isinstance(parsed, TasksEnded | TasksAbandoned) and set(map(len, message[1])) - {len(ResultRow._fields)}:
            raise ValidationError("short row")
    except (ValidationError, LookupError, TypeError):
        raise FrameError(f"unexpected message from a runner: {message!r:.200}") from None
    if not isinstance(parsed, _Hello):
        return parsed
    if parsed.protocol != PROTOCOL:
        raise FrameError(f"the runner uses protocol {parsed.protocol}, but this node uses protocol {PROTOCOL}")
    return WorkerReady(handlers=_decode_handlers(parsed.declared))


@lru_cache(DECLARATIONS_CACHED)
def _decode_handlers(declared: bytes) -> tuple[Handler, ...]:
    """Decode a list of declarations. The runners of a source all send the same bytes, so the result is cached."""
    try:
        return tuple(Handler.from_fields(fields) for fields in msgpack.unpackb(declared))
    except (HandlerError, ValueError, TypeError, LookupError, AttributeError, msgpack.UnpackException) as error:
        raise FrameError(f"the runner sent an invalid handler declaration: {error!r:.200}") from None


def _check_rows(rows: list[ResultRow]) -> None:
    for row in rows:
        if row.status not in _STATUSES or (row.sample and not isfinite(sum(row.sample))):
            raise ValueError("invalid status or sample")
        if row.fault and max(len(row.fault.next_arguments or b""), len(row.fault.next_after)) > PAYLOAD_BYTES_MAX:
            raise ValueError("the next attempt is too large")
