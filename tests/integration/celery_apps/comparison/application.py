"""The application that runs on both brokers. Its tasks and signal receivers append notes to the file $COMPARISON_NOTES."""

import asyncio
import json
import os
import signal
import time
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

from celery import Celery, shared_task, signals
from celery.exceptions import Ignore, Reject

ERRORS = {"error": KeyError("rye"), "odd error": ValueError("\udcff"), "ignore": Ignore(), "reject": Reject("no")}
ERRORS |= {"requeue": Reject("later", requeue=True), "cancel": asyncio.CancelledError(), "exit": SystemExit(3)}
REQUEST_FIELDS = ("task", "hostname", "retries", "parent_id", "root_id", "flavor")

app = Celery()
app.conf.update(json.loads(os.environ.get("COMPARISON_SETTINGS", "{}")))


def note(kind, task_id, **details):
    with open(os.environ["COMPARISON_NOTES"], "a") as file:
        file.write(json.dumps([kind, task_id, details]) + "\n")


def notes(kind, task_id=None):
    lines = Path(os.environ["COMPARISON_NOTES"]).read_text().split("\n")[:-1]
    start = json.dumps([kind, task_id] if task_id else [kind])[:-1]
    return [json.loads(line)[1:] for line in lines if line.startswith(start)]


def moment(zone, seconds):
    """Return a time that is aware with an offset of `zone` hours, or naive in "utc" or in the "local" zone."""
    time_ = datetime.now(UTC) + timedelta(seconds=seconds)
    if isinstance(zone, str):
        return (time_.astimezone() if zone == "local" else time_).replace(tzinfo=None)
    return time_.astimezone(timezone(timedelta(hours=zone)))


def note_run(task):
    """Note what the task sees of its call, and return the number of its earlier runs."""
    request = task.request
    seen = {name: getattr(request, name, None) for name in REQUEST_FIELDS}
    seen |= {name: request.delivery_info[name] for name in ("routing_key", "priority", "redelivered")}
    seen["is_early"] = request.eta and instant(request.eta) > time.time() + 0.5
    # Celery publishes a retry before it stores RETRY, which could otherwise replace this run's state.
    while len(notes("signal", request.id)) < request.retries:
        time.sleep(0.05)
    seen["state"] = None if request.retries else task.backend.get_state(request.id)
    note("run", request.id, **seen, call=repr([request.args, request.kwargs]))
    return sum(run["task"] == task.name for _, run in notes("run", request.id)) - 1


def instant(text):
    parsed = datetime.fromisoformat(text)
    return parsed.replace(tzinfo=parsed.tzinfo or UTC).timestamp()


def wait_for(kind, task_id):
    while not notes(kind, task_id):
        time.sleep(0.05)


def task(name=None, **options):
    return lambda run: shared_task(name=name or run.__name__, bind=True, **options)(run)


@task()
def echo(self, *args, pause_s=0, **kwargs):
    note_run(self)
    time.sleep(pause_s)
    return [*args, kwargs]


def raise_once(self, error):
    if not note_run(self):
        raise ERRORS[error]


fail = task("fail")(raise_once)
fail_late = task("fail_late", acks_late=True)(raise_once)
fail_early = task("fail_early", acks_late=False)(raise_once)
autoretry = task("autoretry", autoretry_for=[KeyError], default_retry_delay=0.2)(raise_once)


@task(max_retries=2)
def retry(self, times, zone=None, countdown=None):
    if note_run(self) < times:
        raise self.retry(countdown=countdown, eta=None if zone is None else moment(zone, 0.5))


@task()
def replace(self, replacement):
    note_run(self)
    raise self.replace(self.app.signature(replacement))


@task()
def hold(self):
    note_run(self)
    wait_for("release", self.request.id)


def die_once(self):
    if not note_run(self):
        wait_for("task-started", self.request.id)  # or Celery's pool would pass the job to another process
        os.kill(os.getpid(), signal.SIGKILL)


die = task("die")(die_once)
die_and_retry = task("die_and_retry", retry_on_worker_lost=True, default_retry_delay=0.2)(die_once)


@task(track_started=False)
def overrun(self):
    """Run until a time limit. It leaves no note, because the limit can come first on a busy machine."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR1])
    try:
        wait_for("release", self.request.id)
    finally:
        defer_soft_limit()


@signals.worker_process_init.connect
def defer_soft_limit(**_):
    """Keep the signal of a soft time limit pending until the task's own code runs."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])


@signals.task_failure.connect
@signals.task_retry.connect
@signals.task_revoked.connect
def note_signal(signal, task_id=None, request=None, **details):
    note("signal", task_id or request.id, name=signal.name, **{k: details.get(k) for k in ("terminated", "expired")})
