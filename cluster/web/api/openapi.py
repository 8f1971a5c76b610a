"""Builds the OpenAPI document of the HTTP API.

The task options, states and error codes are read from the code that defines them, so the document stays in step with
it. `TEXTS` names the options that are strings, and `SECONDS` those that are durations.
"""

from __future__ import annotations

import inspect
import re
from collections import defaultdict
from dataclasses import Field
from enum import Enum
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

from quorate.cluster.client.submitting.json_tasks import SECONDS, TEXTS
from quorate.cluster.values.definition import help_of
from quorate.cluster.values.task import TASK_OPTIONS, UNIQUE_SCOPE_HELP, Cancellation, NewTask, TaskStatus
from quorate.cluster.values.views import LogEntry, SearchPage
from quorate.cluster.values.views.task_logs import ENTRY_FIELDS
from quorate.cluster.web.api.requests import LIMIT_MAX, WAIT_MAX_S
from quorate.cluster.web.api.responses import ERRORS, FAILURES, KEY_FIELDS, STATUS_FIELDS

Json = dict[str, Any]

JSON_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", bytes: "string"}
COMMON_ERRORS = ("invalid", "unauthenticated", "permission-denied", "resource-exhausted", "internal", "unavailable")
SUBMIT_ERRORS = ("request-timeout", "too-large", "unsupported-media-type", "unknown-handler", "unique-conflict")
RESULT_ERRORS = (*(state.value for state in FAILURES), "result-gone")


def openapi_document() -> Json:
    """Return the document. Its server URL is relative, so it also holds behind a proxy."""
    return {
        "openapi": "3.1.0",
        "info": {"title": "Quorate HTTP API", "version": "1", "description": "Submit, find, inspect and cancel tasks."},
        "servers": [{"url": "../v1"}],
        "security": [{"token": []}, {}],
        "paths": _paths(),
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": "From --api-tokens."}},
            "schemas": _schemas(),
        },
    }


def _paths() -> Json:
    key = _parameter("key", "path", _ref("Key"), "The task's key.") | {"required": True}
    describe = _parameter("describe", "query", {"type": "boolean"}, "Also search for the task's `description`.")
    wait_s = {"type": "number", "minimum": 0, "maximum": WAIT_MAX_S, "default": 0}
    submit = {
        "operationId": "submitTask",
        "summary": "Submit a task. Requires the submit role.",
        "parameters": [
            _parameter("Idempotency-Key", "header", {"type": "string"}, "The same as the field `unique`, in ASCII."),
            _parameter("traceparent", "header", {"type": "string"}, "W3C trace context that the task's runs continue."),
        ],
        "requestBody": {"required": True, **_content("NewTask", "The task.")},
        "responses": {
            "200": _content("Submitted", "A task with this idempotency key already exists."),
            "201": _content("Submitted", "The task is stored. `Location` refers to its status."),
            **_errors(*SUBMIT_ERRORS),
        },
    }
    status = {
        "operationId": "getTask",
        "summary": "Return a task's status.",
        "parameters": [key, describe],
        "responses": {"200": _content("Status", "The status."), **_errors()},
    }
    find = {
        "operationId": "findTask",
        "summary": "Return the status of the task that has an idempotency key.",
        "parameters": [_parameter("unique", "query", {"type": "string"}, "The key.") | {"required": True}, describe],
        "responses": {"200": _content("Status", "The status."), **_errors("not-found")},
    }
    cancel = {
        "operationId": "cancelTask",
        "summary": "Cancel a task. Requires the submit role.",
        "parameters": [
            key,
            _parameter("kill", "query", {"type": "boolean"}, "Kill the worker if the task ignores the interruption."),
            _parameter("dependents", "query", {"type": "boolean"}, "Also cancel the tasks that wait for this one."),
        ],
        "responses": {"200": _content("Cancellation", "The outcome; check its state."), **_errors()},
    }
    result = {
        "operationId": "getResult",
        "summary": "Return a task's result, optionally after waiting for it.",
        "parameters": [key, _parameter("wait_s", "query", wait_s, "Seconds to wait for the task to finish.")],
        "responses": {
            "200": _content("Result", "The task succeeded."),
            "202": _content("Status", "The task has not finished."),
            **_errors(*RESULT_ERRORS),
        },
    }
    limit = {"type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": 100}
    search = {
        "operationId": "searchTasks",
        "summary": "Return one page of the tasks in any state that match a search.",
        "parameters": [
            _parameter("q", "query", {"type": "string"}, "The search, such as `4711 tag:job-7 since:2h`."),
            _parameter("cursor", "query", {"type": "string"}, "The `cursor` of the previous page."),
            _parameter("limit", "query", limit, "The maximum number of tasks."),
        ],
        "responses": {"200": _content("SearchPage", "The matches."), **_errors()},
    }
    events = (
        "Server-sent events. Each entry is an event with its `kind` as the name, its cursor as the ID, and a `LogEntry` "
        "as the data. The events `note` and `complete` have a `LogNote`. A stream without `complete` can be resumed."
    )
    log = {
        "operationId": "followLog",
        "summary": "Stream a task's output, progress and emitted values, until the task has finished.",
        "parameters": [
            key,
            _parameter("Last-Event-ID", "header", {"type": "string"}, "Resume behind this event. Overrides `after`."),
            _parameter("after", "query", {"type": "string"}, "Start behind the event with this ID."),
            _parameter("follow", "query", {"type": "boolean", "default": True}, "If false, end with what is stored."),
        ],
        "responses": {
            "200": {"description": events, "content": {"text/event-stream": {"schema": {"type": "string"}}}},
            "204": {"description": "The ID is that of the event `complete`, so a browser must not reconnect."},
            **_errors(),
        },
    }
    return {
        "/search": {"get": search},
        "/tasks": {"post": submit, "get": find},
        "/tasks/{key}": {"get": status, "delete": cancel},
        "/tasks/{key}/result": {"get": result},
        "/tasks/{key}/log": {"get": log},
    }


