"""What the executor does for every handler, whatever it is written in: measuring, labels, output, progress, limits."""

from __future__ import annotations

from pathlib import Path

from quorate.executor import Guarantee, Resource, Status
from tests.contracts.runners.case import case
from tests.contracts.runners.harness import RunnerHarness
from tests.waiting import until_exists

SAMPLES = 80  # enough for a label, see executor/scheduling/labels
NAP_MS = 12  # of a wait, what threads wait for the interpreter on a busy machine is taken off: some milliseconds


@case("Reports handler options to the node")
def options(harness: RunnerHarness, folder: Path) -> None:
    declared = harness.executor.handlers
    assert declared["limited"].timeout_s == 0.3
    assert declared["alone"].max_running == 1


@case("Reports the guarantee and check to the node")
def promises(harness: RunnerHarness, folder: Path) -> None:
    declared = harness.executor.handlers
    assert declared["pay"].guarantee is Guarantee.EXACTLY_ONCE
    assert declared["pay"].check is not None


@case("Measures wall-clock time")
def measurement(harness: RunnerHarness, folder: Path) -> None:
    idle = harness.run("nap", 60)
    assert idle.wall_s >= 0.055
    assert idle.cpu_s < 0.03


@case("Measures CPU time")
def cpu_time(harness: RunnerHarness, folder: Path) -> None:
    busy = harness.run("burn", 60)
    assert busy.wall_s >= 0.055
    assert busy.cpu_s >= 0.04


@case("Classifies handlers as I/O-bound or CPU-bound")
def label(harness: RunnerHarness, folder: Path) -> None:
    seqs = harness.offer_many("nap", [(NAP_MS,)] * SAMPLES)
    for seq in seqs:
        assert harness.outcome(seq).status is Status.DONE
    learnt = {each.handler: each for each in harness.executor.labels()}["nap"]
    assert learnt.lane.resource is Resource.IO, learnt
    # If the machine stalls three runs, the label becomes long, and the samples from before the stall are discarded.
    assert learnt.samples >= (1 if learnt.lane.is_long else SAMPLES / 2), learnt


@case("Saves log output with the task")
def logged(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("speak", "good morning")
    assert outcome.status is Status.DONE
    assert outcome.output is not None
    assert "logged good morning" in outcome.output


@case("Saves printed output with the task")
def printed(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.run("speak", "good morning")
    assert outcome.output is not None
    assert "printed good morning" in outcome.output


@case("Reports progress while the task runs")
def progress(harness: RunnerHarness, folder: Path) -> None:
    seq = harness.offer("report", str(folder / "go"))
    harness.until(lambda: any(each.seq == seq for each in harness.progress), "no progress came")
    (folder / "go").touch()
    assert harness.outcome(seq).status is Status.DONE
    told = next(each for each in harness.progress if each.seq == seq)
    assert (told.done, told.total, told.note) == (1.0, 3.0, "one of three")


@case("Enforces `max_running`")
def max_running(harness: RunnerHarness, folder: Path) -> None:
    seqs = [harness.offer("alone", str(folder / f"started {n}"), str(folder / f"go {n}")) for n in range(2)]
    until_exists(folder / "started 0")
    assert harness.value("echo", "others run") == "others run"
    assert not (folder / "started 1").exists()
    (folder / "go 0").touch()
    until_exists(folder / "started 1")
    (folder / "go 1").touch()
    assert [harness.outcome(seq).status for seq in seqs] == [Status.DONE, Status.DONE]


@case("Applies backpressure; unsent tasks can be withdrawn")
def slow_consumer(harness: RunnerHarness, folder: Path) -> None:
    payload = "x" * 100_000
    seqs = [harness.offer("alone", str(folder / f"started {n}"), str(folder / "go"), payload) for n in range(100)]
    until_exists(folder / "started 0")
    harness.executor.return_or_interrupt(seqs[1:], kill_after_s=30.0)
    assert {harness.outcome(seq).status for seq in seqs[1:]} == {Status.RETURNED}
    (folder / "go").touch()
    assert harness.outcome(seqs[0]).status is Status.DONE
