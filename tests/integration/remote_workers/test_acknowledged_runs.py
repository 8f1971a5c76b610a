"""The loss of a worker abandons the runs that it has acknowledged, and repeats the others."""

import os
from contextlib import closing

import pytest

from quorate.cluster.values.views import DeadFilter
from tests import commands
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]


def test_an_acknowledged_run_is_abandoned_with_its_worker_until_an_operator_retries_it(clusters, tmp_path):
    cluster = clusters.start(1)
    client = cluster.client
    program = f"from {__package__}.acknowledging_worker import serve; serve({cluster.addresses!r}, {str(tmp_path)!r})"

    def start_worker():
        return closing(commands.Program(program, log=tmp_path / "worker.log", env=os.environ))

    def lines(name):
        return len((tmp_path / name).read_text().split()) if (tmp_path / name).exists() else 0

    # Given a worker that dies with two runs, of which it has acknowledged one
    with start_worker():
        cluster.until_workers(1)
        early, late = (client.submit(name, str(tmp_path)) for name in ("early", "late"))
        until(lambda: all(map(lines, ("early", "late", "acknowledged"))), "both tasks run")
        assert client.submit("echo", 1).result(WITHIN_S) == 1  # its mark follows the acknowledgment
    (tmp_path / "go").touch()

    # Then the next worker repeats only the other one
    with start_worker():
        assert late.result(WITHIN_S) == "late"
        until(lambda: lines("hook"), "the hook runs")
        [dead] = until(lambda: [one for page in client.dead(DeadFilter()) for one in page.tasks], "a task is dead")
        assert (dead.key, dead.outcome, lines("early"), lines("late")) == (early.key, "abandoned", 1, 2)
        assert "had been acknowledged" in dead.error

        cluster.output_of("dead", "retry", str(early.key))
        until(lambda: lines("early") == 2, "the retry runs")
