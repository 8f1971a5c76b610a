"""The threads of a busy process are pinned to one core, but the programs that they start are not."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.cluster.node import core_affinity
from quorate.cluster.node.core_affinity import CoreAffinity
from quorate.executor.running.runners.fork_server_client import ForkServerClient
from tests.waiting import until

CORES = os.sched_getaffinity(0)

pytestmark = [pytest.mark.timeout(100), pytest.mark.skipif(len(CORES) < 2, reason="this machine has one core")]

WITHIN_S = 45.0


class Busy:
    """A thread that computes until `rests` is set."""

    def __init__(self) -> None:
        self.rests = threading.Event()
        self.ends = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @property
    def cores(self) -> set[int]:
        return os.sched_getaffinity(self._thread.native_id or 0)

    def _run(self) -> None:
        while not self.rests.is_set():
            sum(range(10_000))
        self.ends.wait()


@pytest.fixture
def busy() -> Iterator[Busy]:
    thread = Busy()
    yield thread
    thread.rests.set()
    thread.ends.set()


def turn_until(affinity: CoreAffinity, is_so: Callable[[], bool], pause_s: float = 0.05) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline, "it did not come true in time"
        affinity.turn()
        time.sleep(pause_s)


def test_a_busy_thread_is_pinned_until_it_is_idle(busy: Busy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core_affinity, "PIN_ABOVE", 0.2)  # a loaded machine may not give it more CPU
    monkeypatch.setattr(core_affinity, "UNPIN_BELOW", 0.1)
    affinity = CoreAffinity()
    assert busy.cores == CORES
    turn_until(affinity, lambda: len(busy.cores) == 1)
    assert os.sched_getaffinity(0) == CORES  # the main thread is not pinned
    busy.rests.set()
    turn_until(affinity, lambda: busy.cores == CORES)


def test_the_main_thread_stays_unpinned_when_the_core_changes(busy: Busy, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, *_ = sorted(CORES)
    wanted: list[int | None] = [first]  # a real change would need load on one core and then the other
    monkeypatch.setattr(core_affinity, "choose_core", lambda *_: wanted[0])
    affinity = CoreAffinity()
    for core in (first, second, first):
        wanted[0] = core
        turn_until(affinity, lambda core=core: busy.cores == {core}, pause_s=0.0)  # type: ignore[misc]
        assert os.sched_getaffinity(0) == CORES
    wanted[0] = None
    turn_until(affinity, lambda: busy.cores == CORES)


def test_a_fork_server_started_by_a_pinned_thread_uses_all_cores() -> None:
    def start() -> ForkServerClient:
        os.sched_setaffinity(0, {min(CORES)})
        return ForkServerClient()

    with ThreadPoolExecutor(1) as pool:
        server = pool.submit(start).result()
    try:
        until(lambda: os.sched_getaffinity(server.pid) == CORES, "the fork server is kept to one core", WITHIN_S)
    finally:
        server.close()
