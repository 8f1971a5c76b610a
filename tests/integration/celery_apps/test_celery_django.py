"""A Django site runs through the alias, with its schedules in django-celery-beat."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.local.cluster_file import read_state
from quorate.cluster.local.local_cluster import LocalCluster
from tests.shared_broker import new_prefix

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]

SITE = "tests.integration.celery_apps.celery_site"


def environment(folder: Path) -> dict[str, str]:
    return {"DJANGO_SETTINGS_MODULE": f"{SITE}.settings", "SITE_FOLDER": str(folder), "TMPDIR": str(folder)}


def run(function: str, folder: Path, **more: str) -> str:
    command, root = [sys.executable, "-m", f"{SITE}.edits", function], Path(__file__).parents[3]
    variables = os.environ | environment(folder) | more
    done = subprocess.run(command, cwd=root, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_the_cluster_follows_the_rows_and_reports_each_invalid_one_once(tmp_path: Path) -> None:
    log = run("in_memory_cluster", tmp_path)
    assert [log.count(f"task {name!r} is not scheduled") for name in ("unknown", "malformed", "solar")] == [1, 1, 1]
    assert "backend_cleanup" not in log


def test_admin_edits_and_worker_signals_take_effect_on_a_node(tmp_path: Path, kafka: str) -> None:
    run("create_tables", tmp_path)

    def api() -> str:
        return str(read_state(tmp_path / "cluster")["nodes"][0]["api"])

    cluster = LocalCluster(
        tmp_path / "cluster",
        1,
        (f"{SITE}.celery",),
        kafka=kafka,
        prefix=new_prefix(),
        environment=lambda _: environment(tmp_path) | {"QUORATE_API": api()},
    )
    try:
        cluster.up()
        run("real_cluster", tmp_path, QUORATE_API=api())
    finally:
        cluster.down()
