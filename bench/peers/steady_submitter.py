"""Submit tasks one by one at random times. This also runs in a peer's environment, with only the standard library.

Usage: `python -m bench.peers.steady_submitter bench.peers.NAME RATE SECONDS`
"""

from __future__ import annotations

import importlib
import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from bench.peers.counting import ORDINARY_S

THREADS = 8


def submit_steadily(submit: Callable[[float, float], object], rate: float, seconds: float) -> None:
    """Call `submit` with the arguments of `steady_task`. The tasks keep at most one slot busy on average."""
    gaps, run_s = random.Random(1), min(ORDINARY_S, 1 / rate)
    at_s = time.monotonic()
    end_s, submits = at_s + seconds, []
    with ThreadPoolExecutor(THREADS) as threads:
        while (at_s := at_s + gaps.expovariate(rate)) < end_s:
            time.sleep(max(0.0, at_s - time.monotonic()))
            submits.append(threads.submit(lambda: submit(time.time(), run_s)))
    for each in submits:
        each.result()


if __name__ == "__main__":
    submit_steadily(importlib.import_module(sys.argv[1]).submit_steady, float(sys.argv[2]), float(sys.argv[3]))
