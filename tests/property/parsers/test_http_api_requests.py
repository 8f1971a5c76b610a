"""Whatever a request to the HTTP API contains, the parser refuses it or returns a task that can be sent to a node."""

from __future__ import annotations

import json
import random
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import example, given, seed
from hypothesis import strategies as st

from quorate.cluster.client.submitting.json_tasks import FIELDS, SECONDS, TEXTS
from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.refusals import refuse_options
from quorate.cluster.web.api.openapi import openapi_document
from quorate.cluster.web.api.requests import WAIT_MAX_S, parse_wait_s, submitted_task
from quorate.executor import decode_arguments
from tests.openapi_check import validator

SEED = 38
DOCUMENT = openapi_document()
SCHEMA = validator(DOCUMENT, DOCUMENT["paths"]["/tasks"]["post"]["requestBody"])
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
VALID = {"handler": "add", "args": {"a": [1, 2.5, None]}, "at": "2027-01-31T09:00+01:00", "expires_s": "5m", "key": "7"}
AWKWARD = [
    *(None, True, 0, -1, 2**63, 2**64, 10**400, 1e308, float("nan"), float("inf"), [], {}, [2**64], {"\ud800": 1}),
    *("", "\ud800", "\x00", "inf", "1" * 5000, "٣", "0001-01-01T00:00+23:59", "9999-12-31T23:59:59.999999-23:59"),
]


def json_values(leaves: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.recursive(leaves, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=8)


PLAIN = json_values(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats(allow_nan=False) | st.text()
)


def is_accepted(body: bytes) -> bool:
    """Parse a body. If it is accepted, check that it fits the OpenAPI document and that a node can judge it."""
    try:
        task = submitted_task(body)
    except Refused:
        return False
    SCHEMA.validate(json.loads(body))
    (message,) = wire.tasks_to_message([task], [task.key]).tasks
    refuse_options(wire.task_from_message(message), now_ms=1.8e12)
    decode_arguments(message.arguments)
    return True


@pytest.mark.parametrize("name", [*FIELDS, "key"])
def test_awkward_values_in_any_field_are_refused_or_sendable(name: str) -> None:
    accepted = [is_accepted(json.dumps({"handler": "add", name: value}).encode()) for value in AWKWARD]
    assert not all(accepted)


def test_mutated_bodies_are_refused_or_sendable() -> None:
    chance, outcomes = random.Random(SEED), set()
    for _ in range(5000):
        body = bytearray(json.dumps(VALID).encode())
        for _ in range(chance.randint(1, 3)):
            start = chance.randrange(len(body))
            pieces = (chance.randbytes(1), b"", b"9" * 30, b'"', b"[" * 2000, b"\\ud800", b"e999", b"-")
            body[start : start + chance.randint(0, 2)] = chance.choice(pieces)
        outcomes.add(is_accepted(bytes(body)))
    assert outcomes == {True, False}


@seed(SEED)
@given(
    st.lists(PLAIN, max_size=3) | st.dictionaries(st.text(), PLAIN, max_size=3),
    st.dictionaries(st.sampled_from([name for name in TEXTS if name not in ("guarantee", "unique_scope")]), st.text()),
    st.dictionaries(st.sampled_from(SECONDS), st.floats(1, 1e6)),
    st.integers(1, 2**63 - 1),
)
def test_a_valid_body_keeps_its_values(arguments: Any, texts: Any, seconds: Any, key: int) -> None:
    body = {"handler": "add", "args": arguments, "key": str(key), **texts, **seconds}
    task = submitted_task(json.dumps(body).encode())
    assert decode_arguments(task.arguments) == ((arguments, {}) if isinstance(arguments, list) else ([], arguments))
    assert {name: getattr(task, name) for name in ("key", *texts, *seconds)} == {"key": key, **texts, **seconds}


@seed(SEED)
@given(st.text() | st.floats().map(str))
@example("nan")
@example("1m")
def test_a_wait_is_refused_or_bounded(text: str) -> None:
    with suppress(Refused):
        assert 0 <= parse_wait_s(text) <= WAIT_MAX_S


def test_a_key_must_be_a_string_because_javascript_rounds_numbers() -> None:
    with pytest.raises(Refused, match="key must be a string"):
        submitted_task(b'{"handler": "add", "key": 7}')


def test_the_headers_set_the_idempotency_key_and_the_trace() -> None:
    task = submitted_task(b'{"handler": "add", "unique": "a"}', ["a"], TRACE)
    assert (task.unique, task.trace) == ("a", TRACE)
    assert submitted_task(b'{"handler": "add"}', ["b"], "malformed").trace == ""


@pytest.mark.parametrize(
    ("body", "header", "unique"),
    [
        ({}, '"order-42"', "order-42"),
        ({"unique": "order-42"}, '"order-42"', "order-42"),
        ({}, r'"a \"b\" \\"', 'a "b" \\'),
        ({}, '"a" and "b"', '"a" and "b"'),
        ({"unique": '"a"'}, '"a"', '"a"'),
    ],
)
def test_an_idempotency_key_may_be_a_quoted_string(body: dict[str, str], header: str, unique: str) -> None:
    assert submitted_task(json.dumps({"handler": "add", **body}).encode(), [header]).unique == unique


@pytest.mark.parametrize("values", [[""], ['""'], ["é"], ["b"], ["a", "b"]])
def test_an_empty_or_ambiguous_idempotency_key_is_refused(values: list[str]) -> None:
    with pytest.raises(Refused, match="Idempotency-Key"):
        submitted_task(b'{"handler": "add", "unique": "a"}', values)
