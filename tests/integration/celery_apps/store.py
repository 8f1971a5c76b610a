"""An application of the real Celery library. Its tasks and receivers append what they see to the file $STORE_NOTES."""

import ctypes
import dataclasses
import json
import logging
import os
import signal
import subprocess
import threading
import time
from pathlib import Path

from celery import Celery, Task, signals
from celery.exceptions import Reject, SoftTimeLimitExceeded
from celery.utils.log import get_task_logger
from celery.worker.request import Request
from kombu import Exchange, Queue

from quorate import Limit, checks

app = Celery("store", backend=os.environ.get("STORE_BACKEND"), set_as_current=False)
app.conf.update(
    accept_content=["json", "pickle"],
    task_queues=[Queue("celery"), Queue("gpu", Exchange("media", "topic"), routing_key="video.#")],
    task_routes={"store.render": {"queue": "gpu"}},
    task_send_sent_event=True,
    broker_transport_options={"zero_is_highest": False},
    worker_concurrency=int(os.environ.get("STORE_CONCURRENCY", 0)) or None,
    worker_max_tasks_per_child=int(os.environ.get("STORE_TASKS_PER_CHILD", 0)) or None,
)
IMPORTED_BY = os.getpid()


def note(event, task_id="", **details):
    if "STORE_NOTES" in os.environ:
        line = {"event": event, "id": task_id, "node": os.environ["STORE_NODE"], "at": time.time(), **details}
        with open(os.environ["STORE_NOTES"], "a") as notes:
            notes.write(json.dumps({"pid": os.getpid(), **line}) + "\n")


def wait_for_file(name):
    while not Path(os.environ["STORE_NOTES"]).with_name(name).exists():
        threading.Event().wait(0.02)


@signals.task_failure.connect
def on_failure(task_id, exception, **_):
    note("task_failure", task_id, error=type(exception).__name__)


@signals.task_revoked.connect
def on_revoked(request, terminated, expired, **_):
    note("task_revoked", request.id, terminated=terminated, expired=expired)


@signals.task_received.connect
def on_received(request, **_):
    note("task_received", request.id)


def on_worker_signal(signal, **_):
    note(signal.name)


for name in ("celeryd_init", "worker_init", "after_setup_logger", "celeryd_after_setup", "worker_shutdown"):
    getattr(signals, name).connect(on_worker_signal)
signals.worker_shutting_down.connect(on_worker_signal)
signals.worker_process_init.connect(on_worker_signal)
signals.worker_process_shutdown.connect(on_worker_signal)


if "STORE_ADD_ONS" in os.environ:
    import sentry_sdk

    class NotingTransport(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            if (event := envelope.get_event()) and "exception" in event:
                note("sentry", event["tags"]["celery_task_id"], error=event["exception"]["values"][-1]["type"])

    sentry_sdk.init("http://key@127.0.0.1/1", transport=NotingTransport)

    @signals.after_setup_logger.connect
    def log_to_file(logger, **_):
        logger.addHandler(logging.FileHandler(Path(os.environ["STORE_NOTES"]).with_name("own.log")))


class PrintedLines(logging.Handler):
    def emit(self, record):
        note(f"printed {record.getMessage()}")


@signals.celeryd_after_setup.connect
def read_printed_lines(**_):
    if os.environ.get("STORE_NODE") == "node3":
        logging.getLogger("celery.redirected").addHandler(PrintedLines())


@signals.worker_ready.connect
def on_ready(sender, **_):
    if "STORE_NOTES" in os.environ:
        sender.app.send_task("store.mark", [f"ready {sender.hostname}"])


@dataclasses.dataclass
class Scan:
    pages: int


def task(**options):
    return lambda function: app.task(name=f"store.{function.__name__}", shared=False, **options)(function)


@task()
def add(a, b):
    print("adding")
    get_task_logger("store").info("adding %s and %s", a, b)
    return a + b


@task()
def total(values):
    return sum(values)


@task(bind=True)
def mark(self, name):
    note(name, self.request.id)


@task()
def on_error(request, error, traceback):
    note("errback", request.id)


@task()
def render():
    print("rendering")
    return os.environ["STORE_NODE"]


@task(bind=True)
def describe(self, value=None):
    request, context = self.request, self.quorate_context
    return {
        "id": request.id,
        "type": type(value).__name__,
        "user": (request.headers or {}).get("user"),
        "node": os.environ["STORE_NODE"],
        "hostname": request.hostname,
        "priority": [request.delivery_info["priority"], context.priority],
        "tenant": context.tenant,
        "pid": os.getpid(),
        "imported_by": IMPORTED_BY,
    }


@task(bind=True)
def needs_file(self, name, secret=""):
    return Path(os.environ["STORE_NOTES"]).with_name(name).read_text()


def hold(self, name):
    note("started", self.request.id)
    wait_for_file(name)
    note("ended", self.request.id)
    return os.environ["STORE_NODE"]


# On a busy machine, its polling would get it labeled CPU-bound, and these nodes run only one such long task at a time.
held = app.task(name="store.held", bind=True, shared=False, quorate={"lane": "io-long"})(hold)
held_late = app.task(name="store.held_late", bind=True, shared=False, acks_late=True)(hold)
held_alone = app.task(
    name="store.held_alone", bind=True, shared=False, quorate={"limits": [Limit("alone", concurrency=1)]}
)(hold)


def retry_twice(self):
    note("attempt", self.request.id, key=self.quorate_context.key, tenant=self.quorate_context.tenant)
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


flaky = app.task(name="store.flaky", bind=True, shared=False)(retry_twice)
flaky_late = app.task(name="store.flaky_late", bind=True, shared=False, acks_late=True)(retry_twice)


@task(bind=True, acks_late=True)
def rejects(self, requeue):
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not now", requeue=requeue)
    return "redelivered"


def crash(self):
    note("attempt", self.request.id)
    os.kill(os.getpid(), signal.SIGKILL)


killed = app.task(name="store.killed", bind=True, shared=False)(crash)
killed_again = app.task(name="store.killed_again", bind=True, shared=False, acks_late=True, reject_on_worker_lost=True)(
    crash
)


class NotingRequest(Request):
    def on_timeout(self, soft, timeout):
        note("on_timeout", self.id, soft=soft)
        super().on_timeout(soft, timeout)


class NotingTask(Task):
    Request = NotingRequest


@task(base=NotingTask, soft_time_limit=0.2)
def patient():
    try:
        threading.Event().wait()
    except SoftTimeLimitExceeded:
        return "cleaned up"


@task(bind=True, base=NotingTask)
def runs_program(self):
    program = subprocess.Popen(["sleep", "600"])
    note("program", self.request.id, pid=program.pid)
    program.wait()


@task(bind=True)
def stubborn(self):
    while True:
        try:
            note("started", self.request.id)
            threading.Event().wait()
        except BaseException:
            continue


@task()
def holds_the_gil():
    ctypes.PyDLL(None).sigwait(bytes(128), bytes(8))  # waits for none of the signals, so it never returns


@task(rate_limit="7/m")
def rationed():
    pass


def is_charged(name):
    return Path(os.environ["STORE_NOTES"]).with_name(name).exists()


@task(bind=True, quorate={"guarantee": "exactly-once", "check": checks.callback(is_charged, is_fencing=True)})
def charge(self, name):
    Path(os.environ["STORE_NOTES"]).with_name(name).touch()
    crash(self)
