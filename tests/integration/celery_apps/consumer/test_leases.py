"""A run that needs the lease ends with it in every pool, whatever happens to the worker's processes or its network.

Each test gives its workers their faults together, because they all wait for the same timers.
"""

from __future__ import annotations

import os
import signal

import psutil
import pytest

from quorate import TaskState
from quorate.cluster.celery_apps.consumer.programs import EXIT_SIGNAL
from quorate.cluster.chaos.injection.proxy import Proxy
from quorate.cluster.local.free_ports import free_ports
from tests.integration.celery_apps.consumer.bakery_cluster import has_exited, outcome, running
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]
POOLS = ("prefork", "threads", "solo", "gevent")
AS_PID_1 = ("unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child")


@pytest.fixture(scope="module")
def bakery(module_clusters):
    with running(module_clusters) as started:
        yield started


class Cable:
    """The way to the node for workers that get its `variables`."""

    def __init__(self, node):
        self._address = f"127.0.0.1:{free_ports(1)[0]}"
        self.proxy = Proxy({self._address: node}, source=lambda data: "worker")
        self.variables = {"CELERY_BROKER_URL": f"quorate://{self._address}"}

    def cut(self):
        self.proxy.cut(["worker"], [self._address])


@pytest.fixture
def cable(bakery):
    with (made := Cable(bakery.local.addresses)).proxy:
        yield made


def start_pipelines(bakery, workers):
    """Give each worker an ordered task that runs a shell pipeline, and return the processes of all those runs."""
    results = [each.until_ready().send("pipeline", quorate={"order_key": each.name}) for each in workers]
    bakery.noted("started", *results)

    def programs(worker):
        marks = {"BAKERY_WORKER": worker.name, "BAKERY_NOTES": bakery.environment["BAKERY_NOTES"]}.items()
        found = (each.info for each in psutil.process_iter(["pid", "name", "environ"]))
        return [one["pid"] for one in found if one["name"] == "sleep" and marks <= (one["environ"] or {}).items()]

    until(lambda: all(len(programs(each)) == 3 for each in workers), "the programs run")
    return results, [pid for each in workers for pid in programs(each)]


def assert_ended_before_their_repetition(bakery, workers, results, programs):
    with bakery.worker("-P", "threads", queue=",".join(each.queue for each in workers), BAKERY_SUCCESSOR="1") as other:
        assert [outcome(each) for each in results] == [other.name] * len(results)
    for result in results:
        repeated_at = bakery.notes("started", result)[1]["at"]
        assert bakery.notes("step", result)[-1]["at"] < repeated_at
    assert all(map(has_exited, programs))


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_without_its_connector_a_task_ends_with_its_programs(bakery, fault):
    workers = [bakery.start_worker("-P", pool, "-c", "1") for pool in POOLS]
    results, programs = start_pipelines(bakery, workers)
    for worker in workers:
        worker.connector().send_signal(fault)
    assert_ended_before_their_repetition(bakery, workers, results, programs)


def test_when_cut_off_a_task_ends_with_its_programs_and_only_a_thread_costs_the_worker(bakery, cable):
    workers = [bakery.start_worker("-P", pool, "-c", "1", **cable.variables) for pool in ("prefork", "gevent")]
    workers.append(first := bakery.start_worker("-P", "threads", prefix=AS_PID_1, **cable.variables))
    results, programs = start_pipelines(bakery, workers)
    backlog = workers[1].send("add", 1, 2)  # would block the event loop of the full gevent pool
    bakery.noted("received", backlog)
    cable.cut()
    assert_ended_before_their_repetition(bakery, workers, results, programs)
    assert first.process.wait(WITHIN_S) == EXIT_SIGNAL
    assert [each.process.poll() for each in workers[:2]] == [None, None]


def test_a_worker_that_is_cut_off_starts_no_prefetched_message(bakery, cable):
    workers = [bakery.start_worker("-P", pool, "-c", "1", **cable.variables) for pool in POOLS]
    cancelling = bakery.start_worker("-c", "1", BAKERY_CANCELS="1", **cable.variables)
    first = [each.until_ready().send("held", "cut off") for each in workers]
    bakery.noted("started", *first, late := cancelling.until_ready().send("held_late", "cancelled"))
    prefetched = [each.send("mark", "prefetched") for each in workers]
    keys = [bakery.key_of(each) for each in prefetched]
    until(lambda: {one.state for one in bakery.client.statuses(keys)} == {TaskState.RUNNING}, "all are prefetched")
    cable.cut()
    until(lambda: not any((view := each.view()) and view.state == "ready" for each in workers), "they fall silent")
    bakery.release("cut off")
    bakery.noted("ended", *first)
    until(lambda: has_exited(bakery.notes("started", late)[0]["pid"]), "the unacknowledged task is cancelled")
    with bakery.worker("-P", "threads", queue=",".join(each.queue for each in workers)) as other:
        assert [bakery.state_of(each) for each in prefetched] == [TaskState.DONE] * len(POOLS)
    assert [one["worker"] for one in bakery.notes("prefetched")] == [other.name] * len(POOLS)
    assert late.state == "PENDING"


def test_a_frozen_worker_is_not_ready_and_gives_up_its_tasks_but_a_busy_one_keeps_them(bakery):
    frozen, busy = bakery.start_worker("-c", "1"), bakery.start_worker("-P", "solo")
    leaving = bakery.start_worker("-c", "1", BAKERY_SOFT_SHUTDOWN_S="300").until_ready()
    bakery.noted("started", leaving.send("held_late", "thawed"))
    leaving.process.send_signal(signal.SIGQUIT)
    bakery.noted("started", long := busy.until_ready().send("held_late", "thawed"))
    bakery.noted("started", frozen.until_ready().send("held", "thawed"))
    bakery.noted("received", prefetched := frozen.send("mark", "given up"))
    os.kill(frozen.process.pid, signal.SIGSTOP)
    until(lambda: frozen.view().state == "not ready", "the frozen worker is not ready")
    assert "heartbeat" in frozen.view().why_not_ready
    with bakery.worker("-P", "solo", queue=frozen.queue) as other:
        until(lambda: bakery.notes("given up"), "another worker has the message", within_s=120)
    assert (busy.view().state, leaving.view().state) == ("ready", "stopping")
    os.kill(frozen.process.pid, signal.SIGCONT)
    bakery.release("thawed")
    assert (outcome(frozen.send("add", 1, 2)), outcome(long)) == (3, busy.name)
    assert [one["worker"] for one in bakery.notes("given up", prefetched)] == [other.name]
