"""What becomes of the tasks of `celery worker` when a node, the worker, its connector or the quorum is lost."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery.exceptions import WorkerLostError
from kombu.exceptions import OperationalError

from quorate import TaskState
from tests.integration.celery_apps.consumer.bakery_cluster import has_exited, outcome, running
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]


@pytest.fixture(scope="module")
def bakery(module_clusters):
    with running(module_clusters, nodes=3) as started:
        yield started


def test_tasks_and_commands_survive_the_death_of_the_workers_node(bakery):
    with bakery.worker("-c", "2") as worker:
        results = [worker.send(task, "moved") for task in ("held", "held_late")]
        bakery.noted("started", *results)
        host = until(lambda: (view := worker.view()) and view.node, "its host is listed")
        bakery.local.kill(host)
        until(lambda: worker.view().node not in ("", host), "the worker has moved")
        until(lambda: bakery.app.control.ping([worker.name]), "the worker answers")
        bakery.release("moved")
        assert [bakery.state_of(each) for each in results] == [TaskState.DONE] * 2
        assert [len(bakery.notes("started", each)) for each in results] == [1, 1]
    bakery.local.up()


@pytest.mark.parametrize("lost", ["machine", "main process", "connector"])
def test_after_a_loss_only_the_unacknowledged_tasks_are_delivered_again(bakery, lost):
    worker = bakery.start_worker("-c", "2").until_ready()
    early, late = (worker.send(task, lost) for task in ("held", "held_late"))
    bakery.noted("started", early, late)
    bakery.noted("received", prefetched := worker.send("add", 1, 2))
    until(lambda: (view := worker.view()) and view.running == 2, "the node knows that both have started")
    if lost == "machine":
        worker.kill_machine()
    elif lost == "connector":
        worker.connector().kill()
        assert worker.process.wait(WITHIN_S) == 1
    else:
        os.kill(worker.process.pid, signal.SIGKILL)
    with bakery.worker("-P", "threads", queue=worker.queue) as successor:
        assert outcome(prefetched) == 3
        assert isinstance(outcome(early), WorkerLostError)
        until(lambda: len(bakery.notes("started", late)) == 2, "the unacknowledged task starts again")
        assert all(has_exited(bakery.notes("started", each)[0]["pid"]) for each in (early, late))
        bakery.release(lost)
        assert outcome(late) == successor.name
    assert [one["redelivered"] for one in bakery.notes("started", late)] == [False, True]
    assert (len(bakery.notes("started", early)), bakery.state_of(early)) == (1, TaskState.DEAD)


def test_without_a_quorum_only_ordered_tasks_are_stopped_and_a_publish_follows_its_retry_policy(bakery):
    prefork, threads = bakery.start_worker("-c", "2"), bakery.start_worker("-P", "threads")
    results = [
        each.until_ready().send("held_late", "quorum", quorate={"order_key": each.name}) for each in (prefork, threads)
    ]
    bakery.noted("started", *results, default := prefork.send("held", "quorum"))
    bakery.local.kill("node1")
    bakery.local.kill("node2")
    ordered = {"quorate": {"order_key": "needs the ledger"}, "timeout": 0.5}
    with pytest.raises(OperationalError):
        prefork.send("mark", "given up", retry=False, **ordered)
    with ThreadPoolExecutor(1) as thread:
        patient = thread.submit(prefork.send, "mark", "repeated", retry_policy={"max_retries": None}, **ordered)
        until(lambda: has_exited(bakery.notes("started", results[0])[0]["pid"]), "the pool's process is stopped")
        assert threads.process.wait(WITHIN_S) == -signal.SIGKILL  # nothing else stops a thread
        assert "its lease is ending" in threads.log
        bakery.release("quorum")
        bakery.local.up()
        assert bakery.state_of(patient.result(WITHIN_S)) is TaskState.DONE
    assert outcome(results[0]) == prefork.name
    assert (bakery.state_of(default), len(bakery.notes("started", default))) == (TaskState.DONE, 1)
    assert len(bakery.notes("repeated")) == 1


def test_a_worker_that_cannot_record_an_outcome_exits_with_an_error(clusters):
    with running(clusters) as bakery:
        worker = bakery.start_worker("-c", "1").until_ready()
        bakery.noted("started", result := worker.send("held_late", "frozen"))
        key = bakery.key_of(result)

        os.kill(bakery.local.nodes[0]["pid"], signal.SIGSTOP)
        bakery.release("frozen")
        bakery.noted("ended", result)
        worker.process.terminate()

        assert worker.process.wait(WITHIN_S) == 1
        assert f"count as lost: {key}" in worker.log


def test_a_worker_needs_a_token_with_the_role_worker(clusters, monkeypatch):
    tokens = {role: f"a-token-with-the-role-{role}" for role in ("read", "submit", "worker", "operate")}
    (clusters.folder / "tokens").write_text("".join(f"{role} {role} {token}\n" for role, token in tokens.items()))
    monkeypatch.setenv("QUORATE_TOKEN", tokens["operate"])
    with running(clusters, env={"QUORATE_API_TOKENS": str(clusters.folder / "tokens")}) as bakery:
        refused = bakery.start_worker("-P", "solo", QUORATE_TOKEN=tokens["submit"])
        with bakery.worker("-P", "solo", QUORATE_TOKEN=tokens["worker"]) as worker:
            assert outcome(worker.send("add", 1, 2)) == 3
            assert bakery.app.control.ping([worker.name], timeout=WITHIN_S)
        assert refused.process.wait(WITHIN_S) == 1
        assert "requires worker" in refused.log
        assert tokens["submit"] not in refused.log
