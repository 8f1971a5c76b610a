"""Parses the requests of the HTTP API. Every function raises `Refused` for invalid input."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from quorate.cluster.client.submitting.json_tasks import parse_json, task_from_json
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import valid_trace
from quorate.cluster.values.task import TASK_OPTIONS, NewTask, digest_of
from quorate.cluster.web.lists import key_of

BODY_BYTES_MAX = 2_000_000  # JSON can be about twice as long as the encoded arguments, which have their own limit
LIMIT_MAX = 500
WAIT_MAX_S = 30.0  # below the 60 s after which proxies commonly give up


def submitted_task(body: bytes, idempotency_keys: Sequence[str] = (), traceparent: str = "") -> NewTask:
    """Return the task of a submit, given the body and the values of its `Idempotency-Key` and `traceparent` headers."""
    record = parse_json(body, "the request body")
    key = _key(record.pop("key")) if isinstance(record, dict) and "key" in record else 0
    task = task_from_json(record, "the request body")
    if idempotency_keys and record.get("unique_scope"):
        raise Refused(
            "unique_scope derives the idempotency key, so it cannot be combined with Idempotency-Key: use one"
        )
    unique = _unique(task.unique, idempotency_keys)
    digest = _body_digest(task, record.get("args")) if unique else 0
    return replace(task, key=key, unique=unique, body_digest=digest, trace=valid_trace(traceparent))


def _body_digest(task: NewTask, arguments: object) -> int:
    """Return a digest of the arguments and options that ignores their spelling. It is stored, so it must not change."""
    options = {one.name: value for one in TASK_OPTIONS if (value := getattr(task, one.name)) != one.default}
    options.pop("unique", None)
    return digest_of(json.dumps([arguments or [], options], sort_keys=True, default=bytes.hex))


def _key(value: object) -> int:
    """Parse the optional field `key`: the task ID with which a caller repeats a failed submit."""
    if not isinstance(value, str):  # JavaScript may have rounded a number, which would then name another task
        raise Refused('key must be a string, such as "4097"')
    return key_of(value)


def _unique(in_body: str, in_headers: Sequence[str]) -> str:
    """Return the idempotency key on which the field `unique` and the headers agree, or "" if there is none."""
    in_headers = [value if value == in_body else _unquoted(value) for value in in_headers]
    if not all(value and value.isascii() for value in in_headers):
        raise Refused("Idempotency-Key must be ASCII and not empty: send other text in the field unique")
    values = {in_body, *in_headers} - {""}
    if len(values) > 1:
        raise Refused("the request has different idempotency keys: send one Idempotency-Key header or the field unique")
    return values.pop() if values else ""


def _unquoted(header: str) -> str:
    """Return the text of a quoted string (RFC 8941), which the header's specification asks for, or else `header`."""
    quoted = re.fullmatch(r'"((?:[^"\\]|\\["\\])*)"', header)
    return re.sub(r"\\(.)", r"\1", quoted[1]) if quoted else header


def parse_wait_s(text: str) -> float:
    """Parse the query parameter `wait_s`."""
    wait_s = parse_duration(text, "wait_s")
    if wait_s > WAIT_MAX_S:
        raise Refused(f"wait_s is {wait_s:g}: use at most {WAIT_MAX_S:g}, and repeat the request to wait longer")
    return wait_s


def parse_limit(text: str) -> int:
    """Parse the query parameter `limit`."""
    if not (re.fullmatch("[0-9]{1,3}", text) and 1 <= int(text) <= LIMIT_MAX):
        raise Refused(f"limit is {text[:40]!r}: use 1 to {LIMIT_MAX}")
    return int(text)


def parse_flag(query: Mapping[str, str], name: str, default: str = "false") -> bool:
    """Parse a query parameter that is true or false."""
    if (text := query.get(name, default)) not in ("true", "false"):
        raise Refused(f"{name} is {text[:40]!r}: use true or false")
    return text == "true"
