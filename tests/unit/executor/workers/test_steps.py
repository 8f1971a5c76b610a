"""What a coroutine is charged for, when its thread loses the core while the clocks are read."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any, cast

from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.forms.coroutine_task import MeasuredCoroutine
from quorate.executor.running.worker_process.reporting.thread_clocks import Clocks, ThreadClocks
from tests.timing import assert_fast_once

LOST_S = 0.02
WAIT_S = 0.01
# A real one would change what this process does at each fork.
ORIGIN = cast(ForkGuard, SimpleNamespace(is_child=False))


class TornClocks(ThreadClocks):
    """Each time that they are read, the kernel first gives the core to others just after it was asked, as it does on a busy machine."""

    def __init__(self) -> None:
        super().__init__()
        self._lost_s = 0.0
        self._is_next_torn = False

    def begin(self) -> Clocks:
        self._is_next_torn = True
        return super().begin()

    def since(self, begun: Clocks) -> Clocks:
        self._is_next_torn = True
        return super().since(begun)

    def _run_queue_s(self) -> float:
        run_queue_s = self._lost_s  # without real waits for a core, which may overlap a sleep
        if self._is_next_torn:
            self._is_next_torn = False
            started_s = time.perf_counter()
            while (lost_s := time.perf_counter() - started_s) < LOST_S:
                pass
            self._lost_s += lost_s
        return run_queue_s


async def brief() -> str:
    return "done"


async def wait_in_the_loop() -> str:
    time.sleep(WAIT_S)
    return "done"


def measure(coroutine: Coroutine[Any, Any, str]) -> MeasuredCoroutine:
    steps = MeasuredCoroutine(coroutine, ORIGIN, TornClocks())

    async def run() -> object:
        return await steps

    assert asyncio.run(run()) == "done"
    return steps


def test_reading_the_clocks_does_not_count_as_the_coroutines_time() -> None:
    def charged_s() -> float:
        steps = measure(brief())
        return max(steps.wall_s, steps.longest_s)

    assert_fast_once(charged_s, below_s=LOST_S)


def test_a_core_that_is_lost_while_the_clocks_are_read_does_not_make_a_step_seem_shorter() -> None:
    steps = measure(wait_in_the_loop())
    assert steps.longest_s >= WAIT_S
    assert steps.run_queue_s < steps.wall_s
