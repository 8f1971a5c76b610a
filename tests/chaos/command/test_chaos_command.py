"""`quorate chaos` on a real cluster: two faults in ten seconds, and every promise is judged as kept."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.chaos.load.bank import OPENING_CENTS, read_bank, sqlite_address
from tests.integration.checks.conftest import postgres_server  # noqa: F401
from tests.integration.checks.postgres_server import PostgresServer

pytestmark = [pytest.mark.chaos, pytest.mark.timeout(240)]

SEED = 35045  # cuts the leader from its peers while the members change, and then kills a majority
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
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=200, check=False)


def test_a_short_run_keeps_every_promise_and_leaves_its_story(kafka_parts: None, tmp_path: Path) -> None:
    # Given a handler of the user's, half of whose tasks end dead
    (tmp_path / "own_tasks.py").write_text(OWN)
    (tmp_path / "node.toml").write_text('log = "json"\nsync = "interval"\n')
    story = tmp_path / "story"

    # When a plan with two faults is played
    own = ["--handlers", "own_tasks", "--config", "node.toml", "--witness", "halved", "--keep", str(story)]
    ended = run_chaos(tmp_path, *own)

    # Then each promise was kept under all of them, and the dead are the user's
    assert ended.returncode == 0, ended.stdout + ended.stderr
    verdict = json.loads(ended.stdout)
    assert (verdict["kept"], verdict["broken"], sum(verdict["faults"].values())) == (True, {}, 2)
    assert verdict["maintenance"] == {"a member is removed and added again": 1}
    assert verdict["offset_samples"] > 0
    assert verdict["released_backlog"] > 2000
    assert verdict["submits"]["special"] > 0
    assert "because the test uses its own cluster: log" in ended.stderr
    submits = [json.loads(line) for line in (story / "submits.jsonl").read_text().splitlines()]
    odd = sum(one["work"] == "yours" and one["number"] % 2 for one in submits)
    assert 0 < odd <= verdict["tasks"]["dead"] <= odd + verdict["submits"]["at-most-once"]
    assert {path.name for path in story.iterdir()} >= {"report.html", "run.json", "nodes.log", "effects.log"}


@pytest.mark.slow
def test_the_accounts_may_stand_on_a_server(
    kafka_parts: None,
    postgres_server: PostgresServer,  # noqa: F811
    tmp_path: Path,
) -> None:
    database = f"postgresql://quorate@/postgres?host={postgres_server.folder}"
    ended = run_chaos(tmp_path, "--database", database, "--keep", str(tmp_path / "story"))
    assert ended.returncode == 0, ended.stdout + ended.stderr
    balances, transfers = read_bank(sqlite_address(tmp_path / "story" / "accounts.sqlite"))
    assert len(transfers) >= json.loads(ended.stdout)["submits"]["exactly-once"]
    assert sum(balances.values()) == len(balances) * OPENING_CENTS


@pytest.mark.slow
def test_one_of_three_brokers_fails_over(kafka_parts: None, tmp_path: Path) -> None:
    ended = run_chaos(tmp_path, "--brokers", "3", "--seed", "61")
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "fail over a broker" in json.loads(ended.stdout)["faults"]
