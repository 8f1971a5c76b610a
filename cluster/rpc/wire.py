"""Converts tasks, submit answers and statuses to and from protobuf messages.

The frequent conversions name the fields explicitly, which is faster than the reflection of `mirror.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Any

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.mirror import fill, read
from quorate.cluster.values.similar_tasks import SimilarTasks, has_prefix
from quorate.cluster.values.task import TASK_OPTIONS, Cancellation, NewTask, Submitted, TaskState, TaskStatus
from quorate.executor.internal_api import MARKER, join_zones, split_zones

# The trailer that marks RESOURCE_EXHAUSTED as backpressure. Without it, the code means that a message was too large.
RETRY_AFTER = "retry-after-s"
KEYS_MAX = 8192  # task IDs per Reserve call; a fast client uses this many in a few seconds
TASKS_MAX = 1000  # tasks or keys in one call: bounds the time a node's thread is busy with one caller


# The names of the task options, their defaults, and the values that protobuf returns for them when they are unset.
_SCALARS = [one for one in TASK_OPTIONS if one.name != "tags"]
_NAMES = tuple(one.name for one in _SCALARS)
_DEFAULTS: tuple[Any, ...] = tuple(one.default for one in _SCALARS)
_UNSET_VALUES = tuple(getattr(pb.NewTask(), name) for name in _NAMES)
_options = attrgetter(*_NAMES)
_DONE = TaskState.DONE.value


def tasks_to_message(tasks: Iterable[NewTask], keys: Iterable[int]) -> pb.SubmitRequest:
    """Build a submit request, using `keys` instead of the tasks' own. Adding messages in place halves the cost."""
    request = pb.SubmitRequest()
    add = request.tasks.add
    if isinstance(tasks, SimilarTasks) and len(tasks) > 1 and not has_prefix(tasks.arguments):
        request.are_similar = True
        [first] = tasks_to_message([tasks[0]], [0]).tasks
        shared = {field.name: value for field, value in first.ListFields() if field.name != "arguments"}
        for arguments, key in zip(tasks.arguments, keys, strict=True):
            add(key=key, arguments=arguments, **shared)
        return request
    for task, key in zip(tasks, keys, strict=True):
        one = add(key=key, handler=task.handler, arguments=task.arguments)
        if task.arguments[:1] == MARKER:  # the arguments include time zones, which travel in their own field
            one.arguments, one.zones = split_zones(task.arguments)
        if task.module:
            one.module = task.module
        if task.unsure:
            one.unsure.extend(task.unsure)
        if task.option_keywords:
            one.option_keywords.extend(task.option_keywords)
        if task.metadata:
            one.metadata = task.metadata
        if task.awaits_handler:
            one.awaits_handler = True
        if task.is_key_known:
            one.is_key_known = True
        if task.body_digest:
            one.body_digest = task.body_digest
        if task.trace:
            one.trace = task.trace
        if task.parent:
            one.parent = task.parent
        if task.tags:
            one.tags.extend(task.tags)
        options = _options(task)
        if options != _DEFAULTS:
            for name, value, default in zip(_NAMES, options, _DEFAULTS, strict=True):
                if value != default:
                    setattr(one, name, value)
    return request


def tasks_from_message(request: pb.SubmitRequest) -> Sequence[NewTask]:
    """Return the tasks of a request that has at least one."""
    messages = list(request.tasks)
    if not request.are_similar or any(map(attrgetter("zones"), messages)):
        return [task_from_message(message) for message in messages]
    return SimilarTasks(
        task_from_message(messages[0]), [one.arguments for one in messages], [one.key for one in messages]
    )


def task_from_message(message: pb.NewTask) -> NewTask:
    """Return the task in a message, with defaults for unset options."""
    options, unsure = _options(message), message.unsure
    arguments = join_zones(message.arguments, message.zones)
    if options == _UNSET_VALUES and not (
        unsure or message.option_keywords or message.metadata or message.awaits_handler or message.tags
    ):
        return NewTask(
            handler=message.handler,
            arguments=arguments,
            key=message.key,
            trace=message.trace,
            module=message.module,
            is_key_known=message.is_key_known,
            parent=message.parent,
        )
    values = {name: value or default for name, value, default in zip(_NAMES, options, _DEFAULTS, strict=True)}
    # Clients of 0.7 put these prefixes on the priority. Version 0.9 need not accept them.
    values["priority"] = values["priority"].removeprefix("debounced/").removeprefix("after/")
    return NewTask(
        handler=message.handler,
        arguments=arguments,
        module=message.module,
        key=message.key,
        unsure=tuple(unsure),
        option_keywords=tuple(message.option_keywords),
        trace=message.trace,
        metadata=message.metadata,
        awaits_handler=message.awaits_handler,
        is_key_known=message.is_key_known,
        body_digest=message.body_digest,
        parent=message.parent,
        tags=tuple(message.tags),
        **values,
    )


def submitted_to_message(answers: Iterable[Submitted]) -> pb.SubmitResponse:
    response = pb.SubmitResponse()
    add = response.tasks.add
    for one in answers:
        if one.error is None:
            add(key=one.key, was_bound=one.was_bound, warning=one.warning or None)
        else:
            add(key=one.key, code=one.code, error=one.error, retry_after_s=one.retry_after_s, is_writing=one.is_writing)
    return response


def submitted_from_message(message: pb.Submitted) -> Submitted:
    if not message.code:
        return Submitted(key=message.key, was_bound=message.was_bound, warning=message.warning)
    return Submitted(
        key=message.key,
        error=message.error,
        code=message.code,
        retry_after_s=message.retry_after_s,
        is_writing=message.is_writing,
    )


def status_to_message(value: TaskStatus) -> pb.TaskStatus:
    if value.state is TaskState.DONE and value.description is None:
        result, zones = (None, b"") if value.result is None else split_zones(value.result)
        return pb.TaskStatus(
            key=value.key, state=_DONE, result=result, zones=zones, is_result_gone=value.is_result_gone
        )
    return fill(pb.TaskStatus(), value)


def status_from_message(message: pb.TaskStatus) -> TaskStatus:
    """Return the status in a message. A dead task's `error` field also holds its traceback, after the first line."""
    if message.state == _DONE and not message.HasField("description"):
        result = join_zones(message.result, message.zones) if message.HasField("result") else None
        return TaskStatus(key=message.key, state=TaskState.DONE, result=result, is_result_gone=message.is_result_gone)
    status = read(TaskStatus, message)
    if status.state is not TaskState.DEAD or status.error is None:
        return status
    error, _, traceback = status.error.partition("\n")
    return replace(status, error=error, traceback=traceback)


def cancellation_to_message(value: Cancellation) -> pb.Cancellation:
    return fill(pb.Cancellation(), value)


def cancellation_from_message(message: pb.Cancellation) -> Cancellation:
    return read(Cancellation, message)
