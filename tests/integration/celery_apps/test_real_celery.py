"""An application of the real Celery library publishes to real nodes, which run its tasks."""

from __future__ import annotations

import importlib
import json
import os
import signal
import subprocess
import sys
import urllib.request
from datetime import datetime
from functools import partial

import kombu
import psutil
import pytest
from celery import Celery, _state, chord, group
from celery.exceptions import ChordError, TaskRevokedError, TimeLimitExceeded, WorkerLostError
from kombu.exceptions import ContentDisallowed, OperationalError

from quorate import DeadFilter, Refused, TaskState
from quorate.cluster.local.free_ports import free_ports
from tests.integration.celery_apps.store_cluster import API_TOKEN, APP, running, secured
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)
WORKERS = ["celery@node1", "celery@node2", "celery@node3"]


@pytest.fixture(scope="module")
def store():
    """Import the application afresh, because its connections cannot move to the cluster that follows a failure."""
    sys.modules.pop(APP, None)
    module, before = importlib.import_module(APP), _state.get_current_app()
    module.app.set_current()
    yield module
    before.set_current()


@pytest.fixture(scope="module")
def cluster(store, module_clusters):
    with running(module_clusters, store.app) as started:
        yield started


def outcome(result):
    """Poll for a result, because Celery's subscription reconnects forever once Redis has stopped."""
    until(result.ready, f"task {result.id} has a result")
    return result.result


def state_of(cluster, result):
    key = cluster.client.find_alias(result.id)
    cluster.client.wait([key], WITHIN_S)
    return cluster.client.status(key).state


def dead_error(cluster, result):
    assert state_of(cluster, result) is TaskState.DEAD
    return cluster.client.status(cluster.client.find_alias(result.id)).error


def test_the_id_the_serializer_and_the_headers_stay_celerys(cluster, store):
    result = store.describe.apply_async(
        [store.Scan(3)], task_id="invoice-7", serializer="pickle", compression="zlib", headers={"user": 5}
    )
    seen = outcome(result)
    assert (seen["id"], seen["type"], seen["user"]) == ("invoice-7", "Scan", 5)
    assert seen["hostname"] == f"celery@{seen['node']}"
    assert cluster.noted("task_received", "invoice-7")


def test_an_id_can_be_used_again(cluster, store):
    for _ in range(2):
        store.mark.apply_async(["again"], task_id="twice")
    until(lambda: len(cluster.notes("again")) == 2, "both messages run")


def test_a_task_runs_where_its_queue_is_consumed(cluster, store):
    by_topic = store.describe.apply_async(exchange="media", routing_key="video.small")
    assert outcome(store.render.delay()) == outcome(by_topic)["node"] == "node3"
    assert "node3" not in {outcome(result)["node"] for result in [store.describe.delay() for _ in range(12)]}
    with pytest.raises(Refused, match="no queue is bound to 'media' with the key 'audio': add one to task_queues"):
        store.describe.apply_async(exchange="media", routing_key="audio")


def test_printed_lines_reach_the_tasks_output_and_a_handler_of_celerys_logger(cluster, store):
    for result, line in ((store.add.delay(1, 1), "adding"), (store.render.delay(), "rendering")):
        assert state_of(cluster, result) is TaskState.DONE
        assert line in cluster.client.output(cluster.client.find_alias(result.id)).text
    assert cluster.notes("printed rendering")


def test_the_log_lines_of_a_task_have_its_celery_id(cluster, store, capfd):
    result = store.add.apply_async([20, 22], queue="logged")
    with cluster.remote_worker("logged", STORE_NODE="logging"):
        assert outcome(result) == 42
    lines = [line for line in capfd.readouterr().err.splitlines() if f"alias={result.id} " in line]
    assert [line.partition(result.id)[2] for line in lines] == [" adding", " adding 20 and 22"]


def test_sentry_receives_exceptions_and_a_log_file_receives_info_lines(cluster, store, capfd):
    failed, logged = store.needs_file.apply_async(["none"], queue="added"), store.add.apply_async([3, 4], queue="added")
    with cluster.remote_worker("added", STORE_NODE="added", STORE_ADD_ONS="1"):
        assert outcome(logged) == 7
        assert cluster.noted("sentry", failed.id)[0]["error"] == "FileNotFoundError"
    assert "adding 3 and 4" in (cluster.folder / "own.log").read_text()
    assert capfd.readouterr().err.count(f"alias={logged.id} adding 3 and 4") == 1


