"""Builds the responses of the HTTP API. `openapi.py` describes them.

Task keys (64-bit IDs) are strings, because JavaScript rounds integers above 2**53.
"""

from __future__ import annotations

import json
import math
from base64 import b64encode
from dataclasses import asdict
from datetime import date
from enum import Enum
from typing import Any, NamedTuple

from starlette.responses import Response

from quorate.cluster.values.task import Cancellation, Submitted, TaskState, TaskStatus
from quorate.cluster.values.views import SearchPage


class ErrorCode(NamedTuple):
    status: int
    meaning: str


ERRORS = {  # by error code; includes the values of `Submitted.code`
    "invalid": ErrorCode(400, "The request, an option or the arguments are invalid"),
    "unauthenticated": ErrorCode(401, "The token is missing or unknown"),
    "permission-denied": ErrorCode(403, "The role, `Origin` or `Host` is not permitted"),
    "not-found": ErrorCode(404, "The path or the idempotency key does not exist"),
    "method-not-allowed": ErrorCode(405, "The path does not support the method"),
    "request-timeout": ErrorCode(408, "The body did not arrive in time"),
    "dead": ErrorCode(409, "The task failed permanently"),
    "cancelled": ErrorCode(409, "The task was cancelled or purged"),
    "expired": ErrorCode(409, "The task did not start before its expiry time"),
    "result-gone": ErrorCode(410, "The task succeeded, but its result expired or could not be serialized"),
    "too-large": ErrorCode(413, "The request or the task is too large"),
    "unsupported-media-type": ErrorCode(415, "The `Content-Type` is not `application/json`"),
    "unknown-handler": ErrorCode(422, "No node has the handler"),
    "unique-conflict": ErrorCode(422, "The idempotency key belongs to a task with another body"),
    "resource-exhausted": ErrorCode(429, "Backpressure; retry after `Retry-After` seconds"),
    "internal": ErrorCode(500, "The node failed unexpectedly"),
    "unavailable": ErrorCode(503, "No node, quorum or broker responded in time; retry"),
}
STATUS_FIELDS = ("key", "state", "error", "traceback", "error_classes", "node", "attempt", "progress", "description")
KEY_FIELDS = ("key", "parent", "retry_of", "retried_as")
FAILURES = {  # the final states without a result, whose names are also error codes
    TaskState.DEAD: "failed permanently",
    TaskState.CANCELLED: "was cancelled or purged",
    TaskState.EXPIRED: "expired before it could start",
}


def json_response(body: dict[str, Any], status: int = 200) -> Response:
    return Response(json_line(body) + "\n", status, media_type="application/json")


def json_line(body: dict[str, Any]) -> str:
    """Return `body` as one line of JSON. It is ASCII, so that no text in it can fail to encode."""
    return json.dumps(_json_value(body))


def error_response(code: str, message: str, **details: Any) -> Response:
    """Return an error with one of the codes in `ERRORS`."""
    response = json_response({"code": code, "error": message, **details}, ERRORS[code].status)
    if code == "unauthenticated":
        response.headers["WWW-Authenticate"] = "Bearer"
    if "retry_after_s" in details:
        response.headers["Retry-After"] = str(max(1, math.ceil(details["retry_after_s"])))
    return response


def submit_response(answer: Submitted) -> Response:
    """Return the key of a stored task, or the reason why it was not stored."""
    if answer.error is None:  # `was_bound` means that the idempotency key already had a task
        body = {"key": str(answer.key), "is_new": not answer.was_bound}
        response = json_response(body, 200 if answer.was_bound else 201)
        response.headers["Location"] = f"tasks/{answer.key}"  # relative, so that it also works behind a proxy
        return response
    details = {"key": str(answer.key)} if answer.key else {}  # an attempt that timed out may have stored the task
    if answer.code == "resource-exhausted":
        return error_response(answer.code, answer.error, retry_after_s=answer.retry_after_s, **details)
    if answer.code == "unavailable":
        return error_response(answer.code, answer.error, **details)
    return error_response(answer.code if answer.code in ERRORS else "invalid", answer.error)


def status_response(status: TaskStatus, http_status: int = 200) -> Response:
    """Return a task's status."""
    body = {name: value for name, value in asdict(status).items() if name in STATUS_FIELDS}
    return json_response(_with_text_keys(body) | {"due_ms": status.due_ms or None}, http_status)


def search_response(page: SearchPage) -> Response:
    """Return one page of a search."""
    return json_response(asdict(page) | {"tasks": [_with_text_keys(asdict(task)) for task in page.tasks]})


def _with_text_keys(task: dict[str, Any]) -> dict[str, Any]:
    """Write the keys of a task and its description as strings, and a link to no task as null."""
    keys = {name: str(task[name]) if task[name] or name == "key" else None for name in KEY_FIELDS if name in task}
    return task | keys | ({"description": _with_text_keys(task["description"])} if task.get("description") else {})


def failure_response(status: TaskStatus) -> Response:
    """Return the error for the result of a task whose state is in `FAILURES`."""
    message = status.error or f"task {status.key} {FAILURES[status.state]}"
    return error_response(status.state.value, message, key=str(status.key), error_classes=status.error_classes)


def result_response(key: int, value: object) -> Response:
    """Return a task's decoded result."""
    return json_response({"key": str(key), "result": value})


def cancel_response(answer: Cancellation) -> Response:
    """Return the outcome of a cancellation."""
    return json_response(asdict(answer) | {"key": str(answer.key)})


def _json_value(value: object) -> Any:
    """Replace the values that JSON lacks with strings."""
    match value:
        case float() if not math.isfinite(value):
            return json.dumps(value)  # "NaN", "Infinity" or "-Infinity"
        case Enum():
            return value.value
        case None | int() | float() | str():
            return value
        case list() | tuple():
            return [_json_value(item) for item in value]
        case dict():
            return {str(_json_value(name)): _json_value(item) for name, item in value.items()}
        case bytes():
            return b64encode(value).decode()
        case date():
            return value.isoformat()
    return str(value)
