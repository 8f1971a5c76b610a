"""Runs of `quorate chaos` that were written down come to one table."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate.cluster.chaos.checking.history import InjectedFault
from quorate.cluster.chaos.result import RunResult
from quorate.cluster.chaos.run import RunConfig
from quorate.cluster.chaos.run_log import add_run, read_runs, summary_of
from quorate.cluster.cli.main import app
from tests.unit.cluster.chaos_tool.test_chaos_judges import GOOD

KILL = InjectedFault(kind="kill a node", names=("node2",), began_s=9.0, ended_s=10.05)  # task 1 ran at 10.1
RESET = replace(KILL, kind="reset all connections", ended_s=9.9)


def test_runs_are_summed_by_kind_of_fault(tmp_path: Path) -> None:
    run_config, log = RunConfig(seed=7, length_s=1800), tmp_path / "runs.jsonl"
    add_run(log, RunResult(run_config=run_config, history=replace(GOOD, faults=[KILL, RESET])))
    add_run(log, RunResult(run_config=run_config, history=replace(GOOD, faults=[KILL])))
    first, *table = summary_of(read_runs(log)).splitlines()
    assert first == "2 runs, 1.0 hours of faults, 26 tasks. All invariants held."
    assert table[3:] == [
        "| kill a node | 2 | 0.1 s | 0.1 s | 0.1 s |",
        "| reset all connections | 1 | 0.0 s | 0.0 s | 0.0 s |",
        "| all | 3 | 0.1 s | 0.1 s | 0.1 s |",
    ]

    add_run(
        log,
        RunResult(run_config=replace(run_config, seed=8), history=replace(GOOD, effects=[], unready_nodes=["node1"])),
    )
    assert "No accepted task is lost (1 of 3 runs)" in summary_of(read_runs(log))
    assert "Seeds of the failed runs: 8." in summary_of(read_runs(log))


@pytest.mark.parametrize(("text", "said"), [("{}\n", "line 1 is not a run record"), ("kept\n", "was not written by")])
def test_another_file_is_refused(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "other").write_text(text)
    ended = CliRunner().invoke(app, ["chaos", "--summary", str(tmp_path / "other")])
    assert ended.exit_code == 2
    assert said in " ".join(ended.output.split())


def test_a_log_that_cannot_be_written_is_said_before_the_run(tmp_path: Path) -> None:
    ended = CliRunner().invoke(app, ["chaos", "--log", str(tmp_path / "nowhere" / "runs")])
    assert ended.exit_code == 2
    assert "cannot be written" in " ".join(ended.output.split())
