"""`@on_failure` hooks are called for every kind of failed run, and never delay a task."""

from __future__ import annotations

import gzip
import json
import threading
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from quorate.executor import Executor, Outcome, Task, encode_arguments
from quorate.executor.running.worker_process.reporting.failure_reports import WAITING_MAX
from tests.integration.standalone_executor.executor_harness import WAIT_S
from tests.waiting import until

SHOP = """
import asyncio, os, signal, time
from contextvars import ContextVar
from quorate.executor import RetryLater, handler, on_failure

customer = ContextVar("customer", default="nobody")

def write(name, line):
    with open(os.path.join({folder!r}, name), "a") as file:
        file.write(line + "\\n")

@on_failure
def breaks(failure): raise LookupError("broken on purpose")

@on_failure
async def report(failure):
    await asyncio.sleep(0)
    kind = type(failure.error).__name__
    write("told", f"{{failure.handler}} {{failure.key}} {{failure.attempt}} {{kind}} {{customer.get()}}")

@on_failure
def slow(failure):
    while failure.handler == "hang_up" and not os.path.exists(os.path.join({folder!r}, "go")):
        time.sleep(0.01)

@handler
def works(): return 1

@handler
def raises():
    customer.set("Ann")
    raise ValueError("no")

@handler
async def raises_in_a_loop():
    customer.set("Bea")
    raise ValueError("no")

@handler(threads=True)
def raises_in_a_thread():
    customer.set("Cy")
    raise ValueError("no")

@handler
def leaves():
    customer.set("Dan")
    raise SystemExit(1)

@handler(timeout_s=0.05)
def sleeps():
    customer.set("Eve")
    time.sleep(5)

@handler
def dies(): os.kill(os.getpid(), signal.SIGKILL)

@handler
def is_busy(): raise RetryLater(5)

@handler
def hang_up(): raise ValueError("no")
"""


@pytest.fixture
def ended() -> list[Outcome]:
    return []


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ended: list[Outcome]) -> Iterator[Executor]:
    (tmp_path / "failing_shop.py").write_text(SHOP.format(folder=str(tmp_path)))
    monkeypatch.syspath_prepend(str(tmp_path))
    with Executor(["failing_shop"], workers=2, on_outcomes=ended.extend) as executor:
        executor.start()
        yield executor


def run(executor: Executor, ended: Sequence[Outcome], *handlers: str) -> None:
    """Run one task per handler, with keys from 100 up, and wait until all have ended."""
    before = len(ended)
    tasks = [
        Task(seq=at, key=100 + at, attempt=2, handler=name, arguments=encode_arguments((), {}))
        for at, name in enumerate(handlers)
    ]
    executor.offer(tasks)
    until(lambda: len(ended) == before + len(tasks), "all have ended", WAIT_S, progress=lambda: len(ended))


def test_hook_is_called_for_failed_runs_only(shop: Executor, ended: list[Outcome], tmp_path: Path) -> None:
    errors = {
        "raises": "ValueError Ann",
        "raises_in_a_loop": "ValueError Bea",
        "raises_in_a_thread": "ValueError Cy",
        "leaves": "SystemExit Dan",
        "sleeps": "TimeLimitExceeded Eve",
    }
    run(shop, ended, *errors, "works", "is_busy")
    told = tmp_path / "told"
    until(lambda: told.exists() and len(told.read_text().splitlines()) >= len(errors), "not all were told")
    assert sorted(told.read_text().splitlines()) == sorted(
        f"{name} {100 + at} 2 {error}" for at, (name, error) in enumerate(errors.items())
    )


def test_hook_is_called_when_a_task_kills_its_worker(shop: Executor, ended: list[Outcome], tmp_path: Path) -> None:
    run(shop, ended, "dies")
    told = tmp_path / "told"
    until(lambda: told.exists() and told.read_text() == "dies 100 2 TaskDied nobody\n", "it was not told")


def test_a_hanging_hook_delays_no_task(shop: Executor, ended: list[Outcome], tmp_path: Path) -> None:
    run(shop, ended, *["hang_up"] * (3 * WAITING_MAX))
    run(shop, ended, "works")
    (tmp_path / "go").touch()


class Sentry(ThreadingHTTPServer):
    """Keeps the events that were sent to it."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Receiver)
        self.events: list[dict[str, object]] = []


class _Receiver(BaseHTTPRequestHandler):
    server: Sentry

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("Content-Encoding") == "gzip":
            body = gzip.decompress(body)
        lines = [json.loads(line) for line in body.splitlines() if line]
        self.server.events += [line for line in lines if "exception" in line]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, format: str, *args: object) -> None: ...


def test_the_example_for_sentry_sends_the_traceback_and_the_task(
    monkeypatch: pytest.MonkeyPatch, ended: list[Outcome]
) -> None:
    sentry = Sentry()
    thread = threading.Thread(target=sentry.serve_forever)
    thread.start()
    try:
        monkeypatch.setenv("SENTRY_DSN", f"http://key@127.0.0.1:{sentry.server_address[1]}/1")
        monkeypatch.syspath_prepend(str(Path(__file__).parents[3] / "examples/failures"))
        with Executor(["sentry_shop"], workers=1, on_outcomes=ended.extend) as executor:
            executor.start()
            executor.offer([Task(0, 7, 3, "charge", encode_arguments((5,), {}))])
            until(lambda: bool(sentry.events), "Sentry heard nothing")
        [event] = sentry.events
    finally:
        sentry.shutdown()
        thread.join()
        sentry.server_close()
    assert event["tags"] == {"handler": "charge"}
    assert event["contexts"]["task"] == {"key": 7, "attempt": 3}
    [error] = event["exception"]["values"]
    assert (error["type"], error["value"]) == ("ConnectionError", "the bank does not take 5")
    assert error["stacktrace"]["frames"][-1]["function"] == "charge"
