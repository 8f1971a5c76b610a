"""The calls that the imitation of Celery in 0.7.0 submits finish on a node that runs the real library."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from datetime import datetime
from pathlib import Path

import pytest
from celery import Celery, _state

from quorate import Refused, SettingsError, TaskDead
from quorate.cluster.celery_apps.imitation_calls import stored_result
from quorate.cluster.values.task_ids import parse_key
from tests.chaos.upgrades.versioned_node import shared_release
from tests.waiting import WITHIN_S, until

HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def cluster(module_clusters):
    path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(HERE)]))  # see `celery-oldest`
    env = {"IMITATED_FOLDER": str(module_clusters.folder), "PYTHONPATH": path}
    return module_clusters.start(1, [stored_result.__module__], celery_app="imitated", env=env)


@pytest.fixture(scope="module")
def app(cluster):
    before = _state.get_current_app()
    yield Celery(broker=f"quorate://{cluster.addresses}", backend=f"file://{cluster.env['IMITATED_FOLDER']}")
    before.set_current()


@pytest.fixture(scope="module")
def ids(cluster, app):
    released = shared_release("0.7")
    env = os.environ | cluster.env | {"IMITATED": "1", "PYTHONPATH": str(released), "QUORATE_API": cluster.addresses}
    return json.loads(subprocess.check_output([sys.executable, HERE / "imitated.py"], cwd=released, env=env))


def noted(cluster, name):
    path = Path(cluster.env["IMITATED_FOLDER"], f"{name}.note")
    return path.read_text() if path.exists() else ""


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("tagged", {"1": datetime(2027, 1, 2), "2": 2**70}),
        ("delayed", 3),
        ("chord", [2, 4]),
        ("starmap", [3, 7]),
        ("retried", [3, "2027-01-02T00:00:00"]),
        ("autoretried", "second"),
        ("replaced", [0, 2, 4]),
        ("limited", "interrupted"),
    ],
)
def test_a_result_is_in_the_cluster_and_in_the_backend(app, ids, name, value):
    assert stored_result(ids[name], WITHIN_S) == app.AsyncResult(ids[name]).result == value


def test_a_call_keeps_its_id_and_its_headers(ids):
    assert stored_result(ids["request"], WITHIN_S) == [ids["request"], 5]


def test_an_ignored_task_stops_its_chain(cluster, ids):
    assert stored_result(ids["stopped"], WITHIN_S) is None
    assert not noted(cluster, "stopped")


def test_a_call_that_expired_before_it_was_due_has_no_result(ids):
    with pytest.raises(TaskDead, match="expired"):
        stored_result(ids["expired"], WITHIN_S)


def test_a_failed_call_runs_its_error_callback_and_can_be_retried(cluster, app, ids):
    with pytest.raises(TaskDead, match=r"(?s)ZeroDivisionError.*return 1 / number"):
        stored_result(ids["failed"], WITHIN_S)
    assert isinstance(app.AsyncResult(ids["failed"]).result, ZeroDivisionError)
    assert until(lambda: noted(cluster, "on_error"), "the callback has run") == "('invert', True)"
    assert stored_result(str(cluster.client.retry_dead(parse_key(ids["failed"]), [4])), WITHIN_S) == 0.25


def test_a_stored_schedule_keeps_firing(cluster, ids):
    assert until(lambda: noted(cluster, "tick"), "the schedule has fired") == repr(datetime(2027, 1, 2))


def test_a_new_call_runs_beside_the_stored_ones(app):
    result = app.send_task("add", [2, 3])
    assert result.get(WITHIN_S, interval=0.05) == 5
    with pytest.raises(Refused, match="pass it to AsyncResult"):
        stored_result(result.id)


def test_the_variable_of_the_alias_is_refused(app, monkeypatch):
    monkeypatch.setenv("QUORATE_CELERY_ALIAS", "1")
    with pytest.raises(SettingsError, match="follow the upgrade steps"):
        app.connection_for_write().connect()