@pytest.mark.parametrize(("variables", "grace_s"), [({}, "inf"), ({"QUORATE_GRACE_S": "600"}, 600)])
def test_a_shutdown_is_signaled_first_and_waits_for_running_tasks(cluster, store, capfd, variables, grace_s):
    name = f"leaving-{grace_s}"
    result = store.held.apply_async([name], queue=name)

    def has_sent(signal_name):
        return name in [one["node"] for one in cluster.notes(signal_name)]

    with cluster.remote_worker(name, STORE_NODE=name, **variables) as worker:
        try:
            cluster.noted("started", result.id)
            worker.terminate()
            until(lambda: has_sent("worker_shutting_down"), "the signal is sent while the task runs")
            assert not has_sent("worker_shutdown")
        finally:
            cluster.release(name)
        assert (outcome(result), worker.wait(WITHIN_S), has_sent("worker_shutdown")) == (name, 0, True)
    assert f"stop_waits grace_s={grace_s} " in capfd.readouterr().err


def test_workflows_run_across_queues(cluster, store):
    header = group(store.add.s(1, 1), store.add.s(2, 2).set(queue="gpu"))
    assert outcome((chord(header, store.total.s()) | store.add.s(10)).delay()) == 16


def test_a_delayed_task_waits_and_an_expired_one_is_revoked(cluster, store):
    due = datetime.now().astimezone().timestamp() + 1
    delayed = store.mark.apply_async(["due"], countdown=1)
    expired = store.mark.apply_async(["expired"], countdown=1, expires=0.5)
    assert cluster.noted("due", delayed.id)[0]["at"] >= due
    assert isinstance(outcome(expired), TaskRevokedError)
    assert cluster.noted("task_revoked", expired.id)[0]["expired"]
    assert (state_of(cluster, expired), cluster.notes("expired")) == (TaskState.EXPIRED, [])


@pytest.mark.parametrize(("number", "priority"), [(0, "normal"), (9, "high")])
def test_priorities_are_those_of_amqp(cluster, store, number, priority):
    assert outcome(store.describe.apply_async(priority=number))["priority"] == [number, priority]


def test_a_rate_limit_is_the_handlers(cluster, store):
    results = [store.rationed.apply_async(queue="gpu") for _ in range(4)]

    def reason():
        return [one.reason for one in cluster.client.queues().queues if one.handler == "store.rationed@gpu"]

    until(lambda: reason() == ["rate-limit"], "the rate limit holds tasks back")
    cluster.client.cancel([cluster.client.find_alias(result.id) for result in results])


def test_time_limits_of_a_task_and_of_a_call_reach_its_request_class(cluster, store):
    soft, hard = store.patient.delay(), store.runs_program.apply_async(time_limit=2)
    assert outcome(soft) == "cleaned up"
    assert isinstance(outcome(hard), TimeLimitExceeded)
    assert [cluster.notes("on_timeout", result.id)[0]["soft"] for result in (soft, hard)] == [True, False]
    assert "ran longer than its time limit of 2 s" in dead_error(cluster, hard)
    program = cluster.notes("program", hard.id)[0]["pid"]
    until(lambda: not psutil.pid_exists(program) or psutil.Process(program).status() == "zombie", "the program ends")


def test_a_task_that_ignores_its_hard_time_limit_loses_its_process_and_has_exceeded_that_limit(cluster, store):
    for result in [task.apply_async(time_limit=0.2) for task in (store.stubborn, store.holds_the_gil)]:
        assert (type(outcome(result)), outcome(result).args) == (TimeLimitExceeded, (0.2,))
        assert state_of(cluster, result) is TaskState.DEAD


def test_retries_keep_the_id_and_the_options_and_with_acks_late_the_key(cluster, store):
    early, late = (task.apply_async(quorate={"tenant": "acme"}) for task in (store.flaky, store.flaky_late))
    assert (outcome(early), outcome(late)) == (2, 2)
    for result, keys in ((early, 3), (late, 1)):
        attempts = cluster.notes("attempt", result.id)
        assert [one["tenant"] for one in attempts] == ["acme"] * 3
        assert len({one["key"] for one in attempts}) == keys
        assert cluster.client.find_alias(result.id) == attempts[-1]["key"]


