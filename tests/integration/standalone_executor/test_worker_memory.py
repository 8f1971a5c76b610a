"""A worker's memory does not grow with the number of tasks that it has run, and only a leak gets it replaced."""

from __future__ import annotations

import random

import psutil
import pytest

from tests.integration.standalone_executor.executor_harness import ExecutorHarness

pytestmark = pytest.mark.timeout(120)

HANDLERS = """
import os, time, quorate

@quorate.handler(concurrency=1)
def take(data, buffer_bytes):
    bytes(buffer_bytes)
    return os.getpid()

@quorate.handler(concurrency=1, retry=None)
def infer(megabytes, fails):
    working = b"x" * (megabytes << 20)
    time.sleep(1.2)  # two heartbeats
    if fails:
        raise ValueError
    return os.getpid()
"""


def test_messages_of_many_sizes_do_not_fragment_the_heap(tmp_path, monkeypatch):
    (tmp_path / "uneven.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(tmp_path)
    harness, chance = ExecutorHarness(["uneven"]), random.Random(1)

    def anonymous_bytes_after(tasks):
        [pid] = {harness.value("take", bytes(chance.randrange(500, 1600)), 1_000_000) for _ in range(tasks)}
        memory = psutil.Process(pid).memory_info()
        return memory.rss - memory.shared

    try:
        before = anonymous_bytes_after(100)
        assert anonymous_bytes_after(4000) - before < 400_000
    finally:
        harness.executor.stop(0.0)


def test_a_worker_that_frees_its_working_memory_is_kept(tmp_path, monkeypatch):
    (tmp_path / "working.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(tmp_path)
    harness = ExecutorHarness(["working"])
    try:
        pid = harness.value("infer", 0, False)
        assert harness.value("infer", 0, False) == harness.value("infer", 350, False) == pid
        harness.run("infer", 350, True)
        assert harness.value("infer", 0, False) == pid
    finally:
        harness.executor.stop(0.0)
