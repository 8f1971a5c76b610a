"""Decides whether a Celery message is revoked, without Celery or Kombu and without decoding the message's body.

A *revocation* is an idempotency key. The node that passes a Celery task to an executor looks the message's revocations
up in its replica of the ledger, and puts the *verdict* in `Task.metadata`, which Celery tasks do not use otherwise.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from quorate.cluster.values.celery_namespaces import qualify, split_namespace
from quorate.cluster.values.task import CELERY_MESSAGE
from quorate.executor import PayloadError, Task, decode_arguments

REVOKED = b"celery:revoked"
NOT_REVOKED = b"celery:not-revoked"

# The types that Kombu's JSON wraps by default. A revocation contains the `str` of the value, not of the wrapper.
_KOMBU_TYPES: Mapping[str, Callable[[Any], object]] = {
    "bytes": str.encode,
    "date": lambda text: datetime.fromisoformat(text).date(),
    "datetime": datetime.fromisoformat,
    "decimal": Decimal,
    "time": time.fromisoformat,
    "uuid": lambda fields: UUID(**fields),
}
_MALFORMED = (PayloadError, ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError)


def id_revocation(task_id: object) -> str:
    """Return the idempotency key, without its namespace, that exists while a Celery ID is revoked."""
    return f"celery-revoked:{task_id}"


def stamp_revocations(stamps: Mapping[str, Any]) -> Iterator[str]:
    """Yield the same for each value of these stamped headers."""
    for header, values in stamps.items():
        for value in values if isinstance(values, list | tuple) else [values]:
            yield f"celery-revoked-stamp:{header}={value}"


def revocations_of(message: Mapping[str, Any]) -> list[str]:
    """Return the idempotency keys that would revoke this message."""
    headers = message["headers"]
    return [id_revocation(headers["id"]), *stamp_revocations(headers.get("stamps") or {})]


def with_verdicts(tasks: list[Task], exists: Callable[[str], object]) -> list[Task]:
    """Return the tasks, with a verdict in each that has a Celery message. `exists` looks up an idempotency key."""
    return [_with_verdict(task, exists) if "@" in task.handler else task for task in tasks]


def _with_verdict(task: Task, exists: Callable[[str], object]) -> Task:
    try:
        revocations = revocations_of(_without_body(task.arguments))
    except _MALFORMED:
        return task  # the task is not Celery's, or its worker reports the defect
    namespace = split_namespace(task.handler.partition("@")[2])[0]
    is_revoked = any(exists(qualify(namespace, each)) for each in revocations if _is_unicode(each))
    return task._replace(metadata=REVOKED if is_revoked else NOT_REVOKED)


def may_gather_alias(handler: str, arguments: bytes) -> bool:
    """Return whether a task has a Celery message whose ID may reach the ledger after its submit has returned.

    A retry must replace its predecessor whatever the clocks say. The record of a `unique` call may be that of a
    duplicate, whose ID must not name the task.
    """
    if "@" not in handler:
        return False
    try:
        message = _without_body(arguments)
        return not (message["headers"].get("retries") or (message["properties"].get("quorate") or {}).get("unique"))
    except _MALFORMED:
        return False


def _without_body(arguments: bytes) -> Any:
    text, _body = decode_arguments(arguments)[1][CELERY_MESSAGE]
    return json.loads(text, object_hook=_unwrapped)


def _unwrapped(value: dict[str, Any]) -> object:
    if value.keys() == {"__type__", "__value__"} and (decode := _KOMBU_TYPES.get(value["__type__"])):
        return decode(value["__value__"])
    return value


def _is_unicode(text: str) -> bool:
    """Return whether the text has no lone surrogates, which JSON allows and an idempotency key does not."""
    return text.encode(errors="replace").decode() == text
