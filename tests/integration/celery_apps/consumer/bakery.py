"""An application for Celery's own worker. Its tasks and receivers append what they see to the file $BAKERY_NOTES."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from celery import Celery, Task, signals
from celery.exceptions import Ignore, Reject, WorkerShutdown
from celery.worker.control import inspect_command
from celery.worker.request import Request
from kombu import Exchange, Queue

from quorate import Limit
from tests.waiting import until

app = Celery("bakery", backend=os.environ.get("BAKERY_BACKEND"), set_as_current=False)
app.conf.update(
    task_queues=[Queue("celery"), *(Queue(name, Exchange("news", "topic"), "bread.#") for name in ("north", "south"))],
    task_default_priority=5,
    worker_soft_shutdown_timeout=float(os.environ.get("BAKERY_SOFT_SHUTDOWN_S", 0)),
    broker_transport_options={"zero_is_highest": False},
    broker_connection_retry_on_startup="BAKERY_IMPATIENT" not in os.environ,
    worker_cancel_long_running_tasks_on_connection_loss="BAKERY_CANCELS" in os.environ,
)


def beside_notes(name):
    return Path(os.environ["BAKERY_NOTES"]).with_name(name)


def note(event, task_id="", **details):
    line = {"event": event, "id": task_id, "worker": os.environ["BAKERY_WORKER"], "pid": os.getpid(), **details}
    with open(os.environ["BAKERY_NOTES"], "a") as notes:
        notes.write(json.dumps({"at": time.time(), **line}) + "\n")


def task(name=None, **options):
    return lambda run: app.task(name=f"bakery.{name or run.__name__}", shared=False, bind=True, **options)(run)


@signals.task_received.connect
def on_received(request, **_):
    if "BAKERY_WORKER" in os.environ:
        note("received", request.id)


@signals.worker_ready.connect
def on_ready(sender, **_):
    if "BAKERY_WORKER" in os.environ:
        if "BAKERY_PUBLISHES" in os.environ:
            mark.apply_async(["from the main process"], queue=os.environ["BAKERY_PUBLISHES"])
        note("ready")


@inspect_command()
def oven(state):
    return {"degrees": 220, "worker": state.hostname}


@task()
def add(self, a, b):
    return a + b


@task()
def order_sum(self, order):
    return add.delay(order, 1).id


@task()
def total(self, values):
    return sum(values)


@task()
def mark(self, name):
    note(name, self.request.id, priority=self.request.delivery_info["priority"])


@task()
def needs_file(self, name):
    return beside_notes(name).read_text()


def hold(self, name):
    note("started", self.request.id, redelivered=self.request.delivery_info["redelivered"])
    while not beside_notes(name).exists():
        time.sleep(0.02)
    note("ended", self.request.id)
    return os.environ["BAKERY_WORKER"]


held = task("held")(hold)
held_late = task("held_late", acks_late=True)(hold)
held_alone = task("held_alone", quorate={"limits": [Limit("oven", concurrency=1)]})(hold)


@task(acks_late=True)
def pipeline(self):
    """Run three programs, of which one is an orphan, and note each step while they run."""
    note("started", self.request.id)
    if "BAKERY_SUCCESSOR" not in os.environ:
        subprocess.Popen("sleep 600 &", shell=True)
        subprocess.Popen("sleep 600 | sleep 600", shell=True, env=dict(os.environ))
        while True:
            note("step", self.request.id)
            time.sleep(0.2)
    return os.environ["BAKERY_WORKER"]


@task()
def escapes(self, how):
    if how == "exit":
        sys.exit(3)
    raise asyncio.CancelledError if how == "cancelled" else WorkerShutdown


@task(retry_on_worker_lost=True, default_retry_delay=0.5)
def killed_then_retried(self):
    if not self.request.retries:
        crash_once(self)
    note("survived", self.request.id)


@task()
def flaky(self):
    note("attempt", self.request.id, options=self.request.properties.get("quorate"))
    if self.request.retries < 2:
        raise self.retry(countdown=0.2)
    return self.request.retries


@task(acks_late=True)
def rejects(self, requeue):
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not now", requeue=requeue)
    return "redelivered"


@task()
def ignores(self):
    raise Ignore


def crash_once(self):
    note("attempt", self.request.id)
    if not self.request.delivery_info["redelivered"]:
        # Celery's pool sends a job to another process if this one dies before the pool has seen it start.
        name = self.request.hostname
        inspect = self.app.control.inspect([name])
        until(lambda: any(each["id"] == self.request.id for each in (inspect.active() or {}).get(name, ())))
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


killed = task("killed")(crash_once)
killed_late = task("killed_late", acks_late=True, reject_on_worker_lost=True)(crash_once)


class Paired(Task):
    """Like celery-batches, it keeps its messages from the pool, and acknowledges them itself."""

    def Strategy(self, task, app, consumer):
        waiting = []

        def receive(message, body, ack, reject, callbacks):
            waiting.append(request := Request(message, on_ack=ack, on_reject=reject, app=app, task=task))
            signals.task_received.send(sender=consumer, request=request)
            while len(waiting) == 2:
                note("pair", ids=[each.id for each in waiting])
                waiting.pop().acknowledge()
                waiting.pop().acknowledge()

        return receive


@task(base=Paired)
def paired(self):
    raise AssertionError("its strategy never runs it")


if "BAKERY_CHECKED" in os.environ:

    @task(quorate={"guarantee": "exactly-once", "check": os.path.exists})
    def charge(self, name):
        pass