def test_an_ordered_task_keeps_its_position_while_it_retries(cluster, store):
    ordered = {"quorate": {"order_key": "account-1"}}
    first, second = store.flaky_late.apply_async(**ordered), store.mark.apply_async(["second"], **ordered)
    assert cluster.noted("second", second.id)[0]["at"] > cluster.notes("attempt", first.id)[2]["at"]
    assert "give the task acks_late=True" in dead_error(cluster, store.flaky.apply_async(**ordered))


def test_a_duplicate_of_a_unique_call_is_revoked_at_once_and_leaves_the_original_alone(cluster, store):
    call = partial(store.add.apply_async, [1, 2], countdown=86_400, quorate={"unique": "sum"})
    first = call()
    key = cluster.client.find_alias(first.id)
    call(task_id=first.id)
    assert isinstance(outcome(call()), TaskRevokedError)
    assert (cluster.client.find_alias(first.id), first.state) == (key, "PENDING")
    assert cluster.client.status(key).state is TaskState.DELAYED
    cluster.client.run_now([key])
    assert outcome(first) == 3


def test_a_lost_worker_is_reported_although_its_id_names_a_task_that_has_ended(cluster, store):
    result = store.held.apply_async(["never"])
    [started] = cluster.noted("started", result.id)
    other = cluster.client.options(alias=result.id).submit("celery.revocation")
    other.wait(WITHIN_S)
    os.kill(started["pid"], signal.SIGKILL)
    assert isinstance(outcome(result), WorkerLostError)


def test_reject_requeues_or_dead_letters(cluster, store):
    requeued, dropped = store.rejects.delay(True), store.rejects.delay(False)
    assert outcome(requeued) == "redelivered"
    assert "Reject" in dead_error(cluster, dropped)


def test_a_killed_worker_fails_the_task_its_chord_and_its_error_callback(cluster, store):
    part = store.killed.s().on_error(store.on_error.s())
    body = chord([part, store.add.s(1, 1)], store.total.s()).delay()
    assert isinstance(outcome(body), ChordError)
    lost = body.parent.results[0]
    assert isinstance(outcome(lost), WorkerLostError)
    assert [one["error"] for one in cluster.noted("task_failure", lost.id)] == ["WorkerLostError"]
    assert cluster.noted("errback", lost.id)
    assert len(cluster.notes("attempt", lost.id)) == 1


def test_reject_on_worker_lost_allows_three_attempts(cluster, store):
    result = store.killed_again.delay()
    assert isinstance(outcome(result), WorkerLostError)
    assert len(cluster.notes("attempt", result.id)) == 3


def test_an_exactly_once_task_whose_effect_happened_continues_its_chain(cluster, store):
    last = (store.charge.s("charged") | store.mark.si("after the charge")).delay()
    assert cluster.noted("after the charge", last.id)
    assert (outcome(last.parent), last.parent.state) == (None, "SUCCESS")
    assert len(cluster.notes("attempt", last.parent.id)) == 1


def test_a_dead_task_is_found_and_retried_by_its_celery_id(cluster, store):
    result = store.needs_file.apply_async(["repair"], {"secret": "hunter2"}, kwargsrepr="{'secret': '***'}")
    assert isinstance(outcome(result), FileNotFoundError)
    assert dead_error(cluster, result).startswith("FAILURE: FileNotFoundError")
    shown = cluster.local.run("dead", "show", result.id).stdout
    with urllib.request.urlopen(f"{cluster.web}/list/task?key={result.id}") as response:
        page = json.dumps(json.load(response))
    for text in (shown, page):
        assert all(part in text for part in ("store.needs_file@celery", result.id, "'repair'", "***", "Traceback"))
        assert "hunter2" not in text
    assert result.id in cluster.local.run("dead", "list").stdout
    cluster.release("repair")
    assert cluster.local.run("dead", "retry", result.id).returncode == 0
    until(lambda: store.app.AsyncResult(result.id).state == "SUCCESS", "the retry stores its result under the same ID")
    assert state_of(cluster, result) is TaskState.DONE
    assert len(cluster.notes("task_failure", result.id)) == 1


def test_a_worker_decodes_only_accepted_content(cluster, store):
    result = store.describe.apply_async(serializer="msgpack")
    assert isinstance(outcome(result), ContentDisallowed)
    assert "ContentDisallowed" in dead_error(cluster, result)


