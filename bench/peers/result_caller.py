"""Runs in a peer's environment, and prints its figures for `bench.results` as JSON.

Usage: `python -m bench.peers.result_caller MODULE TASKS`. The module's `submit` returns a function that waits.
"""

import importlib
import json
import statistics
import sys
import time

WARM_UP, ROUND_TRIPS = 50, 300


def main() -> None:
    submit, tasks, times_s = importlib.import_module(sys.argv[1]).submit, int(sys.argv[2]), []
    for number in range(WARM_UP + ROUND_TRIPS):
        started = time.perf_counter()
        submit(number)()
        times_s.append(time.perf_counter() - started)
    started = time.perf_counter()
    waits = [submit(number) for number in range(tasks)]
    waits[-1]()  # only the last result is read, which favors the peer
    rate = tasks / (time.perf_counter() - started)
    print(json.dumps({"round_trip_p50_ms": 1000 * statistics.median(times_s[WARM_UP:]), "one_by_one_per_s": rate}))


if __name__ == "__main__":
    main()
