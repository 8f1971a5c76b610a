"""Nodes without handlers, Redis as the result backend of `bakery.py`, and Celery's own workers."""

from __future__ import annotations

import importlib
import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

import psutil
import pytest

from quorate import TaskState
from quorate.cluster.local.free_ports import free_ports
from tests.waiting import WITHIN_S, until

APP = "tests.integration.celery_apps.consumer.bakery"
ROOT = Path(__file__).parents[4]
_numbers = count(1)


class Worker:
    """`celery worker` in a process group of its own. It consumes `queue`, by default one that no other worker does."""

    def __init__(self, bakery, *options, queue="", prefix=(), **variables):
        number = next(_numbers)
        self.name, self.queue = f"celery@w{number}", queue or f"queue{number}"
        self._bakery, self._log = bakery, bakery.folder / f"{self.name}.log"
        command = [sys.executable, "-m", "celery", "-A", APP, "worker", "-l", "info", "-n", self.name]
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [*prefix, *command, "-Q", self.queue, *options],
                env=os.environ | bakery.environment | {"BAKERY_WORKER": self.name} | variables,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def log(self):
        return self._log.read_text()

    def until_ready(self):
        def is_ready():
            assert self.process.poll() is None, self.log
            return any(one["worker"] == self.name for one in self._bakery.notes("ready"))

        until(is_ready, f"{self.name} is ready")
        return self

    def view(self):
        return next((one for one in self._bakery.client.workers() if one.name == self.name), None)

    def send(self, task, *args, **options):
        return getattr(self._bakery.tasks, task).apply_async(args, queue=self.queue, **options)

    def connector(self):
        children = psutil.Process(self.process.pid).children()
        return next(each for each in children if "consumer.connector" in " ".join(each.cmdline()))

    def kill_machine(self):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Bakery:
    """`tasks` is the application's module, which publishes to the cluster."""

    def __init__(self, folder, local, backend, stack):
        self.folder, self.local, self.client, self._stack = folder, local, local.client, stack
        self.url = f"quorate://{local.addresses}"
        self.environment = {
            "BAKERY_NOTES": str(folder / "notes"),
            "BAKERY_BACKEND": backend,
            "CELERY_BROKER_URL": self.url,
            "C_FORCE_ROOT": "1",
            "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)])),
        }
        sys.modules.pop(APP, None)  # its connections cannot move to another cluster
        self.tasks = importlib.import_module(APP)
        self.app = self.tasks.app
        self.app.conf.update(broker_url=self.url, result_backend=backend)
        # A result that is collected later would otherwise unsubscribe, and wait for Redis to come back.
        stack.callback(setattr, self.app.backend.result_consumer, "_pubsub", None)
        stack.callback(self.app.backend.result_consumer.stop)

    def start_worker(self, *options, **variables):
        worker = Worker(self, *options, **variables)
        self._stack.callback(worker.kill_machine)
        return worker

    @contextmanager
    def worker(self, *options, **variables):
        worker = self.start_worker(*options, **variables)
        try:
            yield worker.until_ready()
        finally:
            worker.process.terminate()  # closes its session, which a kill would leave to expire
            with suppress(subprocess.TimeoutExpired):
                worker.process.wait(10)
            worker.kill_machine()

    def notes(self, event, result=None):
        lines = (self.folder / "notes").read_text().splitlines(keepends=True)
        notes = [json.loads(line) for line in lines if line.endswith("\n")]
        return [one for one in notes if one["event"] == event and (result is None or one["id"] == result.id)]

    def noted(self, event, *results):
        """Wait for this event of each result, and return the notes of the first."""
        until(lambda: all(self.notes(event, each) for each in results or [None]), f"{event} is noted")
        return self.notes(event, results[0] if results else None)

    def release(self, name):
        (self.folder / name).write_text(name)

    def key_of(self, result):
        return until(lambda: self.client.find_alias(result.id), "the task is stored")

    def state_of(self, result):
        """Wait until the task has finished in the cluster."""
        self.client.wait([key := self.key_of(result)], WITHIN_S)
        return self.client.status(key).state

    def dead_error(self, result):
        assert self.state_of(result) is TaskState.DEAD
        return self.client.status(self.key_of(result)).error

    def most_at_once(self, results):
        steps = [(one["at"], 1) for each in results for one in self.notes("started", each)]
        steps += [(one["at"], -1) for each in results for one in self.notes("ended", each)]
        running = most = 0
        for _, step in sorted(steps):
            most = max(most, running := running + step)
        return most


def has_exited(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def outcome(result):
    """Poll for a result, because Celery's subscription reconnects forever once Redis has stopped."""
    until(result.ready, f"task {result.id} has a result")
    return result.result


@contextmanager
def running(clusters, nodes=1, **options):
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    (clusters.folder / "notes").touch()
    [port] = free_ports(1)
    with ExitStack() as stack:
        command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        stack.callback(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
        yield Bakery(clusters.folder, clusters.start(nodes, **options), f"redis://127.0.0.1:{port}", stack)
