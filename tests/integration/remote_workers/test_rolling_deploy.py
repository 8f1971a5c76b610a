"""A deployment in which a worker with old code and a worker with new code run side by side."""

import json

import pytest

from bench.harness.running_cluster import remove_handlers
from quorate import DeadFilter, TaskDead
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

SOURCE = """
import os
from quorate import Client, handler
from deployed_models import Job

@handler(retry=None)
def embed(job: Job):
    return getattr(job, "language", "old")

@handler(retry=None, convert=True)
def embed_json(job: Job):
    return getattr(job, "language", "old")

@handler
def pid():
    return os.getpid()
"""
PARENT = """
@handler
def ingest():
    with Client() as client:
        return list(client.submit_many(embed, [(Job("d"),)] * 10).keys)
"""
MODELS = "from dataclasses import dataclass\n@dataclass\nclass Job:\n    doc: str\n"
NEW_FIELD = "    language: str = 'en'\n"


@pytest.fixture(scope="module")
def cluster(module_clusters, tmp_path_factory):
    """`worker1` and `worker2` have the old code, in different folders. `worker3` has a new field and a new handler."""
    cluster = module_clusters.plan(1, ["deployed_app"], handlers_on="workers")
    remove_handlers(cluster.directory)
    cluster.up(2 * WITHIN_S)
    for app, models in ((SOURCE, MODELS), (SOURCE, MODELS), (SOURCE + PARENT, MODELS + NEW_FIELD)):
        folder = tmp_path_factory.mktemp("code")
        (folder / "deployed_app.py").write_text(app)
        (folder / "deployed_models.py").write_text(models)
        cluster.start_worker(options=("--slots", "2"), cwd=folder)
    cluster.until_workers(3)
    return cluster


def source_of(cluster, name):
    return next(worker.source for worker in cluster.client.workers() if worker.name == name)


def test_a_model_with_a_new_field_waits_for_the_new_code_and_is_not_offered_to_the_old_again(cluster):
    client, new = cluster.client, f"source:{source_of(cluster, 'worker3')}"
    client.pause("handler:embed")
    parts = client.group(client.submit("ingest").result(WITHIN_S))
    client.pause(new)
    until(lambda: [worker.state for worker in client.workers()].count("disabled") == 1, "the new code takes no tasks")
    client.resume("handler:embed")
    until(lambda: all(status.attempt == 1 for status in client.statuses(parts.keys)), "the old code has rejected all")
    until(lambda: client.queues().queues and not any(status.due_ms for status in client.statuses(parts.keys)))
    client.resume(new)
    assert parts.values(WITHIN_S) == ["en"] * 10
    runs = client.explain(parts.keys[0]).runs
    assert [run.state for run in runs] == ["done", "failed"]
    assert "Job has no field 'language'" in runs[1].error


def test_plain_data_is_offered_to_each_version_of_the_code_and_then_fails(cluster):
    client = cluster.client
    assert client.submit_many("embed_json", [({"doc": "d", "language": "de"},)] * 6).values(WITHIN_S) == ["de"] * 6
    wrong = client.submit("embed_json", {"doc": 7})
    with pytest.raises(TaskDead, match="expected str"):
        wrong.result(WITHIN_S)
    [dead] = (task for page in client.dead(DeadFilter(keys=(wrong.key,))) for task in page.tasks)
    assert len(dead.attempts) == 2


def test_workers_are_one_source_only_if_their_code_is_the_same(cluster, tmp_path):
    (tmp_path / "deployed_app.py").write_text(SOURCE)
    (tmp_path / "deployed_models.py").write_text(MODELS + "# only an imported module differs\n")
    canary = cluster.start_worker(options=("--slots", "1"), cwd=tmp_path)
    cluster.until_workers(4)
    until(lambda: source_of(cluster, "worker4"))
    first, second, _, fourth = (source_of(cluster, f"worker{number}") for number in (1, 2, 3, 4))
    canary.terminate()
    assert first == second != fourth


def test_a_reload_fails_and_says_that_workers_need_a_restart(cluster):
    ended = cluster.run("handlers", "reload")
    assert (ended.returncode, ended.stdout) == (2, "")
    assert "workers load new code only when you restart them" in ended.stderr


def test_lanes_lists_the_processes_and_decisions_of_workers(cluster):
    pid = cluster.client.submit("pid").result(WITHIN_S)
    [view] = json.loads(cluster.output_of("lanes", "--why", "--json"))
    assert [runner["worker"][:-1] for runner in view["runners"] if runner["pid"] == pid] == ["worker"]
    assert any(reason["worker"] for reason in view["reasons"])
