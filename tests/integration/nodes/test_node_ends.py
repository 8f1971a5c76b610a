"""A node exits when one of its threads dies, and a stuck thread cannot prevent it from exiting."""

from __future__ import annotations

import signal
import subprocess
import sys
import threading
import time

import pytest

from quorate.cluster.cli.deployment.node import EXIT_DELAY_S
from quorate.cluster.watched_thread import report_thread_crashes
from tests.integration.nodes.test_node_start import words

pytestmark = pytest.mark.slow

STUCK = """
import time
from concurrent.futures import ThreadPoolExecutor
from quorate.cluster.cli.deployment.node import _force_exit_soon
ThreadPoolExecutor().submit(time.sleep, 300)
_force_exit_soon(7)
"""

# Simulates running out of memory: a call is stuck, a thread dies, and no new thread can be started.
WITHOUT_THREADS = """
import sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from quorate.cluster.cli.entry import main

def run_out():
    sys.stdin.readline()
    threading.stack_size(1 << 60)
    raise MemoryError

ThreadPoolExecutor().submit(time.sleep, 300)
threading.Thread(target=run_out, daemon=True).start()
main()
"""
# Simulates a thread that gets a stack, but no memory for its first Python frame. Its `start` never returns.
FAILED_THREAD_START = """
import sys, threading
from quorate.cluster.cli.entry import main

class WithoutMemory(threading.Thread):
    def _bootstrap(self):
        raise MemoryError

def start_one():
    sys.stdin.readline()
    WithoutMemory(name="late").start()

threading.Thread(target=start_one, daemon=True).start()
main()
"""
# Simulates librdkafka's deadlock: the constructor of a consumer keeps the GIL, because `PyDLL` does not release it.
DEADLOCKED_CONSUMER = """
import ctypes, sys, threading
from quorate.cluster.cli.entry import main
from quorate.cluster.kafka.access import consumer_watchdog
from quorate.cluster.kafka.access.client_disposal import Consumer

class Deadlock:
    def __str__(self):
        ctypes.PyDLL(None).sleep(300)

def create_one():
    sys.stdin.readline()
    consumer_watchdog.DEADLINE_S = 1
    Consumer({"group.id": Deadlock()})

threading.Thread(target=create_one, daemon=True).start()
main()
"""
NEVER_STOPS = """
import time
from quorate.cluster.cli.deployment.node import _shutdown_watchdog
with _shutdown_watchdog(within_s=1):
    time.sleep(300)
"""


def test_an_exception_in_a_library_thread_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(threading, "excepthook", threading.excepthook)
    broken: list[BaseException] = []
    report_thread_crashes(broken.append)
    for error in (MemoryError("no room"), SystemExit(0)):

        def serve(error: BaseException = error) -> None:
            raise error

        thread = threading.Thread(target=serve)
        thread.start()
        thread.join()
    assert [str(error) for error in broken] == ["no room"]


def test_a_stopped_node_exits_despite_a_stuck_thread() -> None:
    began = time.monotonic()
    ended = subprocess.run([sys.executable, "-c", STUCK], timeout=100, check=False)
    assert ended.returncode == 7
    assert time.monotonic() - began >= EXIT_DELAY_S


@pytest.mark.parametrize(
    ("program", "logged"),
    [
        (WITHOUT_THREADS, "node_cannot_stop_in_order"),
        (FAILED_THREAD_START, "thread_not_started name=late"),
        (DEADLOCKED_CONSUMER, "in create_one"),
    ],
    ids=["for a graceful shutdown", "for a new thread", "for a Kafka consumer"],
)
def test_a_node_exits_when_it_lacks_the_memory(program, logged, kafka, topic_prefix, tmp_path):
    command = [sys.executable, "-c", program, "node", *words(tmp_path, kafka=kafka, prefix=topic_prefix)]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as node:
        try:
            assert " serves " in node.stdout.readline()
            node.stdin.close()
            assert node.wait(30) == 1
            assert any(logged in line for line in node.stderr)
        finally:
            node.kill()


def test_sigalrm_kills_a_node_whose_shutdown_hangs():
    ended = subprocess.run([sys.executable, "-c", NEVER_STOPS], timeout=100, check=False)
    assert ended.returncode == -signal.SIGALRM
