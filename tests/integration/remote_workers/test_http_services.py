"""Tests HTTP services as handlers: the request that is posted, and how each response is interpreted."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from quorate.executor import HandlerLoadError, Outcome, Status, decide, decode_value, fault_of, of_services
from quorate.executor.handlers.http_service import load_services
from tests.integration.standalone_executor.executor_harness import ExecutorHarness

pytestmark = pytest.mark.timeout(60)


class Service(ThreadingHTTPServer):
    """Records every request. A task's `answer` argument can set the response: [status, headers, body]."""

    daemon_threads = True
    request_queue_size = 128  # dozens of threads connect concurrently, which overflows the default of 5

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.requests: list[tuple[str, dict[str, str], Any]] = []
        self.connections = 0


class _Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Service

    def setup(self) -> None:
        super().setup()
        self.server.connections += 1

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append((self.path, dict(self.headers), body))
        status, headers, answer = 200, {"Content-Type": "application/json"}, json.dumps(body)
        if isinstance(body, dict) and "answer" in body:
            status, headers, answer = body["answer"]
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer.encode())

    def log_message(self, *args: object) -> None: ...


@pytest.fixture(scope="module")
def service() -> Iterator[Service]:
    service = Service()
    thread = threading.Thread(target=service.serve_forever, args=(0.05,))
    thread.start()
    yield service
    service.shutdown()
    thread.join()
    service.server_close()


@pytest.fixture(scope="module")
def harness(service: Service) -> Iterator[ExecutorHarness]:
    url = f"http://127.0.0.1:{service.server_port}/charges?dry=1"
    nobody = "http://127.0.0.1:1/"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_HTTP_AUTHORIZATION_CHARGE", "Bearer abc")
        harness = ExecutorHarness((), sources=[of_services([f"charge={url}", f"away={nobody}"])])
    yield harness
    harness.executor.stop(0.0)


def is_retried(harness: ExecutorHarness, outcome: Outcome) -> bool:
    policy = harness.executor.handlers["charge"].retry
    return type(decide(policy, fault_of(outcome), {}, lambda: 0.5)).__name__ == "Again"


def test_a_task_is_posted_with_its_key_and_the_response_is_its_result(
    harness: ExecutorHarness, service: Service
) -> None:
    outcome = harness.outcome(harness.offer("charge", attempt=2, order=42, amount=Decimal("1.50")))
    assert outcome.status is Status.DONE, outcome
    assert decode_value(outcome.result or b"") == {"order": 42, "amount": "1.50"}
    path, headers, body = service.requests[-1]
    assert path == "/charges?dry=1"
    assert body == {"order": 42, "amount": "1.50"}
    assert headers["Idempotency-Key"] == f"quorate-{outcome.key}"
    assert headers["Quorate-Attempt"] == "2"
    assert float(headers["Quorate-Time-Left"]) == 60
    assert headers["Authorization"] == "Bearer abc"


def test_positional_arguments_form_the_body(harness: ExecutorHarness, service: Service) -> None:
    assert harness.value("charge", {"a": [1, None]}) == {"a": [1, None]}
    moment = datetime(2026, 1, 2, tzinfo=UTC)
    assert harness.value("charge", 1, moment) == [1, "2026-01-02T00:00:00+00:00"]
    assert harness.value("charge", 1, moment.date()) == [1, "2026-01-02"]
    assert harness.value("charge") == {}


def test_connections_are_reused(harness: ExecutorHarness, service: Service) -> None:
    before = service.connections
    for _ in range(20):  # in rounds, because concurrent requests each need a connection
        for seq in harness.offer_many("charge", [(n,) for n in range(10)]):
            assert harness.outcome(seq).status is Status.DONE
    assert service.connections - before <= 10


@pytest.mark.parametrize(
    ("status", "headers", "after_s"),
    [(429, {"Retry-After": "7"}, 7.0), (503, {"Retry-After": "0"}, 0.0), (409, {"Retry-After": "2"}, 2.0)],
)
def test_retry_after_sets_the_retry_delay(
    harness: ExecutorHarness, status: int, headers: dict[str, str], after_s: float
) -> None:
    outcome = harness.run("charge", answer=[status, headers, "busy"])
    assert outcome.status is Status.FAILED
    assert outcome.fault is not None
    assert outcome.fault.after_s == after_s
    assert is_retried(harness, outcome)


@pytest.mark.parametrize(
    ("status", "again"),
    [(500, True), (503, True), (408, True), (429, True), (400, False), (404, False), (422, False), (302, False)],
)
def test_transient_statuses_are_retried_and_permanent_ones_are_not(
    harness: ExecutorHarness, status: int, again: bool
) -> None:
    outcome = harness.run("charge", answer=[status, {}, "no such card"])
    assert outcome.status is Status.FAILED
    assert is_retried(harness, outcome) is again
    assert outcome.error is not None
    assert str(status) in outcome.error


def test_an_unreachable_service_is_retried(harness: ExecutorHarness) -> None:
    outcome = harness.run("away")
    assert outcome.status is Status.FAILED
    assert "did not answer" in (outcome.error or "")
    assert is_retried(harness, outcome)


@pytest.mark.parametrize("value", [b"bytes", float("nan")])
def test_arguments_that_are_not_json_fail_permanently(harness: ExecutorHarness, value: object) -> None:
    outcome = harness.run("charge", value)
    assert "JSON" in (outcome.error or "")
    assert not is_retried(harness, outcome)


def test_an_empty_response_has_no_result(harness: ExecutorHarness) -> None:
    assert harness.run("charge", answer=[204, {}, ""]).result is None
    assert harness.value("charge", answer=[201, {"Content-Type": "text/plain"}, "made"]) == "made"


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("ftp://pay.example/secret", "expected NAME=URL"),
        ("https://pay.example:99999/secret", "invalid host or port"),
        ("https://[pay.example/secret", "invalid host or port"),
        ("https://pay.example/secret place", "write a space as %20"),
        ("https://straße.example/secret", "xn--.."),
        ("https://me:secret@pay.example/", "the URL must not contain credentials"),
        ("https://pay.example/?key=secret#speed=9", "unknown option 'speed'"),
        ("https://pay.example/?key=secret#timeout_s=soon", "timeout_s is 'soon'"),
        ("https://pay.example/?key=secret#max_running=0", "max_running is 0"),
    ],
)
def test_an_invalid_service_url_is_refused_without_leaking_secrets(url: str, why: str) -> None:
    with pytest.raises(HandlerLoadError) as refusal:
        load_services([f"charge={url}"])
    assert "HTTP service 'charge'" in str(refusal.value)
    assert why in str(refusal.value)
    assert "secret" not in str(refusal.value)


def test_an_authorization_value_cannot_inject_headers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORATE_HTTP_AUTHORIZATION_CHARGE", "Bearer secret\r\nHost: elsewhere")
    with pytest.raises(HandlerLoadError) as refusal:
        load_services(["charge=https://pay.example/"])
    assert "secret" not in str(refusal.value)
