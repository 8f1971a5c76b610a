"""Plays one scenario on Redis and on Quorate concurrently, and compares the observations."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

from tests.integration.celery_apps.comparison.scenarios import generate
from tests.integration.celery_apps.consumer.bakery_cluster import running
from tests.waiting import WITHIN_S, until

PACKAGE = "tests.integration.celery_apps.comparison"


def differences(clusters, seed):
    """Return a report of the differences, or "" if there are none. A failure counts even if both brokers have it."""
    redis, quorate = _observations(clusters, seed)
    lines = []
    for name in sorted(redis | quorate):
        if redis.get(name) != quorate.get(name) or name == "failures":
            lines += [name, f"  Redis:   {redis.get(name)!a:.1000}", f"  Quorate: {quorate.get(name)!a:.1000}"]
    heading = f"seed {seed}: {generate(seed)}\nLogs: {clusters.folder}"
    return "\n".join([heading, *lines, f"Replay: python -m {PACKAGE} --seed {seed}"]) if lines else ""


def _observations(clusters, seed):
    with running(clusters) as bakery, ExitStack() as stack:
        redis, processes = bakery.environment["BAKERY_BACKEND"], {}
        for name, broker, database in (("redis", redis, 4), ("quorate", bakery.url, 6)):
            path = clusters.folder / name
            path.with_suffix(".notes").touch()
            variables = {name: bakery.environment[name] for name in ("PYTHONPATH", "C_FORCE_ROOT")}
            variables |= {"COMPARISON_NOTES": str(path.with_suffix(".notes")), "TZ": generate(seed).producer_zone}
            command = [sys.executable, "-m", f"{PACKAGE}.producer", *map(str, (seed, broker, redis, database))]
            with path.with_suffix(".json").open("w") as output, path.with_suffix(".log").open("w") as log:
                processes[path] = subprocess.Popen(
                    command, env=os.environ | variables, stdout=output, stderr=log, start_new_session=True
                )
            stack.callback(_kill_group, processes[path])
        until(
            lambda: None not in [each.poll() for each in processes.values()],
            f"seed {seed} ends",
            3 * WITHIN_S,
            progress=lambda: sum(path.with_suffix(".notes").read_text().count('["run"') for path in processes),
        )
    for path, process in processes.items():
        assert process.returncode == 0, f"seed {seed} on {path.name}:\n{path.with_suffix('.log').read_text()[-3000:]}"
    return [json.loads(path.with_suffix(".json").read_text()) for path in processes]


def _kill_group(process):
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
