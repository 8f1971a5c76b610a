"""A real executor that is fed by `capacity`, as a node's dispatcher feeds it."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.executor import Executor, Limits, Outcome, Status, Task, decode_value, encode_arguments

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

WAIT_S = 30.0

HANDLERS = """
import asyncio, os, time
from quorate.executor import handler

@handler
def nothing(): pass

@handler
def block(path):
    while not os.path.exists(path): time.sleep(0.005)

@handler
def meet(folder, count):
    # Waits until `count` tasks have started, and returns when this one ran.
    start = time.monotonic()
    open(os.path.join(folder, str(start)), "w").close()
    while len(os.listdir(folder)) < count: time.sleep(0.05)
    time.sleep(1)
    return [start, time.monotonic()]

@handler(lane="io-long", threads=True)
def block_thread(path):
    while not os.path.exists(path): time.sleep(0.05)

@handler
async def block_loop(path):
    while not os.path.exists(path): await asyncio.sleep(0.05)

@handler(threads=True)
def sleep_thread(): time.sleep(0.03)

@handler(max_running=2)
def limited():
    start = time.monotonic()
    time.sleep(0.001)
    return [start, time.monotonic()]
"""


class Feeder:
    """Keeps a backlog, and offers from it only after the executor has called back."""

    def __init__(self, module: str, slots: int | None = None) -> None:
        self.backlog: Counter[str] = Counter()
        self.offered: Counter[str] = Counter()
        self.arguments: dict[str, tuple[object, ...]] = {}
        self.outcomes: list[Outcome] = []
        self._woken = threading.Event()
        self.executor = Executor([module], workers=1, slots=slots, on_outcomes=self._take, on_capacity=self._woken.set)

    def _take(self, outcomes: list[Outcome]) -> None:
        self.outcomes += outcomes
        self._woken.set()

    def add(self, handler: str, count: int, *args: object) -> None:
        self.backlog[handler] += count
        self.arguments[handler] = args

    def offer(self, handler: str, count: int) -> None:
        first, arguments = self.offered.total() + 1, encode_arguments(self.arguments[handler], {})
        self.executor.offer([Task(seq, seq, 1, handler, arguments) for seq in range(first, first + count)])
        self.offered[handler] += count
        self.backlog[handler] -= count

    def feed_until(self, holds: Callable[[], object]) -> None:
        deadline_s = time.monotonic() + WAIT_S
        while True:
            self._woken.clear()
            capacity = self.executor.capacity()
            for handler in sorted(self.backlog, key=capacity.is_long):
                if count := min(self.backlog[handler], capacity.room(handler)):
                    capacity.reserve(handler, "", count)
                    self.offer(handler, count)
            self.executor.expect({(handler, ""): count for handler, count in self.backlog.items()})
            if holds():
                return
            assert self._woken.wait(deadline_s - time.monotonic()), f"the backlog is still {self.backlog}"

    def finish(self, count: int) -> None:
        self.feed_until(lambda: len(self.outcomes) >= count)
        assert Counter(outcome.status for outcome in self.outcomes) == {Status.DONE: count}


@pytest.fixture
def feeder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[Feeder]:
    (tmp_path / "fed_handlers.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(tmp_path)
    made = Feeder("fed_handlers", slots=getattr(request, "param", None))
    made.executor.start()
    yield made
    made.executor.stop(0.0)


def test_nothing_is_queued_behind_a_long_task_and_short_tasks_still_run(feeder: Feeder, tmp_path: Path) -> None:
    feeder.add("block", 3, str(tmp_path / "go"))
    feeder.feed_until(lambda: feeder.executor.capacity().is_long("block"))
    feeder.add("nothing", 300)
    feeder.finish(300)
    assert feeder.executor.use(["block"]) == {"block": (0, 1)}
    assert feeder.offered["block"] == 1
    (tmp_path / "go").touch()
    feeder.finish(303)


@pytest.mark.parametrize(("handler", "count"), [("block_thread", 10), ("block_loop", 100)])
def test_pools_start_and_grow_for_expected_tasks(feeder: Feeder, tmp_path: Path, handler: str, count: int) -> None:
    feeder.add(handler, count, str(tmp_path / "go"))
    feeder.feed_until(lambda: not feeder.backlog[handler])
    (tmp_path / "go").touch()
    feeder.finish(count)


@pytest.mark.parametrize("feeder", [4], indirect=True)
def test_a_new_blocking_handler_reaches_the_cap_and_never_exceeds_it(feeder: Feeder, tmp_path: Path) -> None:
    (started := tmp_path / "started").mkdir()
    feeder.add("meet", 9, str(started), 4)
    feeder.feed_until(lambda: len(feeder.outcomes) == 9)
    runs = [decode_value(outcome.result) for outcome in feeder.outcomes if outcome.result is not None]
    assert max(sum(start <= at_s < end for start, end in runs) for at_s, _ in runs) == 4


def test_a_new_handler_that_blocks_moves_to_threads_and_ramps_up(feeder: Feeder) -> None:
    feeder.add("sleep_thread", 100_000)
    feeder.feed_until(lambda: feeder.executor.use(["sleep_thread"])["sleep_thread"][1] >= 32)


def test_a_concurrency_limit_is_reached_and_not_exceeded(feeder: Feeder) -> None:
    peak, deadline_s = 0, time.monotonic() + WAIT_S
    while peak < 2 and time.monotonic() < deadline_s:  # tasks cannot overlap until a second worker has started
        finished = len(feeder.outcomes)
        feeder.add("limited", 400)
        feeder.finish(finished + 400)
        runs = [decode_value(outcome.result or b"") for outcome in feeder.outcomes[finished:]]
        peak = max(sum(start <= at < end for start, end in runs) for at, _ in runs)
    assert peak == 2


@pytest.mark.parametrize(("rate", "count"), [(5.0, 3), (1000.0, 500)])
def test_rate_tokens_wake_the_feeder(feeder: Feeder, rate: float, count: int) -> None:
    feeder.executor.tune(Limits(rates={"nothing": rate}))
    feeder.executor.use([])  # the limit is in force when this returns
    feeder.add("nothing", count)
    feeder.finish(count)


def test_tasks_beyond_the_capacity_are_returned(feeder: Feeder, tmp_path: Path) -> None:
    feeder.add("block", 4, str(tmp_path / "never"))
    feeder.offer("block", 4)
    feeder.feed_until(lambda: len(feeder.outcomes) == 3)
    assert [(each.seq, each.status) for each in feeder.outcomes] == [(seq, Status.RETURNED) for seq in (2, 3, 4)]


def test_resuming_a_handler_wakes_the_feeder(feeder: Feeder) -> None:
    feeder.executor.tune(Limits(paused_handlers=frozenset({"nothing"})))
    feeder.add("nothing", 0)
    feeder.feed_until(lambda: feeder.executor.capacity().room("nothing") == 0)
    feeder.add("nothing", 1)
    feeder.executor.tune(Limits())
    feeder.finish(1)
