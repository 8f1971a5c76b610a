"""Converts between the gRPC messages that a node and a remote worker exchange (`workers.proto`) and Python values.

In the protobuf names, *terms* are declared options (`HandlerTerms`, `RetryTerms`), and an *end* is the result of one
run (`TaskEnd`). The `read_` functions convert from protobuf. `run_message` converts to it.

Input from a worker is untrusted. Oversized values are truncated or rejected, and invalid ones raise `HandlerError` or
fail only their own task. Results are converted to the messages of a local worker process (`runners/messages.py`).

The executor treats a check as a handler named "check of <handler>". On the wire, it is a run of <handler> itself with
`is_question` set, and its result is an `answer`.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.declaration import NAME_CHARS_MAX, Handler, parse_lane
from quorate.executor.handlers.guarantee import (
    CHECK_OF,
    CHECK_TIMEOUT_S,
    CheckTerms,
    checked_handler,
    parse_check_when,
    parse_guarantee,
)
from quorate.executor.handlers.limit import CLUSTER, Limit
from quorate.executor.retries import Retry
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.running.ipc.frames import Message
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.runners.messages import SampleRow
from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX, encode_lost, encode_value
from quorate.executor.values.encoding.time_zones import join_zones, split_zones
from quorate.executor.values.task import Fault, Level, Sample, Status, Task

PROTOCOL = 1
HANDLERS_MAX = 20_000
SLOTS_MAX = 10_000
TEXT_CHARS_MAX = 2_000  # of an error message
TRACE_CHARS_MAX = 16_000  # of a traceback or captured output
CLASSES_MAX = 16  # exception class names per failure
CLASS_CHARS_MAX = 200

# The protocol's statuses have the same names as those of `Status`, but it reports an unknown handler as a failure.
_STATUSES = {getattr(pb.TaskEnd, each.name): each.value for each in Status if each is not Status.UNKNOWN_HANDLER}


# Handlers.


def read_handlers(hello: pb.WorkerHello) -> tuple[Handler, ...]:
    """Return the handlers that a worker declares. Raises `HandlerError` if the hello is invalid."""
    if not 1 <= len(hello.handlers) <= HANDLERS_MAX:
        raise HandlerError(f"the worker declares {len(hello.handlers)} handlers; expected 1 to {HANDLERS_MAX}")
    if not 1 <= hello.slots <= SLOTS_MAX:
        raise HandlerError(f"the worker has {hello.slots} slots; expected 1 to {SLOTS_MAX}")
    handlers = tuple(map(_read_handler, hello.handlers))
    counts = Counter(handler.name for handler in handlers)
    if duplicates := sorted(name for name, count in counts.items() if count > 1):
        raise HandlerError(f"the worker declares {', '.join(map(repr, duplicates)):.{TEXT_CHARS_MAX}} twice")
    return handlers


def _read_handler(terms: pb.HandlerTerms) -> Handler:
    """Convert one declaration. Protobuf sends an unset option as 0 or "", which selects the default."""
    name = terms.name
    if name.startswith(CHECK_OF):
        raise HandlerError(
            f"handler {name!r}: names that start with {CHECK_OF!r} are reserved for checks; choose another name"
        )
    return Handler(
        name=name,
        version=terms.version or "1",
        lane=parse_lane(name, terms.lane) if terms.lane else None,
        guarantee=parse_guarantee(name, terms.guarantee or None),
        timeout_s=terms.timeout_s or None,
        max_running=terms.max_running or None,
        max_rate=terms.max_rate or None,
        finishes_when_cancelled=terms.finishes_when_cancelled,
        is_async=True,  # the node only waits for the task, however the worker runs it
        check=_read_check(name, terms.check) if terms.HasField("check") else None,
        parameters=terms.parameters[:TEXT_CHARS_MAX] if terms.HasField("parameters") else None,
        module=terms.module[:NAME_CHARS_MAX],
        retry=_read_retry(terms.retry) if terms.HasField("retry") else Retry(),
        limits=tuple(map(_read_limit, terms.limits)),
        on_dead=terms.on_dead,
        returns_none=terms.returns_none,
    )


def _read_limit(terms: pb.LimitTerms) -> Limit:
    return Limit(
        terms.name,
        concurrency=terms.concurrency or None,
        rate=terms.rate or None,
        per=terms.per,
        scope=terms.scope or CLUSTER,
        weighted=terms.weighted,
    )


def _read_check(handler_name: str, check: pb.CheckOfHandler) -> CheckTerms:
    return CheckTerms(
        when=parse_check_when(handler_name, check.when or "recovery"),
        is_fencing=check.is_fencing,
        settle_s=check.settle_s,
        timeout_s=check.timeout_s or CHECK_TIMEOUT_S,
        is_async=True,
    )


def _read_retry(terms: pb.RetryTerms) -> Retry:
    """Convert a retry policy. A rule whose `max_attempts` is 0 names an error that is never retried."""
    return Retry(
        max_attempts=terms.max_attempts,
        base_s=terms.base_s,
        cap_s=terms.cap_s,
        on={
            rule.error: Retry(max_attempts=rule.max_attempts, base_s=rule.base_s, cap_s=rule.cap_s)
            for rule in terms.rules
            if rule.max_attempts
        },
        never=tuple(rule.error for rule in terms.rules if not rule.max_attempts),
    )


# Tasks to a worker.


def run_message(
    first: int, tasks: Sequence[Task], timeouts_s: Sequence[float | None], heartbeat_arrived_s: float = 0.0
) -> pb.ToWorker:
    """Build a batch of tasks numbered from `first`.

    `heartbeat_arrived_s` is the Unix time at which the worker's last heartbeat arrived. Expiry times are sent relative
    to that heartbeat, so the clocks of the node and the worker need not agree.
    """
    message = pb.ToWorker()
    add = message.run.tasks.add
    for number, (task, timeout_s) in enumerate(zip(tasks, timeouts_s, strict=True), first):
        handler = task.handler
        arguments, zones = split_zones(task.arguments)  # the time zones of datetimes travel in their own field
        run = add(
            number=number, key=task.key, attempt=task.attempt, handler=handler, kind=task.kind, arguments=arguments
        )
        if zones:
            run.zones = zones
        if timeout_s is not None:
            run.time_left_s = timeout_s
        if task.lease:
            run.lease = task.lease
        if task.expires_ms:
            run.expires_in_s = task.expires_ms / 1000 - heartbeat_arrived_s
        if task.metadata:
            run.metadata = task.metadata
        if task.answered:  # the number of earlier attempts that reported a failure
            run.answered = task.answered
        if task.attempt > 1 and task.setbacks is not None:
            run.setbacks = task.setbacks
        if task.failures is not None and (task.failures or task.attempt > 1):
            run.failures = task.failures
        if task.after:
            run.after = task.after
        if task.tenant:
            run.tenant = task.tenant
        if task.level != Level.NORMAL:
            run.level = task.level
        if task.trace:
            run.trace = task.trace
        checked_name = checked_handler(handler)
        if checked_name is not None:
            run.handler, run.is_question = checked_name, True
    return message


# Results from a worker.


def read_task_ends(ends: Iterable[pb.TaskEnd]) -> list[ResultRow]:
    """Convert results to the rows that a worker process sends. Tasks that never started have the status `RETURNED`."""
    return [_read_end(end) for end in ends]


def _read_end(end: pb.TaskEnd) -> ResultRow:
    if end.status == pb.TaskEnd.RETURNED:
        return ResultRow(end.number, Status.RETURNED.value)
    status = _STATUSES.get(end.status)
    error: str | None = end.error[:TEXT_CHARS_MAX] or None
    fault: Fault | None = None
    if status is None:  # the worker is newer than this node, or faulty
        status, error = Status.FAILED.value, f"the worker reported an unknown task status: {end.status}"
    elif end.status == pb.TaskEnd.FAILED:
        error, fault = _read_failure(end, error or "the worker gave no reason")
    traceback = end.traceback[-TRACE_CHARS_MAX:] or None
    output = end.output[-TRACE_CHARS_MAX:] or None
    return ResultRow(end.number, status, _read_result(end), error, traceback, _read_sample(end), output, fault)


def _read_result(end: pb.TaskEnd) -> bytes | None:
    """Return the encoded result of a task or a check, if it has one."""
    result = join_zones(end.result, end.zones) if end.HasField("result") else None
    if end.answer:  # the result of a check
        result = encode_value([end.answer[:TEXT_CHARS_MAX], end.why[:TEXT_CHARS_MAX]])
    if result is not None and len(result) > PAYLOAD_BYTES_MAX:
        result = encode_lost(f"the result has more than {PAYLOAD_BYTES_MAX} bytes; return a reference to the data")
    return result


def _read_failure(end: pb.TaskEnd, error: str) -> tuple[str, Fault]:
    """Return the error message of a failed task, and the details that its retry policy reads."""
    has_valid_delay = end.HasField("retry_after_s") and 0.0 <= end.retry_after_s < math.inf
    fault = Fault(
        classes=[name[:CLASS_CHARS_MAX] for name in end.error_classes[:CLASSES_MAX]],
        after_s=end.retry_after_s if has_valid_delay else None,
        is_final=end.is_final,
        next_arguments=end.next_arguments if end.HasField("next_arguments") else None,
        next_after=end.next_after,
    )
    if len(end.next_arguments) > PAYLOAD_BYTES_MAX:
        error = f"the arguments for the next attempt exceed {PAYLOAD_BYTES_MAX} bytes: {error}"
        fault = fault._replace(is_final=True, next_arguments=None)
    return error, fault


def _read_sample(end: pb.TaskEnd) -> Sample | None:
    """Return the measurements of a run, or None if it was not measured or the values are NaN or absurd."""
    wall_s, cpu_s = end.wall_s, end.cpu_s
    if not (0.0 < wall_s < 1e9 and 0.0 <= cpu_s < 1e9):
        return None
    # Other tasks in the same process may have affected the measurements, so they are not exact.
    return Sample(wall_s, cpu_s, blocked_s=max(0.0, wall_s - cpu_s), exact=False)


def as_messages(rows: Sequence[ResultRow], recalled: Set[int]) -> list[Message]:
    """Group rows into the messages of a worker process: plain successes, recalled tasks, and all other results.

    `recalled` holds the numbers of the tasks that the node has asked the worker to give back. A worker also
    returns a task unstarted if its lease is not held, and such a row counts among the other results.
    """
    done: list[int] = []
    samples: list[SampleRow] = []
    returned: list[int] = []
    others: list[ResultRow] = []
    for row in rows:
        if row.status == "done" and row.result is None and row.output is None:
            done.append(row.number)
            if row.sample is not None:
                samples.append((row.number, *row.sample))
        elif row.status == "returned" and row.number in recalled:
            returned.append(row.number)
        else:
            others.append(row)
    messages: list[Message] = [["done", done, samples], ["ended", others], ["recalled", returned]]
    return [message for message in messages if message[1]]


def timeouts_s(tasks: Sequence[Task], handlers: Mapping[str, Handler]) -> list[float | None]:
    """Return the timeout of each task, as declared by its handler or check."""
    return [handler.timeout_s if (handler := handlers.get(task.handler)) is not None else None for task in tasks]
