"""Runs the cases in `project/probes/cases.py`, in a separate process, because Django's settings are global."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clusters import Clusters

pytestmark = pytest.mark.timeout(300)

ROOT = Path(__file__).parents[3]


@pytest.fixture
def project(monkeypatch: pytest.MonkeyPatch) -> None:
    folders = (Path(__file__).with_name("project"), ROOT / "examples" / "django-tasks")
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, folders)), prepend=os.pathsep)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "probes.settings")
    monkeypatch.delenv("QUORATE_API", raising=False)


def run_cases(*labels: str) -> None:
    command = [sys.executable, "-m", "django", "test", "--buffer", *(f"probes.cases.{label}" for label in labels)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr
    assert re.search(r"^Ran [1-9]", done.stderr, re.MULTILINE), done.stderr


@pytest.mark.usefixtures("project")
def test_django_tasks_run_in_memory() -> None:
    run_cases("InMemory", "InTestTransaction")


@pytest.mark.usefixtures("project")
def test_django_tasks_run_on_a_cluster(monkeypatch: pytest.MonkeyPatch, clusters: Clusters) -> None:
    cluster = clusters.start(1, ["quorate.django_tasks"])
    monkeypatch.setenv("QUORATE_API", cluster.addresses)
    run_cases("OnCluster")
    run_cases("InNewProcess")


def test_a_worker_without_settings_says_what_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    program = (
        "from quorate.executor import Source; from quorate.executor.running.worker_process.loading import load\n"
        "load(Source(name='project', parts=('quorate.django_tasks',)))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=240)
    assert re.search("HandlerLoadError: .* set DJANGO_SETTINGS_MODULE", done.stderr), done.stderr