def test_bad_messages_are_refused_with_advice(cluster, store):
    with pytest.raises(Refused, match=r"store\.describe has 1,00.* bytes.*pass a reference"):
        store.describe.delay("x" * 1_000_000)
    with pytest.raises(Refused, match=r"expected a dict with any of .*order_key"):
        store.describe.apply_async(quorate={"debounce_key": "a"})
    with store.app.connection() as connection, pytest.raises(Refused, match="carries only Celery tasks"):
        connection.SimpleQueue("news").put({"text": "hello"})


def test_revoke_stops_delayed_tasks_later_steps_and_stamped_tasks(cluster, store):
    delayed = store.mark.apply_async(["revoked"], countdown=86_400)
    step = (store.held.si("first step") | store.mark.si("revoked")).delay()
    store.app.control.revoke([delayed.id, step.id])
    store.app.control.revoke_by_stamped_headers({"batch": ["b7"]})
    signature = store.mark.si("revoked")
    signature.stamp(batch="b7")
    stamped = signature.delay()
    cluster.release("first step")
    for result in (delayed, step, stamped):
        assert isinstance(outcome(result), TaskRevokedError)
        assert state_of(cluster, result) is TaskState.CANCELLED
    assert cluster.notes("revoked") == []


def test_revoke_stops_a_running_task_only_with_terminate(cluster, store):
    spared, stubborn = store.held.delay("spared"), store.stubborn.delay()
    for result in (spared, stubborn):
        cluster.noted("started", result.id)
    spared.revoke()
    stubborn.revoke(terminate=True)
    assert isinstance(outcome(stubborn), TaskRevokedError)
    assert cluster.noted("task_revoked", stubborn.id)[0]["terminated"]
    cluster.release("spared")
    assert outcome(spared).startswith("node")


def test_ping_and_inspect_describe_all_nodes_through_any_one(cluster, store):
    active, delayed = store.held.delay("inspected"), store.add.apply_async([1, 2], countdown=86_400, queue="gpu")
    worker = f"celery@{cluster.noted('started', active.id)[0]['node']}"
    assert store.app.control.ping(destination=["celery@node2"]) == [{"celery@node2": {"ok": "pong"}}]
    script = "import sys, celery; print(*sorted(celery.Celery(broker=sys.argv[1]).control.inspect().ping()))"
    one_node = store.app.conf.broker_url.split(",")[0]
    assert subprocess.check_output([sys.executable, "-c", script, one_node], text=True).split() == WORKERS
    inspect = store.app.control.inspect()
    assert [queue["name"] for name in WORKERS for queue in inspect.active_queues()[name]] == ["celery", "celery", "gpu"]
    assert "store.add" in inspect.registered()["celery@node3"]
    assert inspect.stats()[worker]["total"]["store.held"] >= 1
    assert [(one["id"], one["args"]) for one in inspect.active()[worker]] == [(active.id, ["inspected"])]
    assert [one["request"]["id"] for one in inspect.scheduled()["celery@node3"]] == [delayed.id]
    found = inspect.query_task(active.id, delayed.id, "unknown")
    assert (found[worker][active.id][0], found["celery@node3"][delayed.id][0]) == ("active", "scheduled")
    assert inspect.reserved() == {name: [] for name in WORKERS}
    cluster.release("inspected")


def test_other_commands_name_the_alternative(cluster, store):
    with pytest.raises(Refused, match=r"'rate_limit' is not supported.*quorate limit set"):
        store.app.control.rate_limit("store.add", "1/s")


def test_a_queue_without_a_worker_has_a_length_and_can_be_purged(cluster, store):
    for _ in range(3):
        store.add.apply_async([1, 1], queue="unused")
    delayed = store.add.apply_async([1, 1], queue="unused", countdown=86_400)
    with kombu.Connection(store.app.conf.broker_url) as connection, connection.SimpleQueue("unused") as queue:
        until(lambda: queue.qsize() == 3, "the queue has three messages")
        assert connection.default_channel.queue_purge("unused") == 4
        until(lambda: queue.qsize() == 0, "the queue is empty")
    assert cluster.client.status(cluster.client.find_alias(delayed.id)).state is TaskState.CANCELLED


