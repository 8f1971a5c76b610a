"""However a task ends, it ends once, with what is to be known of it; and what another task does costs it nothing."""

from __future__ import annotations

import time
from pathlib import Path

from quorate.executor import Again, Answer, GiveUp, Outcome, Retry, Status, decide, decode_value
from quorate.executor.values.encoding.payload import lost_value
from tests.contracts.runners.case import case
from tests.contracts.runners.harness import RunnerHarness
from tests.waiting import until_exists


@case("Reports an error's type and message")
def error(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("fail", "no such order")
    assert outcome.status is Status.FAILED
    assert outcome.error is not None
    assert outcome.error.endswith(": no such order")


@case("Reports an error's stack trace")
def trace(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("fail", "no such order")
    assert outcome.traceback is not None
    assert "fail" in outcome.traceback.lower()


@case("Supports retry rules by error type")
def fault(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("fail", "no such order")
    assert outcome.fault is not None
    named = outcome.fault.classes[0]
    assert isinstance(decide(Retry(never=(named,)), outcome.fault, {}, lambda: 0.5), GiveUp)
    assert isinstance(decide(Retry(), outcome.fault, {}, lambda: 0.5), Again)


@case("Lets the handler choose the retry delay")
def later(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("come_back", 12.5)
    assert outcome.status is Status.FAILED
    assert outcome.fault is not None
    assert outcome.fault.after_s is not None
    assert 12.5 <= outcome.fault.after_s <= 13.0  # HTTP knows whole seconds


def _why_there_is_no_value(outcome: Outcome) -> str:
    """Of a task that had its effect: then it is done. A runner may also fail it for good, before the value has left it."""
    if outcome.status is Status.DONE:
        return lost_value(outcome.result or b"") or ""
    assert outcome.status is Status.FAILED
    return outcome.error or ""


@case("Reports an unserializable result without failing the task")
def wrong_answer(harness: RunnerHarness, folder: Path) -> None:
    assert "cannot be sent" in _why_there_is_no_value(harness.run("unsendable"))


@case("Reports an oversized result without failing the task")
def too_large(harness: RunnerHarness, folder: Path) -> None:
    assert "900000" in _why_there_is_no_value(harness.run("swell", 1_000_000))


@case("Names a missing argument in the error")
def missing_argument(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("join", left="a")
    assert outcome.status is Status.FAILED
    assert outcome.error is not None
    assert "right" in outcome.error


@case("Counts a process crash as one attempt")
def crash(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("crash")
    assert outcome.status is Status.DIED
    assert outcome.error is not None
    assert "ended" in outcome.error


@case("Runs the queued tasks after a crash")
def after_a_crash(harness: RunnerHarness, folder: Path) -> None:
    seqs = [harness.offer("crash"), *harness.offer_many("echo", [(n,) for n in range(200)])]
    statuses = [harness.outcome(seq).status for seq in seqs]
    assert statuses[0] is Status.DIED
    # LOST: it had run there already, or ran beside it, and costs no attempt
    assert set(statuses[1:]) <= {Status.DONE, Status.LOST, Status.DIED}
    assert harness.value("echo", "still here") == "still here"


@case("Reports one outcome for each of 1,000 short tasks")
def many(harness: RunnerHarness, folder: Path) -> None:
    seqs = harness.offer_many("echo", [(n,) for n in range(1_000)])
    assert [decode_value(harness.outcome(seq).result or b"") for seq in seqs] == list(range(1_000))


@case("Supports checks: done, not done or unknown")
def check(harness: RunnerHarness, folder: Path) -> None:
    for said, answer in (("yes", Answer.DONE), ("no", Answer.NOT_DONE), ("perhaps", Answer.UNKNOWN)):
        assert harness.ask("pay", said).answer is answer


@case("Treats a failed check as unknown")
def broken_check(harness: RunnerHarness, folder: Path) -> None:
    result = harness.ask("pay", "fail")
    assert result.answer is Answer.UNKNOWN
    assert result.why


@case("Does not start a task without its lease")
def no_lease(harness: RunnerHarness, folder: Path) -> None:
    started = folder / "started"
    outcome = harness.outcome(harness.offer("wait", str(started), str(folder / "go"), lease=77))
    assert outcome.status is Status.RETURNED
    assert not started.exists()


@case("Stops a task at lease expiry without using an attempt")
def lease_ends(harness: RunnerHarness, folder: Path) -> None:
    harness.hold(88, for_s=60.0)
    seq = harness.offer("wait", str(folder / "started"), str(folder / "go"), lease=88)
    until_exists(folder / "started")
    harness.hold(88, for_s=1.5)  # of which the last second is for stopping
    assert harness.outcome(seq).status is Status.LOST


@case("Starts a task only before it expires")
def expired(harness: RunnerHarness, folder: Path) -> None:
    started, now_ms = folder / "started", int(time.time() * 1000)
    outcome = harness.outcome(harness.offer("wait", str(started), str(folder / "go"), expires_ms=now_ms))
    assert outcome.status is Status.EXPIRED, outcome
    assert outcome.error is not None
    assert "it had not begun when it expired" in outcome.error
    assert not started.exists()
    assert harness.outcome(harness.offer("echo", 1, expires_ms=now_ms + 60_000)).status is Status.DONE
