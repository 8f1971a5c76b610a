"""The handler of `bench.steady`. A node has $BENCH_SLOTS slots for it."""

import os

from bench.peers.counting import steady_task
from quorate import handler


@handler(concurrency=int(os.environ["BENCH_SLOTS"]))
def steady(submitted_s: float, run_s: float) -> int:
    return steady_task(submitted_s, run_s)
