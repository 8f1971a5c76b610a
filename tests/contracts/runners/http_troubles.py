"""What only happens to HTTP services, which are other people's programs: they end, hang up, talk nonsense, and go on when nobody asks."""

from __future__ import annotations

from pathlib import Path

from quorate.executor import Status
from tests.contracts.runners.case import case
from tests.contracts.runners.harness import RunnerHarness
from tests.contracts.runners.http_runner import HTTP
from tests.contracts.runners.interruptions import start_deaf
from tests.waiting import until_exists

AT_ONCE_S = 3.0  # a thread that heeds nothing is given up after five


@case("A service crash is retryable, and tasks resume when the service is back", only_of=HTTP)
def service_crash(harness: RunnerHarness, folder: Path) -> None:
    _fails_for_now(harness, "crash", "did not answer")
    assert harness.value("echo", "still here") == "still here"


@case("A connection closed without a response is retryable", only_of=HTTP)
def disconnected(harness: RunnerHarness, folder: Path) -> None:
    _fails_for_now(harness, "hang_up", "did not answer")


@case("A connection closed during the response is retryable", only_of=HTTP)
def broken_off(harness: RunnerHarness, folder: Path) -> None:
    _fails_for_now(harness, "break_off", "closed the connection in the middle of its response")


@case("A response that is not valid HTTP is retryable", only_of=HTTP)
def nonsense(harness: RunnerHarness, folder: Path) -> None:
    _fails_for_now(harness, "babble", "not valid HTTP")


@case("Lease expiry aborts the request without using an attempt; the service may continue", only_of=HTTP)
def request_of_a_lease(harness: RunnerHarness, folder: Path) -> None:
    harness.hold(88, for_s=60.0)
    seq = harness.offer("wait", str(folder / "started"), str(folder / "go"), lease=88)
    until_exists(folder / "started")
    harness.hold(88, for_s=1.5)  # of which the last second is for stopping
    assert harness.outcome(seq).status is Status.LOST
    _goes_on(folder / "started", folder / "go")
    assert harness.value("echo", "after it") == "after it"


@case("A request times out after `timeout_s` without blocking others; the service may continue", only_of=HTTP)
def too_slow(harness: RunnerHarness, folder: Path) -> None:
    seq = start_deaf(harness, folder)
    assert harness.value("echo", "beside it") == "beside it"
    outcome = harness.outcome(seq, timeout_s=AT_ONCE_S)
    assert outcome.status is Status.TIMED_OUT
    assert "longer than its timeout_s of 0.3" in str(outcome.error)
    assert not harness.is_final("deaf", outcome)
    _goes_on(folder / "started", folder / "go")


@case("Cancellation aborts the request immediately; the service may continue", only_of=HTTP)
def called_off(harness: RunnerHarness, folder: Path) -> None:
    for number in range(3):  # on connections that were used before, too
        started, go = folder / f"started {number}", folder / f"go {number}"
        seq = harness.offer("wait", str(started), str(go))
        until_exists(started)
        assert harness.executor.cancel(seq)
        assert harness.outcome(seq, timeout_s=AT_ONCE_S).status is Status.CANCELLED
        assert harness.value("echo", number) == number
        _goes_on(started, go)


def _goes_on(started: Path, go: Path) -> None:
    go.touch()
    until_exists(started.with_name(f"{started.name}.ended"))


def _fails_for_now(harness: RunnerHarness, handler: str, why: str) -> None:
    outcome = harness.run(handler)
    assert outcome.status is Status.FAILED
    assert outcome.error is not None
    assert why in outcome.error
    assert not harness.is_final(handler, outcome)
