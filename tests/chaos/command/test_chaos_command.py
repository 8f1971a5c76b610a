"""End-to-end tests of `quorate chaos`: a ten-second run with two faults must violate no invariant."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.chaos.load.bank import OPENING_CENTS, read_bank, sqlite_address
from tests.integration.checks.conftest import postgres_server  # noqa: F401
from tests.integration.checks.postgres_server import PostgresServer

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600), pytest.mark.slow]

WITHIN_S = 500  # three brokers and three nodes need minutes of CPU time to start, recover and be audited
SEED = 129297  # isolates the leader during a membership change, then kills a quorum
OWN = '''
from quorate import handler


@handler(retry=None)
def halve(number):
    """Odd ones fail for good, after their effect."""
    with open("halved", "a") as file:
        file.write(f"{number}\\n")
    if number % 2:
        raise ValueError("odd")
    return number // 2
'''


def run_chaos(folder: Path, *options: str) -> subprocess.CompletedProcess[str]:
    chaos = [str(Path(sys.executable).with_name("quorate")), "chaos", "--minutes", "0.18", "--seed", str(SEED)]
    command = [*chaos, "--json", *options]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        try:
            stdout, stderr = run.communicate(timeout=WITHIN_S)
        except subprocess.TimeoutExpired:
            run.terminate()  # a kill would leave its cluster running beside all later tests
            stdout, stderr = run.communicate()
    return subprocess.CompletedProcess(command, run.returncode, stdout, stderr)


def test_a_short_run_violates_no_invariant_and_keeps_its_files(kafka_parts: None, tmp_path: Path) -> None:
    # Given a user's handler that fails permanently for half of its tasks
    (tmp_path / "own_tasks.py").write_text(OWN)
    (tmp_path / "node.toml").write_text('log = "json"\nsync = "interval"\n')
    kept = tmp_path / "story"

    # When a plan with two faults runs
    own = ["--handlers", "own_tasks", "--config", "node.toml", "--witness", "halved", "--keep", str(kept)]
    ended = run_chaos(tmp_path, *own)

    # Then all invariants hold, and the dead tasks are those that fail on purpose
    assert ended.returncode == 0, ended.stdout + ended.stderr
    report = json.loads(ended.stdout)
    assert (report["kept"], report["broken"], sum(report["faults"].values())) == (True, {}, 2)
    assert report["maintenance"] == {"a member is removed and added again": 1}
    assert report["offset_samples"] > 0
    assert report["released_backlog"] > 200
    assert report["submits"].keys() >= {"special", "batched", "remote", "retried", "fan-out"}
    assert report["dead_retries"] > 0
    assert "because the test uses its own cluster: log" in ended.stderr
    submits = [json.loads(line) for line in (kept / "submits.jsonl").read_text().splitlines()]
    odd = sum(one["work"] == "yours" and one["number"] % 2 for one in submits)
    assert 0 < odd <= report["tasks"]["dead"] <= odd + report["submits"]["at-most-once"] + report["submits"]["retried"]
    assert {path.name for path in kept.iterdir()} >= {"report.html", "run.json", "nodes.log", "effects.log"}


def test_callers_are_served_beside_a_stray_node_and_a_silent_machine(kafka_parts: None, tmp_path: Path) -> None:
    ended = run_chaos(tmp_path, "--faults", "stray,silence", "--minutes", "0.45", "--seed", "4", "--keep", "story")
    assert ended.returncode in (0, 1), ended.stderr
    report = json.loads(ended.stdout)
    assert report["faults"] == {"start a stray node": 1, "silence the machine of the leader": 1}, ended.stderr
    assert report["calls"]["covered"] > 0
    # A busy machine can delay any call, so only failures count here.
    calls = report["broken"].pop("calls are served without one machine", [])
    assert (report["broken"], [call for call in calls if " took " not in call["what"]]) == ({}, [])


def test_claimed_tasks_take_effect_once_when_a_worker_and_a_host_are_killed(kafka_parts: None, tmp_path: Path) -> None:
    faults = "--faults", "kill a remote,kill the host"
    ended = run_chaos(tmp_path, *faults, "--minutes", "0.25", "--seed", "29", "--keep", "story")
    assert ended.returncode in (0, 1), ended.stderr
    report = json.loads(ended.stdout)
    assert report["faults"] == {"kill the host of a remote worker": 1, "kill a remote worker": 1}, ended.stderr
    calls = report["broken"].pop("calls are served without one machine", [])
    assert (report["broken"], [call for call in calls if " took " not in call["what"]]) == ({}, [])
    assert "worker" in json.loads((tmp_path / "story" / "run.json").read_text())["faults"][1]["names"][0]


def keys_that_must_be_transferred(kept: Path) -> set[int]:
    submits = map(json.loads, (kept / "submits.jsonl").read_text().splitlines())
    return {submit["key"] for submit in submits if submit["work"] == "exactly-once"}


def test_accounts_in_postgresql_balance_when_one_of_three_brokers_fails_over(
    kafka_parts: None,
    postgres_server: PostgresServer,  # noqa: F811
    tmp_path: Path,
) -> None:
    database = f"postgresql://quorate@/postgres?host={postgres_server.folder}"
    options = "--brokers", "3", "--seed", "114", "--database", database, "--keep", str(tmp_path / "story")
    ended = run_chaos(tmp_path, *options)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "fail over a broker" in json.loads(ended.stdout)["faults"]
    balances, transfers = read_bank(sqlite_address(tmp_path / "story" / "accounts.sqlite"))
    assert transfers
    assert keys_that_must_be_transferred(tmp_path / "story") <= {transfer.key for transfer in transfers}
    assert sum(balances.values()) == len(balances) * OPENING_CENTS
