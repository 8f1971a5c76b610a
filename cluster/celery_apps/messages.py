"""Converts between Celery's messages and tasks.

The handler is named `TASK@QUEUE`, where the queue includes its namespace, and the task's alias is its Celery ID. Its
arguments are Celery's descriptions of the call's `args` and `kwargs`, for operators, and the message itself under the
keyword `CELERY_MESSAGE`.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from hashlib import sha256
from typing import Any

from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu.utils import json

from quorate.cluster.client.submitting.new_tasks import call_task
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.formats.envelope import ALIAS_CHARACTERS_MAX
from quorate.cluster.values.task import CELERY_MESSAGE, NewTask
from quorate.executor import PAYLOAD_BYTES_MAX
from quorate.executor.internal_api import utf8_safe

Message = dict[str, Any]  # as Kombu's virtual transports have it, with "body", "headers" and "properties"
Packed = list[Any]  # a message's JSON text without its body, and the body

OPTIONS = "quorate"  # the option of a Celery task, or of one call, that holds Quorate's own options
IS_DUPLICATE = "quorate_is_duplicate"  # the property of a message that only tells Celery that its ID will not run
QUEUE = "quorate_queue"  # the property in which `celery worker` finds the queue of a message
LINEAGE = "quorate_lineage"  # the property in which it finds the key and the tags of its task
REVOCATION = "celery.revocation"  # the handler of the tasks whose idempotency keys record revocations

MESSAGE_BYTES_MAX = PAYLOAD_BYTES_MAX - 20_000  # leaves room for the descriptions, and for the error in `ENDED`
DESCRIPTION_CHARACTERS_MAX = 1024
INHERITED_OPTIONS = frozenset({"tenant", "order_key", "cost", "kind", "priority", "guarantee", "tags"})  # by a retry
CALL_OPTIONS = INHERITED_OPTIONS | {"unique", "unique_for_s", "when_due"}


def handler_of(task: str, queue: str) -> str:
    return f"{task}@{queue}"


def split_handler(handler: str) -> tuple[str, str]:
    """Return the task and the queue. The queue is empty for a handler that is not Celery's."""
    task, _, queue = handler.partition("@")
    return task, queue


def pack(message: Message) -> Packed:
    """Return a message as an argument. Raises `Refused` if it is too large."""
    body = message["body"].encode() if isinstance(message["body"], str) else bytes(message["body"])
    rest = {name: value for name, value in message.items() if name != "body"}
    try:
        text = json.dumps(rest)
    except TypeError:  # Celery turns any unknown option of a call into a property, which an AMQP broker would drop
        properties = {name: value for name, value in rest["properties"].items() if _is_json(value)}
        text = json.dumps({**rest, "properties": properties})
    if (size := len(text) + len(body)) > MESSAGE_BYTES_MAX:
        raise Refused(
            f"the message of task {message['headers']['task']} has {size:,} bytes, but the limit is "
            f"{MESSAGE_BYTES_MAX:,}: store large data elsewhere and pass a reference to it, or set task_compression"
        )
    return [text, body]


def _is_json(value: object) -> bool:
    with suppress(TypeError):
        return bool(json.dumps(value))
    return False


def unpack(packed: Packed) -> Message:
    """Return the message. Its body stays encoded."""
    text, body = packed
    return {**json.loads(text), "body": body}


def task_of(queue: str, message: Message, priority: str = "normal") -> NewTask:
    """Return the task that delivers a message to a queue. Raises `Refused`."""
    headers, properties = message["headers"], message["properties"]
    options = properties.get(OPTIONS) or {}
    if not isinstance(options, Mapping) or not options.keys() <= CALL_OPTIONS:
        raise Refused(f"{OPTIONS}={options!r:.200}: expected a dict with any of {', '.join(sorted(CALL_OPTIONS))}")
    described = (str(headers.get(name, ""))[:DESCRIPTION_CHARACTERS_MAX] for name in ("argsrepr", "kwargsrepr"))
    task = call_task(
        handler_of(headers["task"], queue),
        tuple(map(utf8_safe, described)),
        {CELERY_MESSAGE: pack(message)},
        at=eta_of(message),
        alias=alias_of(headers["id"]),
        **{"priority": priority, "when_due": "requeue", **options},
    )
    return replace(task, awaits_handler=True)


def eta_of(message: Message) -> datetime | None:
    """Return when a message is due, as Celery's `Request` reads it. Celery's worker rejects an invalid time itself."""
    with suppress(AttributeError, ValueError, TypeError, OverflowError):
        eta: datetime | None = maybe_iso8601(message["headers"].get("eta"))
        return eta and maybe_make_aware(eta)
    return None


def alias_of(task_id: object) -> str:
    """Return a Celery ID as an alias, or its hash if it cannot be one."""
    text = str(task_id)
    is_valid = len(text) <= ALIAS_CHARACTERS_MAX and utf8_safe(text) == text
    return text if is_valid else sha256(text.encode(errors="surrogatepass")).hexdigest()


def inherit_options(retry: Message, options: Mapping[str, Any]) -> dict[str, Any]:
    """Give a retry the options of its call that still apply, unless it has its own. Return the call's."""
    if inherited := {name: value for name, value in options.items() if name in INHERITED_OPTIONS}:
        retry["properties"].setdefault(OPTIONS, inherited)
    return inherited


def as_duplicate(message: Message) -> Message:
    """Return a message that is due at once, and that a worker discards as revoked."""
    properties = {**message["properties"], OPTIONS: None, IS_DUPLICATE: True}
    return {**message, "headers": {**message["headers"], "eta": None}, "properties": properties}


def priority_of(number: int, default: int | None, *, is_zero_highest: bool | None) -> str:
    """Return the priority for one of Celery's numbers, so that `task_default_priority` is "normal".

    Without that setting, Kombu sends 0 for a call that has no priority, and the numbers are split in the middle.
    Raises `SettingsError` for any other number than the default if the order is not known.
    """
    if is_zero_highest is None and number != (default or 0):
        raise SettingsError(
            f"a call has the priority {number}, but brokers order priorities differently: add 'zero_is_highest' to "
            "broker_transport_options, as True for the order of Redis, or False for that of RabbitMQ"
        )
    if number == default or (default is None and number < 5):
        return "normal"
    return "high" if (number < (default or 0)) == is_zero_highest else "low"
