"""The OpenAPI document and the manual agree with the HTTP API's routes, options and responses."""

from __future__ import annotations

import json
import math
from datetime import date
from pathlib import Path
from urllib.parse import urljoin
from uuid import UUID

from openapi_spec_validator import validate

from quorate.cluster.client.submitting.json_tasks import FIELDS
from quorate.cluster.values.task import Cancellation, CancelState, Submitted, TaskState, TaskStatus
from quorate.cluster.web.api import responses
from quorate.cluster.web.api.openapi import openapi_document
from quorate.cluster.web.api.routes import OPERATIONS
from tests.openapi_check import assert_documented

DOCUMENT = openapi_document()
MANUAL = (Path(__file__).parents[4] / "docs/use/http-api.md").read_text()
KEY = 2**63 - 1


def documented(method: str, path: str, response: responses.Response) -> dict[str, object]:
    body = json.loads(response.body)
    assert_documented(DOCUMENT, method, path, response.status_code, body)
    return body


def test_a_new_task_has_the_location_of_its_status() -> None:
    location = responses.submit_response(Submitted(key=7)).headers["Location"]
    assert urljoin("https://proxy.example/queue/api/v1/tasks", location) == "https://proxy.example/queue/api/v1/tasks/7"


def test_the_document_is_valid_openapi() -> None:
    validate(DOCUMENT)


def test_the_document_and_the_manual_have_exactly_the_routes_that_are_served() -> None:
    served = {(method, path): set(one.query) for path, methods in OPERATIONS.items() for method, one in methods.items()}
    assert served == {
        (method.upper(), path): {parameter["name"] for parameter in one["parameters"] if parameter["in"] == "query"}
        for path, methods in DOCUMENT["paths"].items()
        for method, one in methods.items()
    }
    assert all(f"| `{method} /api/v1{path}` |" in MANUAL for method, path in served)


def test_the_document_has_every_task_option() -> None:
    assert set(DOCUMENT["components"]["schemas"]["NewTask"]["properties"]) == {*FIELDS, "key"}


def test_every_state_is_documented_and_keys_are_strings() -> None:
    for state in TaskState:
        status = TaskStatus(key=KEY, state=state)
        assert documented("GET", "/tasks/{key}", responses.status_response(status))["key"] == str(KEY)
        if state in responses.FAILURES:
            assert documented("GET", "/tasks/{key}/result", responses.failure_response(status))["code"] == state.value
    for state in CancelState:
        response = responses.cancel_response(Cancellation(key=KEY, state=state))
        assert documented("DELETE", "/tasks/{key}", response)["key"] == str(KEY)


def test_backpressure_says_when_to_retry() -> None:
    response = responses.submit_response(Submitted(key=7, code="resource-exhausted", error="full", retry_after_s=1.5))
    body = documented("POST", "/tasks", response)
    assert (body["retry_after_s"], body["key"]) == (1.5, "7")
    assert (response.status_code, response.headers["retry-after"]) == (429, "2")


def test_a_submit_that_may_be_stored_returns_its_key() -> None:
    for key, expected in ((KEY, str(KEY)), (0, None)):
        response = responses.submit_response(Submitted(key=key, code="unavailable", error="no broker"))
        assert (response.status_code, documented("POST", "/tasks", response).get("key")) == (503, expected)


def test_a_result_is_strict_json_whatever_the_handler_returned() -> None:
    value = {1: [math.nan, -math.inf, 1.5, True, None], b"\xff": date(2027, 1, 31), "id": UUID(int=1)}
    body = documented("GET", "/tasks/{key}/result", responses.result_response(KEY, value))
    assert body["result"] == {"1": ["NaN", "-Infinity", 1.5, True, None], "/w==": "2027-01-31", "id": str(UUID(int=1))}
