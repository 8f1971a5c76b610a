"""Each of Celery's pools consumes from a quorate:// broker, and its acknowledgments mean what they do on RabbitMQ."""

from __future__ import annotations

import signal

import pytest
from celery import chord
from celery.exceptions import TaskRevokedError

from quorate import TaskState
from tests.integration.celery_apps.consumer.bakery_cluster import outcome, running
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)
PREFETCH = 4


@pytest.fixture(scope="module")
def bakery(module_clusters):
    with running(module_clusters) as started:
        yield started


@pytest.fixture(scope="module", params=["prefork", "threads", "solo", "gevent"])
def pool(request):
    return request.param


@pytest.fixture(scope="module")
def worker(bakery, pool):
    """A worker that runs one task at a time."""
    with bakery.worker("-P", pool, "-c", "1", "--prefetch-multiplier", str(PREFETCH)) as started:
        yield started


def test_a_chord_of_many_tasks_finishes(bakery, worker):
    parts = [bakery.tasks.add.s(n, 1).set(queue=worker.queue) for n in range(40)]
    body = chord(parts, bakery.tasks.total.s().set(queue=worker.queue)).delay()
    assert outcome(body) == sum(range(1, 41))
    assert bakery.state_of(body) is TaskState.DONE


def test_a_failed_task_is_dead_lettered_under_its_id_and_can_be_retried(bakery, worker):
    result = worker.send("needs_file", worker.queue)
    assert isinstance(outcome(result), FileNotFoundError)
    assert "FileNotFoundError" in bakery.dead_error(result)
    assert "in needs_file" in bakery.local.output_of("dead", "show", result.id)
    bakery.release(worker.queue)
    bakery.local.output_of("dead", "retry", result.id)
    until(lambda: bakery.app.AsyncResult(result.id).result == worker.queue, "the retry succeeds")


def test_reject_requeues_or_dead_letters_and_ignore_succeeds(bakery, worker):
    requeued, dropped, ignored = worker.send("rejects", True), worker.send("rejects", False), worker.send("ignores")
    assert outcome(requeued) == "redelivered"
    assert "Reject" in bakery.dead_error(dropped)
    assert bakery.state_of(ignored) is TaskState.DONE


@pytest.mark.parametrize("how", ["cancelled", "exit"])
def test_a_base_exception_fails_its_task_and_frees_its_order_key(bakery, worker, how):
    options = {"order_key": f"{how} {worker.queue}"}
    escaped, following = worker.send("escapes", how, quorate=options), worker.send("add", 1, 2, quorate=options)
    assert outcome(following) == 3
    until(lambda: escaped.state == "FAILURE", "the failure is stored")
    assert bakery.state_of(escaped) is TaskState.DEAD


def test_a_retry_keeps_its_options_and_its_position_in_its_order(bakery, worker):
    options = {"tenant": "acme", "order_key": worker.queue}
    unordered = worker.send("flaky", quorate={"tenant": "acme"})
    ordered, following = worker.send("flaky", quorate=options), worker.send("mark", "following", quorate=options)
    assert (outcome(unordered), outcome(ordered)) == (2, 2)
    assert [one["options"] for one in bakery.notes("attempt", unordered)] == [{"tenant": "acme"}] * 3
    assert bakery.noted("following", following)[0]["at"] > bakery.notes("attempt", ordered)[-1]["at"]


@pytest.mark.parametrize(("task", "held"), [("held", PREFETCH + 1), ("held_late", PREFETCH)])
def test_the_prefetch_count_limits_the_unacknowledged_messages(bakery, worker, task, held):
    name = f"{task} {worker.queue}"
    results = [worker.send(task, name) for _ in range(8)]
    keys = [bakery.key_of(each) for each in results]

    def taken():
        return sum(one.state is TaskState.RUNNING for one in bakery.client.statuses(keys))

    until(lambda: taken() == held, "the worker has its share")
    until(lambda: worker.view().running == 1, "one task runs")
    assert taken() == held
    bakery.release(name)
    assert [outcome(each) for each in results] == [worker.name] * 8


def test_a_prefetched_task_that_is_revoked_or_cancelled_never_starts(bakery, worker, pool):
    name = f"before the revoked {worker.queue}"
    bakery.noted("started", first := worker.send("held", name))
    revoked, cancelled = worker.send("mark", "unwanted"), worker.send("mark", "unwanted")
    keys = [bakery.key_of(revoked), bakery.key_of(cancelled)]
    until(lambda: {one.state for one in bakery.client.statuses(keys)} == {TaskState.RUNNING}, "both are prefetched")
    can_reply = pool != "solo"  # which reads its commands between two tasks
    bakery.app.control.revoke(revoked.id, destination=[worker.name], reply=can_reply, timeout=WITHIN_S)
    bakery.client.cancel(keys[1:])
    if pool != "solo":
        assert bakery.state_of(cancelled) is TaskState.CANCELLED  # without waiting for a free slot
    bakery.release(name)
    assert outcome(first) == worker.name
    assert isinstance(outcome(revoked), TaskRevokedError)
    assert [bakery.state_of(each) for each in (revoked, cancelled)] == [TaskState.CANCELLED] * 2
    assert bakery.notes("unwanted") == []


def test_a_purge_removes_delayed_messages_and_spares_prefetched_ones(bakery, worker):
    name = f"purged {worker.queue}"
    bakery.noted("started", worker.send("held", name))
    prefetched, delayed = worker.send("add", 1, 2), worker.send("add", 1, 2, countdown=3600)
    until(lambda: bakery.client.status(bakery.key_of(prefetched)).state is TaskState.RUNNING, "it is prefetched")
    with bakery.app.connection_for_write() as connection:
        assert connection.default_channel.queue_purge(worker.queue) == 1
    bakery.release(name)
    assert (outcome(prefetched), bakery.state_of(delayed)) == (3, TaskState.CANCELLED)


def test_the_worker_answers_commands_itself(bakery, worker):
    inspect = bakery.app.control.inspect([worker.name], timeout=WITHIN_S)
    assert inspect.ping() == {worker.name: {"ok": "pong"}}
    assert inspect.stats()[worker.name]["prefetch_count"] == PREFETCH
    replies = bakery.app.control.broadcast("oven", reply=True, destination=[worker.name], timeout=WITHIN_S)
    assert replies == [{worker.name: {"degrees": 220, "worker": worker.name}}]


def test_a_warm_shutdown_finishes_the_running_task_and_hands_the_others_back(bakery, worker):
    name = f"last {worker.queue}"
    bakery.noted("started", running := worker.send("held_late", name))
    waiting = worker.send("add", 1, 2)
    until(lambda: bakery.client.status(bakery.key_of(waiting)).state is TaskState.RUNNING, "it is prefetched")
    worker.process.send_signal(signal.SIGTERM)
    until(lambda: "Warm shutdown" in worker.log, "the shutdown begins")
    bakery.release(name)
    assert worker.process.wait(WITHIN_S) == 0
    assert (bakery.client.status(bakery.key_of(running)).state, worker.view()) == (TaskState.DONE, None)
    with bakery.worker("-P", "solo", queue=worker.queue):
        assert outcome(waiting) == 3
    assert len(bakery.notes("started", running)) == 1