def _schemas() -> Json:
    key = _ref("Key")
    status = _properties(TaskStatus)
    due_ms = _value("integer null", "When a delayed task or a retry is due, in Unix milliseconds.")
    new_task = {
        "handler": _value("string", "The handler's name.", minLength=1),
        "args": _value(
            "array object", "Positional arguments as an array, or keyword arguments as an object.", items={}
        ),
        **{option.name: _option(option) for option in TASK_OPTIONS if option.name in (*TEXTS, *SECONDS)},
        "unique_scope": _value("string", UNIQUE_SCOPE_HELP, default=""),
        "at": _value("string", help_of(NewTask, "at_ms"), format="date-time"),
        "cost": _value("integer", help_of(NewTask, "cost"), minimum=1, default=1),
        "after": _value("array", help_of(NewTask, "after"), items=key),
        "tags": _value("array", help_of(NewTask, "tags"), items={"type": "string"}),
        "key": key | {"description": "The key from an earlier submit's error. Reusing it creates no second task."},
    }
    logged = _properties(LogEntry)
    entry = {name: logged[name] for name in (*ENTRY_FIELDS, "text", "progress")}
    entry["value"] = {"description": "The emitted value. Types that JSON lacks are strings."}
    error = _object(
        code=_value("string", "The reason, for programs.", enum=list(ERRORS)),
        error=_value("string", "The reason, for people."),
        key=key | {"description": "The task that failed, or the key with which to retry a submit."},
        retry_after_s=_value("number", "Seconds to wait before retrying after `resource-exhausted`."),
        error_classes=status["error_classes"],
    )
    return {
        "Key": _value("string", "A 64-bit task key, as a string for JavaScript's sake.", pattern="^[0-9]{1,19}$"),
        "NewTask": _object(**new_task) | {"required": ["handler"], "additionalProperties": False},
        "Submitted": _object(key=key, is_new=_value("boolean", "False if the idempotency key was already taken.")),
        "Status": _object(**{name: status[name] for name in STATUS_FIELDS} | {"key": key, "due_ms": due_ms}),
        "SearchPage": _object(**_properties(SearchPage)),
        "Result": _object(key=key, result={"description": "The return value. Types that JSON lacks are strings."}),
        "Cancellation": _object(**_properties(Cancellation) | {"key": key}),
        "LogEntry": _object(**entry) | {"required": list(ENTRY_FIELDS)},
        "LogNote": _object(note=_value("string", "Why there is no log or its end is missing, or an empty string.")),
        "Error": error | {"required": ["code", "error"]},
    }


def _properties(kind: type) -> Json:
    """Return the schemas of a dataclass's fields, each with the description that the class's docstring has."""
    helps = dict(re.findall(r"^    (\w+): (.+(?:\n        .+)*)", inspect.getdoc(kind) or "", re.MULTILINE))
    hints = get_type_hints(kind)
    hints |= {name: str if name == "key" else str | None for name in KEY_FIELDS if name in hints}
    return {
        name: _schema(hint) | {"description": " ".join(helps.get(name, "").split())} for name, hint in hints.items()
    }


def _schema(hint: Any) -> Json:
    if isinstance(hint, UnionType):  # with None
        schema = _schema(get_args(hint)[0])
        return schema | {"type": [schema["type"], "null"]}
    if get_origin(hint) is tuple:
        return {"type": "array", "items": _schema(get_args(hint)[0])}
    if issubclass(hint, Enum):
        return {"type": "string", "enum": [member.value for member in hint]}
    return {"type": JSON_TYPES[hint]} if hint in JSON_TYPES else _object(**_properties(hint))


def _option(option: Field[Any]) -> Json:
    """Return the schema of a task option, from its field in `NewTask`."""
    if option.name in SECONDS:
        description = f'{option.metadata["help"]} Seconds, or a duration such as "5m".'
        return _value("number string", description, default=option.default)
    return _value("string", option.metadata["help"], default=option.default)


def _errors(*codes: str) -> Json:
    """Return the responses for these error codes and the common ones, by HTTP status."""
    meanings = defaultdict(list)
    for code, one in ERRORS.items():
        if code in (*COMMON_ERRORS, *codes):
            meanings[str(one.status)].append(f"`{code}`: {one.meaning}.")
    return {status: _content("Error", " ".join(lines)) for status, lines in meanings.items()}


def _value(types: str, description: str, **rules: Any) -> Json:
    """Return the schema of a value that has one of the space-separated `types`."""
    return {"type": types.split() if " " in types else types, "description": description, **rules}


def _object(**properties: Json) -> Json:
    """Return the schema of an object whose properties are all required."""
    return {"type": "object", "properties": properties, "required": list(properties)}


def _parameter(name: str, location: str, schema: Json, description: str) -> Json:
    return {"name": name, "in": location, "description": description, "schema": schema}


def _content(schema: str, description: str) -> Json:
    """Return a request body or response whose JSON content has the named schema."""
    return {"description": description, "content": {"application/json": {"schema": _ref(schema)}}}


def _ref(schema: str) -> Json:
    return {"$ref": f"#/components/schemas/{schema}"}
