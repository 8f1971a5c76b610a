"""Plays a scenario on one broker, in a process with the scenario's time zone, and prints its observations as JSON.

The arguments are the seed, the URLs of the broker and of Redis, and the first of two databases for results.
"""

import json
import os
import re
import subprocess
import sys
import threading
import time
from collections import defaultdict
from contextlib import contextmanager
from functools import partial
from itertools import count

from celery import Celery, states
from kombu.exceptions import EncodeError

from tests.integration.celery_apps.comparison import application, steps
from tests.integration.celery_apps.comparison.application import instant, note, notes
from tests.integration.celery_apps.comparison.scenarios import generate
from tests.waiting import WITHIN_S, until

EVENTS = ("received", "started", "succeeded", "failed", "retried", "rejected", "revoked")
FAR_OFF_S = 3600
STARTED_S = time.time()


class Producer:
    """An application with one worker. `seen` has its observations."""

    def __init__(self, name, scenario, broker, backend, number):
        self.name, self.scenario, self.seen = f"celery@{name}", scenario, {}
        options = {"zero_is_highest": True}
        options |= {"queue_order_strategy": "priority"} if scenario.backlog == "queues" else {}
        options |= {"global_keyprefix": f"{name}:"} if scenario.separation == "prefix" else {}
        self._settings = scenario.settings | {
            "broker_url": f"{broker}/{number}" if scenario.separation == "database" else broker,
            "broker_transport_options": options,
            "result_backend": backend,
            "accept_content": ["json", "pickle", "msgpack"],
            "task_default_queue": "urgent",
            "control_queue_exclusive": False,
            "worker_lost_wait": 1,
            "worker_proc_alive_timeout": WITHIN_S,
        }
        if broker.startswith("redis"):  # where a durable reply queue loses some replies
            self._settings["control_queue_durable"] = False
        self.app = Celery(set_as_current=False)
        self.app.conf.update(self._settings)
        self._ids, self._expected, self._rounds = set(), [], count()

    @property
    def patience_s(self):
        """The time limit of a wait. After a failure, the scenario only needs to end."""
        return 2 if "failures" in self.seen else WITHIN_S

    def start_worker(self, pool, slots):
        command = [sys.executable, "-m", "celery", "-A", application.__name__, "worker", "-E", "--without-mingle"]
        command += ["-l", "info", "-n", self.name, "-Q", "urgent,bulk", "-P", pool, "-c", str(slots)]
        variables = {"COMPARISON_SETTINGS": json.dumps(self._settings), "TZ": self.scenario.worker_zone}
        self._worker = subprocess.Popen(command, env=os.environ | variables, stdout=sys.stderr)

    def stop_worker(self):
        self._worker.terminate()
        self.wait("the worker exits", lambda: self._worker.poll() is not None)
        self.seen["exit status"] = self._worker.returncode

    def watch_events(self):
        def on_event(event):
            note(event["type"], event.get("uuid", event["hostname"]), hostname=event["hostname"])

        receiver = self.app.events.Receiver(self.app.connection(), handlers={"*": on_event})
        threading.Thread(target=receiver.capture, kwargs={"wakeup": False}, name="events", daemon=True).start()
        with self.app.events.default_dispatcher() as dispatcher:
            self.wait("events arrive", lambda: dispatcher.send("probe-sent") or notes("probe-sent"))

    def sign(self, task, task_id, *args, kwargs=None, **options):
        self._ids.add(task_id)
        return self.app.signature(task, args, kwargs, task_id=task_id, **options)

    def send(self, task, task_id, *args, **options):
        self.sign(task, task_id, *args, **options).delay()
        self.expect(task_id)

    def ask(self, command, **arguments):
        """Return the worker's reply to a remote control command."""
        options = {"destination": [self.name], "reply": True, "timeout": self.patience_s}
        if replies := self.app.control.broadcast(command, arguments, **options):
            return replies[0][self.name]
        self.fail(f"no reply to {command}")
        return []

    def revoke(self, task_id, terminate=False):
        self.seen[f"{task_id}: reply to revoke"] = self.ask("revoke", task_id=task_id, terminate=terminate)

    def is_ready(self, task_id):
        return self.app.backend.get_task_meta(task_id, cache=False)["status"] in states.READY_STATES

    def far_off(self):
        """Return the delays of the tasks that are scheduled for much later, in quarters of an hour."""
        delays = {each["request"]["id"]: instant(each["eta"]) - STARTED_S for each in self.ask("scheduled")}
        return {task_id: delay_s // 900 for task_id, delay_s in delays.items() if delay_s > FAR_OFF_S}

    def wait(self, what, condition):
        """Wait, and continue after a timeout, so that the report also has the other differences."""
        try:
            until(condition, what, self.patience_s, progress=lambda: len(notes("run")))
        except AssertionError:
            self.fail(f"timed out: {what}")

    def fail(self, what):
        print(f"FAILURE: {what}", file=sys.stderr)
        self.seen.setdefault("failures", []).append(what)

    def until_noted(self, kind, task_id):
        self.wait(f"{kind} of {task_id}", partial(notes, kind, task_id))

    def expect(self, task_id, condition=None):
        self._expected.append((f"{task_id} ends", condition or partial(self.is_ready, task_id)))

    def until_ended(self):
        while self._expected:
            self.wait(*self._expected.pop(0))

    def settle(self):
        """Wait for the expected tasks, and then for their signals and events, which precede the next use of a slot."""
        self.until_ended()
        with self.slots_taken():
            pass

    @contextmanager
    def slots_taken(self):
        ids = [f"slot {next(self._rounds)}" for _ in range(self.scenario.slots)]
        for task_id in ids:
            self.sign("hold", task_id).delay()
            self.until_noted("run", task_id)
        yield
        for task_id in ids:
            note("release", task_id)
        for task_id in ids:
            self.until_noted("task-succeeded", task_id)

    def observations(self):
        for task_id in self._ids:
            meta = self.app.backend.get_task_meta(task_id, cache=False)
            result = re.sub(r"Job: \d+|'pid': \d+", "", ascii(meta["result"]))
            self.seen[f"{task_id}: result"] = f"{meta['status']} {result}"
        return self.seen


def noted():
    """Return the runs, signals and events of each task. Processes and threads report the last two in any order."""
    seen = defaultdict(list)
    for task_id, details in notes("run"):
        seen[f"{task_id}: runs"].append(details)
    for task_id, details in sorted(notes("signal"), key=str):
        seen[f"{task_id}: signals"].append(details)
    for event in EVENTS:
        for task_id, details in notes(f"task-{event}"):
            # Quorate delivers a delayed message only when it is due, so one that never starts may not be received.
            is_unstarted = event == "received" and not notes("task-started", task_id)
            # Celery's gevent pool reports a terminated task as a success too, but not on Quorate.
            is_false = event == "succeeded" and any(each["terminated"] for _, each in notes("signal", task_id))
            if not (is_unstarted or is_false):
                seen[f"{task_id}: events"].append(f"{event} by {details['hostname']}")
    return seen


def play(scenario, producer, neighbor):
    producer.app.set_current()
    producer.watch_events()
    if neighbor:
        for number in range(4):
            neighbor.send("echo", f"neighbor {number}", countdown=number % 2)
    steps.purge_without_worker(producer)
    steps.queue_backlog(producer)
    producer.start_worker(scenario.pool, scenario.slots)
    if neighbor:
        neighbor.start_worker("solo", 1)
    steps.observe_backlog(producer)
    steps.purge_beside_busy_worker(producer)
    if neighbor:
        neighbor.until_ended()
        neighbor.seen["ping"] = neighbor.ask("ping")
        producer.seen["ping next door"] = producer.app.control.ping([neighbor.name], timeout=0.5)
        producer.app.control.revoke("revoked next door")
        neighbor.send("echo", "revoked next door")
        neighbor.until_ended()
        neighbor.stop_worker()
        producer.seen |= {f"neighbor's {name}": value for name, value in neighbor.observations().items()}
    for number, (step, *arguments) in enumerate(scenario.steps):
        name = f"{number:02} {step}{arguments}"
        try:
            getattr(steps, step)(producer, name, *arguments)
        except EncodeError as error:
            producer.seen[f"{name}: raises"] = ascii(error)
        except Exception as error:
            producer.fail(f"{name} raises {error!a}")
    if step != "escape":
        producer.settle()
    producer.seen["scheduled"] = producer.far_off()
    producer.stop_worker()
    producer.seen["left in the queues"] = producer.app.control.purge()
    return {name: value for name, value in (producer.observations() | noted()).items() if steps.IGNORED not in name}


def main(seed, broker, redis, database):
    scenario = generate(int(seed))
    producer, neighbor = (
        Producer(name, scenario, broker, f"{redis}/{int(database) + number}", number + 1)
        for number, name in enumerate(("shop", "neighbor"))
    )
    json.dump(play(scenario, producer, neighbor if scenario.separation else None), sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
