"""What `celery worker` gains from a quorate:// broker, and what it refuses. These tests use the prefork pool."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import kombu
import pytest
from celery import Celery, Task
from celery.exceptions import NotRegistered, TaskRevokedError, TimeLimitExceeded, WorkerLostError

from quorate import Refused, TaskState
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.local.node_command import QUORATE
from tests.integration.celery_apps.consumer.bakery_cluster import APP, outcome, running
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def bakery(module_clusters):
    with running(module_clusters) as started:
        yield started


@pytest.fixture(scope="module")
def worker(bakery):
    with bakery.worker("-c", "3", queue="celery") as started:
        yield started


def test_a_process_that_is_forked_after_its_parent_has_published_can_publish(bakery):
    with bakery.worker("-c", "1", "--max-tasks-per-child", "1", queue="forks", BAKERY_PUBLISHES="forks"):
        bakery.noted("from the main process")
        assert outcome((bakery.tasks.add.s(1, 1).set(queue="forks") | bakery.tasks.add.s(1).set(queue="forks"))()) == 3


def test_a_worker_subscribes_to_queues_and_operators_see_it(bakery, worker):
    result = worker.send("held", "seen")
    bakery.noted("started", result)
    view = until(lambda: (found := worker.view()).running == 1 and found, "it reports the task")
    assert (view.ready, view.queues, view.slots) == (True, ("celery",), 3)
    assert worker.name in bakery.local.output_of("explain", result.id)
    until(lambda: [one.running for one in bakery.client.queues().queues if one.handler == "bakery.held@celery"] == [1])
    bakery.release("seen")
    assert outcome(result) == worker.name


def test_a_subtask_inherits_its_parents_tags_and_is_found_by_its_arguments(bakery, worker):
    parent = worker.send("order_sum", 4704711, quorate={"tags": ["job-7"]})
    assert outcome(bakery.app.AsyncResult(outcome(parent))) == 4704712

    def subtasks():
        return [task for page in bakery.client.search("4704711 tag:job-7 handler:bakery.add") for task in page.tasks]

    [subtask] = until(subtasks, "the search finds it")
    assert subtask.description.parent == bakery.key_of(parent)


def test_a_delayed_task_waits_in_the_cluster_until_it_is_due_or_released(bakery, worker):
    soon, late = worker.send("add", 1, 1, countdown=0.5), worker.send("add", 2, 2, countdown=86_400)
    expired = worker.send("add", 3, 3, countdown=0.5, expires=0.2)
    assert outcome(soon) == 2
    assert isinstance(outcome(expired), TaskRevokedError)
    assert bakery.state_of(expired) is TaskState.EXPIRED
    assert bakery.notes("received", late) == []
    scheduled = until(lambda: bakery.app.control.inspect().scheduled()[worker.name], "it is listed")
    assert [(one["request"]["id"], one["request"]["args"]) for one in scheduled] == [(late.id, [2, 2])]
    bakery.client.run_now([bakery.key_of(late)])
    assert outcome(late) == 4


@pytest.mark.parametrize(
    ("task", "options"), [("held_alone", {}), ("held", {"order_key": "one"})], ids=["named limit", "order key"]
)
def test_a_limit_or_an_order_lasts_until_the_acknowledged_task_ends(bakery, worker, task, options):
    results = [worker.send(task, name := f"alone {task}", quorate=options) for _ in range(3)]

    def is_held_back():
        view = next((one for one in bakery.client.queues().queues if one.handler == f"bakery.{task}@celery"), None)
        return view is not None and (view.running, view.waiting, bool(view.reason)) == (1, 2, True)

    until(is_held_back, "two tasks wait, although the pool has room")
    bakery.release(name)
    assert all(map(outcome, results))
    assert bakery.most_at_once(results) == 1


def test_an_operators_limit_and_pause_apply(bakery, worker):
    handler = "bakery.held_late@celery"
    bakery.local.output_of("limit", "set", f"handler:{handler}", "1")
    bakery.local.output_of("pause", f"handler:{handler}")
    results = [worker.send("held_late", "limited") for _ in range(3)]

    def queue():
        views = [one for one in bakery.client.queues().queues if one.handler == handler]
        return views and (views[0].running, views[0].limit or views[0].reason)

    until(lambda: queue() in [(0, "paused"), (0, f"handler:{handler}")], "the pause holds")
    bakery.local.output_of("resume", f"handler:{handler}")
    until(lambda: queue() == (1, f"handler:{handler}"), "the limit holds")
    bakery.release("limited")
    assert all(map(outcome, results))
    assert bakery.most_at_once(results) == 1


def test_a_killed_process_fails_its_task_or_has_it_requeued(bakery, worker):
    early, late = worker.send("killed"), worker.send("killed_late")
    assert isinstance(outcome(early), WorkerLostError)
    assert "WorkerLostError" in bakery.dead_error(early)
    assert outcome(late) == "survived"
    assert [len(bakery.notes("attempt", each)) for each in (early, late)] == [1, 2]


def test_a_hard_time_limit_dead_letters_the_task(bakery, worker):
    result = worker.send("held", "never", time_limit=0.5)
    assert isinstance(outcome(result), TimeLimitExceeded)
    assert "TimeLimitExceeded" in bakery.dead_error(result)


def test_terminate_and_kill_stop_a_running_task(bakery, worker):
    terminated, killed = worker.send("held", "never"), worker.send("held", "never")
    bakery.noted("started", terminated, killed)
    terminated.revoke(terminate=True)
    bakery.client.cancel([bakery.key_of(killed)], kill=True)
    assert isinstance(outcome(terminated), TaskRevokedError)
    assert [bakery.state_of(each) for each in (terminated, killed)] == [TaskState.CANCELLED] * 2


def test_a_revocation_shows_at_once_and_outlasts_the_absence_of_workers(bakery):
    result = bakery.tasks.mark.apply_async(["revoked"], queue="later")
    result.revoke()
    assert result.state == "REVOKED"
    with bakery.worker("-P", "solo", queue="later"):
        assert bakery.state_of(result) is TaskState.CANCELLED
    assert bakery.notes("revoked") == []


def test_messages_that_celery_cannot_run_are_dead_lettered(bakery, worker):
    unknown, undecoded = bakery.app.send_task("bakery.absent"), worker.send("add", 1, 2, serializer="pickle")
    assert isinstance(outcome(unknown), NotRegistered)
    assert "NotRegistered" in bakery.dead_error(unknown)
    assert "ContentDisallowed" in bakery.dead_error(undecoded)
    foreign = bakery.client.submit("bakery.add@celery", 1, 2)
    bakery.client.wait([foreign.key], WITHIN_S)
    assert "not a Celery message" in bakery.client.status(foreign.key).error


def test_a_strategy_that_bypasses_the_pool_ends_a_task_by_acknowledging_it(bakery, worker):
    results = [worker.send("paired") for _ in range(20)]  # more than the prefetch count
    assert {bakery.state_of(each) for each in results} == {TaskState.DONE}
    assert sorted(each for one in bakery.notes("pair") for each in one["ids"]) == sorted(each.id for each in results)


def test_commands_add_and_cancel_a_queue(bakery, worker):
    control = {"destination": [worker.name], "reply": True, "timeout": WITHIN_S}
    result = bakery.tasks.add.apply_async([1, 2], queue="extra")
    assert bakery.app.control.add_consumer("extra", **control)
    assert outcome(result) == 3
    assert bakery.app.control.cancel_consumer("extra", **control)
    until(lambda: worker.view().queues == ("celery",), "the queue is no longer consumed")
    assert outcome(worker.send("add", 2, 2)) == 4


def test_a_monitor_receives_the_events(bakery, worker):
    events, is_listening = [], threading.Event()
    bakery.app.control.enable_events([worker.name], reply=True, timeout=WITHIN_S)

    def receive(event):
        events.append(event)
        is_listening.set()

    with bakery.app.connection() as connection, ThreadPoolExecutor(1) as thread:
        receiver = bakery.app.events.Receiver(connection, handlers={"*": receive})
        capture = thread.submit(receiver.capture)
        try:
            assert is_listening.wait(WITHIN_S)
            result = worker.send("add", 1, 2)
            until(lambda: any(one["type"] == "task-succeeded" and one["uuid"] == result.id for one in events))
        finally:
            receiver.should_stop = True
        capture.result(WITHIN_S)
    assert events[0]["hostname"] == worker.name
    own = [one["type"] for one in events if one.get("uuid") == result.id]
    assert own == ["task-received", "task-started", "task-succeeded"]


def test_the_usual_liveness_probe_succeeds(bakery, worker):
    command = [sys.executable, "-m", "celery", "-A", APP, "inspect", "ping", "-t", str(WITHIN_S), "-d", worker.name]
    assert "pong" in subprocess.check_output(command, env=bakery.environment, text=True)


def test_a_thread_publishes_with_its_applications_routes_and_priorities(bakery):
    def publish():
        bakery.tasks.mark.apply_async(["routed"], exchange="news", routing_key="bread.rye")

    with ThreadPoolExecutor(1) as thread:
        thread.submit(publish).result()
    handlers = {"bakery.mark@north", "bakery.mark@south"}

    def routed():
        return [one for page in bakery.client.unfinished("waiting") for one in page.tasks if one.handler in handlers]

    until(lambda: len(routed()) == 2, "both queues have the message")
    assert {one.priority for one in routed()} == {"normal"}


def test_a_task_that_needs_the_executor_stops_the_worker_with_advice(bakery):
    worker = bakery.start_worker(BAKERY_CHECKED="1")
    assert worker.process.wait(WITHIN_S) == 1
    assert "bakery.charge has options that need Quorate's executor (guarantee=exactly-once, check)" in worker.log
    assert "quorate worker --celery-app APP" in worker.log


def test_only_a_worker_may_consume_tasks(bakery):
    with kombu.Connection(bakery.url) as connection, pytest.raises(Refused, match="only a worker can consume"):
        connection.SimpleQueue("celery").get(timeout=1)


def test_a_task_that_its_pool_drops_without_an_outcome_fails(bakery):
    with bakery.worker("-P", "threads") as worker:
        assert "WorkerShutdown" in bakery.dead_error(worker.send("escapes", "shutdown"))


def test_after_a_lost_process_celery_decides_between_a_retry_and_a_failure(bakery, worker):
    options = {"order_key": "lost"}
    lost, following = worker.send("killed_then_retried", quorate=options), worker.send("mark", "next", quorate=options)
    ran_at = bakery.noted("next", following)[0]["at"]
    is_retried = hasattr(Task, "retry_on_worker_lost")  # new in Celery 5.7
    assert [one["at"] < ran_at for one in bakery.notes("survived", lost)] == [True] * is_retried
    assert bakery.state_of(lost) is (TaskState.DONE if is_retried else TaskState.DEAD)


def test_a_reply_queue_that_kombu_takes_for_durable_gets_every_reply(bakery, worker):
    with Celery(broker=bakery.url, set_as_current=False) as app:
        app.conf.update(control_queue_durable=True, control_queue_exclusive=False)
        assert all(app.control.ping([worker.name], timeout=WITHIN_S) for _ in range(20))


def test_a_worker_that_may_not_retry_at_its_start_exits_without_a_node(bakery):
    nowhere = f"quorate://127.0.0.1:{free_ports(1)[0]}"
    worker = bakery.start_worker("-P", "solo", BAKERY_IMPATIENT="1", CELERY_BROKER_URL=nowhere)
    worker.process.wait(WITHIN_S)
    assert "broker_connection_retry_on_startup=False" in worker.log


def test_both_kinds_of_worker_stay_in_their_namespace(bakery):
    url, command = f"{bakery.url}/staging", [*QUORATE, "worker", "--api", bakery.local.addresses, "--celery-app", APP]
    variables = os.environ | bakery.environment | {"CELERY_BROKER_URL": url, "BAKERY_WORKER": "executor"}
    with (
        Celery(broker=url, set_as_current=False) as staging,
        bakery.worker("-P", "solo", queue="shared") as live,
        subprocess.Popen([*command, "--celery-queues", "shared"], env=variables) as executor,
    ):
        try:
            delayed = live.send("mark", "live", countdown=3600)
            staging.control.revoke(delayed.id)
            staging.control.revoke("the same ID")
            bakery.noted("live", live.send("mark", "live", task_id="the same ID"))
            ran = staging.send_task("bakery.mark", ["staging"], queue="shared")
            assert bakery.noted("staging", ran)[0]["worker"] == "executor"
            [queues] = until(staging.control.inspect().active_queues, "the executor answers").values()
            assert [each["name"] for each in queues] == ["shared"]
            assert not any(staging.control.inspect().scheduled().values())
            for app, count in ((staging, 0), (bakery.app, 1)):
                with app.connection_for_write() as connection:
                    assert connection.default_channel.queue_purge("shared") == count
        finally:
            executor.terminate()


def test_a_pool_that_replaces_its_processes_can_still_hand_back_a_large_backlog(bakery):
    with bakery.worker("-c", "2", "--max-tasks-per-child", "1", "--prefetch-multiplier", "0") as worker:
        bakery.client.pause(paused := f"handler:bakery.add@{worker.queue}")
        sent = [worker.send("add", 1, 2, ignore_result=True) for _ in range(600)]
        bakery.client.resume(paused)
        until(lambda: worker.view().done >= 6, "processes have been replaced")
        bakery.app.control.cancel_consumer(worker.queue, destination=[worker.name], reply=True, timeout=WITHIN_S)
        keys = [bakery.key_of(each) for each in sent[::20]]
        until(lambda: all(one.state is not TaskState.RUNNING for one in bakery.client.statuses(keys)), "all are back")
        bakery.app.control.add_consumer(other := f"other {worker.queue}", destination=[worker.name])
        assert outcome(bakery.tasks.add.apply_async([1, 2], queue=other)) == 3


def test_the_empty_name_purges_no_queue(bakery):
    key = bakery.client.submit_call(replace(new_task("native", []), awaits_handler=True)).key
    with bakery.app.connection_for_write() as connection:
        assert connection.default_channel.queue_purge("") == 0
    assert bakery.client.status(key).state is TaskState.WAITING
