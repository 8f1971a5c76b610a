"""Tasks that take too long or are not wanted any more: asked to stop, then made to."""

from __future__ import annotations

from pathlib import Path

from quorate.executor import Status
from quorate.executor.values.encoding.payload import decode_value
from tests.contracts.runners.case import case
from tests.contracts.runners.harness import RunnerHarness
from tests.timing import first_undisturbed
from tests.waiting import until, until_exists


def start_deaf(harness: RunnerHarness, folder: Path) -> int:
    """Start a task that ignores its timeout. On a busy machine, that can expire before the handler's first line."""
    started = folder / "started"

    def offer() -> int:
        seq = harness.offer("deaf", str(started), str(folder / "go"))
        until(lambda: started.exists() or seq in harness.outcomes, "the task neither started nor ended")
        return seq

    return first_undisturbed(offer, lambda _: started.exists())


@case("Interrupts a blocked handler at its timeout")
def time_out(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("limited")
    assert outcome.status is Status.TIMED_OUT
    assert outcome.error is not None
    assert "timeout_s" in outcome.error
    assert harness.value("echo", "next") == "next"


@case("Lets an interrupted handler finish its work")
def last_words(harness: RunnerHarness, folder: Path) -> None:
    # On a busy machine, the timeout can expire before the handler is ready to catch it.
    outcome = first_undisturbed(lambda: harness.run("finish"), lambda outcome: outcome.status is not Status.TIMED_OUT)
    assert outcome.status is Status.DONE, outcome
    assert decode_value(outcome.result) == "finished"


@case("Ends a hung task while other tasks continue", is_slow=True)
def hang(harness: RunnerHarness, folder: Path) -> None:
    seq = start_deaf(harness, folder)
    assert harness.value("echo", "beside it") == "beside it"
    assert harness.outcome(seq).status is Status.TIMED_OUT
    assert harness.value("echo", "after it") == "after it"


@case("Ignores a late result from a timed-out task", is_slow=True)
def late_answer(harness: RunnerHarness, folder: Path) -> None:
    seq = start_deaf(harness, folder)
    assert harness.outcome(seq).status is Status.TIMED_OUT
    (folder / "go").touch()
    until_exists(folder / "started.ended")
    assert harness.value("echo", "after it") == "after it"
    assert harness.outcome(seq).status is Status.TIMED_OUT
    assert harness.doubled == []


@case("Cancels a running task")
def cancel(harness: RunnerHarness, folder: Path) -> None:
    seq = harness.offer("wait", str(folder / "started"), str(folder / "go"))
    until_exists(folder / "started")
    assert harness.executor.cancel(seq)
    assert harness.outcome(seq).status is Status.CANCELLED


@case("Cancels a queued task before it starts")
def cancel_waiting(harness: RunnerHarness, folder: Path) -> None:
    go = folder / "go"
    running = [harness.offer("alone", str(folder / f"started {n}"), str(go)) for n in range(3)]
    until_exists(folder / "started 0")
    assert harness.executor.cancel(running[2])
    assert harness.outcome(running[2]).status is Status.CANCELLED
    go.touch()
    assert [harness.outcome(seq).status for seq in running[:2]] == [Status.DONE, Status.DONE]
    assert not (folder / "started 2").exists()


@case("Can kill a task that ignores cancellation")
def cancel_deaf(harness: RunnerHarness, folder: Path) -> None:
    seq = harness.offer("stubborn", str(folder / "started"), str(folder / "go"))
    until_exists(folder / "started")
    assert harness.executor.cancel(seq, kill_after_s=0.2)
    assert harness.outcome(seq).status is Status.CANCELLED
    assert harness.value("echo", "after it") == "after it"


@case("Sets the context's cancellation flag")
def cancelled_flag(harness: RunnerHarness, folder: Path) -> None:
    seq = harness.offer("look_up", str(folder / "started"))
    until_exists(folder / "started")
    assert harness.executor.cancel(seq)
    harness.outcome(seq)
    until_exists(folder / "started.stopped")