def test_a_connection_without_a_cluster_fails():
    [port] = free_ports(1)
    with kombu.Connection(f"quorate://127.0.0.1:{port}") as connection, pytest.raises(OperationalError):
        connection.ensure_connection(max_retries=0)


def most_at_once(cluster, results):
    ids = {result.id for result in results}
    starts, ends = ([one["at"] for one in cluster.notes(event) if one["id"] in ids] for event in ("started", "ended"))
    return max(sum(start <= at for start in starts) - sum(end <= at for end in ends) for at in starts)


@pytest.mark.parametrize(
    ("task", "queue", "most", "limit"), [("held", "gpu", 2, "worker_concurrency"), ("held_alone", "celery", 1, "alone")]
)
def test_worker_concurrency_and_named_limits_are_caps(cluster, store, task, queue, most, limit):
    results = [getattr(store, task).apply_async([limit], queue=queue) for _ in range(4)]

    def is_held_back():
        [view] = (one for one in cluster.client.queues().queues if one.handler == f"store.{task}@{queue}")
        return (view.limit, view.waiting, view.running) == (f"limit:{limit}", 4 - most, most)

    until(is_held_back, "the limit holds tasks back")
    until(lambda: sum(bool(cluster.notes("started", result.id)) for result in results) == most, "the first ones start")
    cluster.release(limit)
    assert all(map(outcome, results))
    assert most_at_once(cluster, results) == most


def test_a_remote_worker_takes_waiting_tasks_in_fresh_forks_of_one_import(cluster, store):
    described = [store.describe.apply_async(queue="late") for _ in range(4)]
    held = [store.held.apply_async(["late"], queue="late") for _ in range(3)]
    cluster.release("late")
    with cluster.remote_worker("late", STORE_TASKS_PER_CHILD="1", STORE_CONCURRENCY="1") as worker:
        seen = [outcome(result) for result in described]
        assert [outcome(result) for result in held] == ["remote"] * 3
        cluster.noted("ready celery@remote")
    assert worker.returncode == 0
    until(lambda: len(store.app.control.inspect().active_queues()["celery@node1"]) == 1, "its queue is not consumed")
    assert (len({one["pid"] for one in seen}), len({one["imported_by"] for one in seen})) == (4, 1)
    assert most_at_once(cluster, held) == 1
    for event in ("celeryd_init", "worker_init", "after_setup_logger", "celeryd_after_setup", "worker_shutdown"):
        assert [one["node"] for one in cluster.notes(event)].count("remote") == 1, event
    for event in ("worker_process_init", "worker_process_shutdown"):
        assert [one["node"] for one in cluster.notes(event)].count("remote") >= 4, event


def test_a_worker_learns_of_revocations_without_an_api_token(cluster, store, clusters):
    other = secured(cluster, clusters)
    url = other.environment["CELERY_BROKER_URL"]
    with store.app.connection_for_write(url, transport_options={"token": API_TOKEN}) as connection:
        revoked, result = (store.add.apply_async([1, 2], connection=connection) for _ in range(2))
    with Celery(broker=url, broker_transport_options={"token": API_TOKEN}, set_as_current=False) as app:
        app.control.revoke(revoked.id)
    with other.remote_worker("celery"):
        assert outcome(result) == 3
        assert isinstance(outcome(revoked), TaskRevokedError)


def test_worker_ready_is_sent_once_for_each_node_and_may_publish(cluster):
    for worker in WORKERS:
        assert len(cluster.noted(f"ready {worker}")) == 1


def test_a_lost_node_fails_its_task_or_with_acks_late_runs_it_again(cluster, store):
    early, late = (task.apply_async(["restarted"], queue="gpu") for task in (store.held, store.held_late))
    waiting = store.mark.apply_async(["revoked while down"], queue="gpu", countdown=86_400)
    for result in (early, late):
        cluster.noted("started", result.id)
    cluster.local.kill("node3")
    waiting.revoke()
    cluster.release("restarted")
    cluster.local.up()
    assert isinstance(outcome(early), WorkerLostError)
    assert outcome(late) == "node3"
    assert isinstance(outcome(waiting), TaskRevokedError)
    assert [len(cluster.notes("started", result.id)) for result in (early, late)] == [1, 2]
    dead = [task for page in cluster.client.dead(DeadFilter(outcome="abandoned")) for task in page.tasks]
    assert [task.description.alias for task in dead] == [early.id]
