"""Publishing survives what Celery does to its process: forking, becoming a daemon and closing every descriptor."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import make_authority, make_node_certificate
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

TOKEN = "oven-0123456789abcdef"
APPLICATION = """
import os
from celery import Celery

app = Celery("shop")
app.conf.task_default_queue = os.environ["QUEUE"]
app.conf.beat_schedule = {"tick": {"task": "shop.note", "schedule": 0.2, "args": ["tick"]}}

@app.task
def note(text):
    with open("notes", "a") as notes:
        print(text, file=notes)

for _ in range(5):  # enough to open the submit port too
    note.delay("import")
"""
NO_GRPCIO = """
import os, threading, time
before = set(os.listdir("/proc/self/fd"))
from shop import app

app.control.ping(timeout=0.1)
with app.connection_for_write() as connection:
    connection.ensure_connection(max_retries=1)
while len(os.listdir("/proc/self/task")) > threading.active_count():  # grpcio's native threads would never end
    time.sleep(0.01)
for number in set(os.listdir("/proc/self/fd")) - before:
    if os.path.exists(path := f"/proc/self/fd/{number}"):
        assert os.readlink(path).startswith("socket:"), os.readlink(path)
"""
DAEMON = """
import atexit, gc, os
from pathlib import Path

def write():
    gc.collect()
    for number in reused:
        os.write(number, b"x")
    print(os.path.getsize("reused") == len(reused) > 0)

atexit.register(lambda: is_child and write())  # after all other exit functions
from shop import app, note

app.control.ping(timeout=0.1)
if is_child := not os.fork():
    file = os.open("reused", os.O_WRONLY | os.O_CREAT)
    reused = [os.dup2(file, number) for number in range(3, 256) if Path(f"/proc/self/fd/{number}").is_socket()]
    for _ in range(5):
        note.delay("child")
    app.control.ping(timeout=0.1)
else:
    assert os.wait()[1] == 0
    note.delay("parent")
"""
GEVENT = "from gevent import monkey; monkey.patch_all()\n"
COOPERATIVE = """
import gevent, sys
from shop import app, note
from quorate.cluster.values.broadcasts import Broadcast

broadcasts = app.connection_for_write().transport.broker.broadcasts
listener = broadcasts.listener()
listener.subscribe([("green", "")])
receiving = gevent.spawn(listener.receive, 600)
gevent.joinall([gevent.spawn(note.delay, "green") for _ in range(20)], raise_error=True)
broadcasts.publish([Broadcast("green", "", b"done")])
assert receiving.get() and "grpc.experimental.gevent" not in sys.modules
"""


@pytest.fixture(scope="module")
def cluster(module_clusters):
    """Three nodes that require TLS and a token."""
    folder = module_clusters.folder
    (folder / "tokens").write_text(f"worker oven {TOKEN}\n")
    make_authority(folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_TOKEN", TOKEN)
        patch.setenv("QUORATE_CA", str(folder / "ca.crt"))
        env = {"QUORATE_API_TOKENS": str(folder / "tokens"), "QUORATE_TLS_DIR": str(folder)}
        planned = module_clusters.plan(3, env=env)
        for node in planned.plan()["nodes"]:
            make_node_certificate(folder, node["peer"])
        planned.up(2 * WITHIN_S)
        yield planned


class Shop:
    """The application in a folder of its own. The first of its broker's addresses has no node."""

    def __init__(self, cluster, folder):
        self.folder, self.started = folder, []
        (folder / "shop.py").write_text(APPLICATION)
        (folder / "notes").touch()
        url = f"quorate://{free_addresses(1)[0]},{cluster.addresses}"
        self._env = os.environ | {"CELERY_BROKER_URL": url, "QUEUE": folder.name, "C_FORCE_ROOT": "1"}

    def start(self, *words, **options):
        command = [sys.executable, *words]
        self.started.append(
            subprocess.Popen(command, cwd=self.folder, env=self._env, start_new_session=True, **options)
        )
        return self.started[-1]

    def celery(self, *words):
        return self.start("-m", "celery", "-A", "shop", *words)

    def output_of(self, program):
        process = self.start("-c", program, stdout=subprocess.PIPE, text=True)
        output, _ = process.communicate(timeout=2 * WITHIN_S)
        assert process.returncode == 0
        return output

    def until_noted(self, text, count):
        until(lambda: (self.folder / "notes").read_text().split().count(text) >= count, f"{count} {text} tasks ran")

    def kill(self):
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((self.folder / "beat.pid").read_text()), signal.SIGKILL)
        for process in self.started:
            with process, suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def shop(cluster, tmp_path):
    made = Shop(cluster, tmp_path)
    yield made
    made.kill()


def test_a_detached_beat_sends_tasks_after_a_publish_at_import(shop):
    shop.celery("worker", "-P", "solo")
    assert shop.celery("beat", "--detach", "--pidfile=beat.pid", "--logfile=beat.log").wait(2 * WITHIN_S) == 0
    shop.until_noted("tick", 5)


def test_an_embedded_beat_sends_tasks_after_a_publish_at_import(shop):
    shop.celery("worker", "-B", "-c", "1")
    shop.until_noted("tick", 5)


def test_a_publisher_has_no_threads_or_descriptors_of_grpcio(shop):
    shop.output_of(NO_GRPCIO)


@pytest.mark.parametrize("patch", ["", GEVENT], ids=["threads", "gevent"])
def test_a_daemon_neither_uses_nor_closes_the_descriptor_numbers_of_its_parent(shop, patch):
    assert shop.output_of(patch + DAEMON) == "True\n"


def test_calls_block_only_their_greenlet(shop):
    shop.output_of(GEVENT + COOPERATIVE)


def test_a_publisher_moves_on_when_its_node_falls_silent(shop, cluster):
    program = "import sys; from shop import note\nfor line in sys.stdin: note.delay('moved'); print(flush=True)"
    publisher = shop.start("-c", program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def publish():
        publisher.stdin.write(b"\n")
        assert publisher.stdout.readline()

    publish()
    for node in cluster.nodes:  # one of them is the publisher's
        os.kill(node["pid"], signal.SIGSTOP)
        try:
            publish()
        finally:
            os.kill(node["pid"], signal.SIGCONT)
    shop.celery("worker", "-P", "solo")
    shop.until_noted("moved", 4)
