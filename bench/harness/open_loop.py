"""An open-loop load generator, which submits at a steady rate regardless of responses.

Each thread makes every nth call, so a slow call delays only that thread's calls. The lateness of the calls is reported,
because a submitter that falls behind measures a lower rate. The task queues that Quorate is compared with also use this
module, so it must depend only on the standard library.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any

from bench.harness.callers import percentile

END_WITHIN_S = 60.0  # how long to wait for each thread, beyond the planned duration of the load


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadResult:
    """The result of a load.

    `per_s` is the rate of successful calls. `late` is how long after its due time a call started, and `took` is its
    duration.
    """

    count: int
    failed: int
    per_s: float
    late_p99_ms: float
    took_p50_ms: float
    took_p99_ms: float
    why: str = ""  # the `repr` of the first exception, or empty

    def as_json(self) -> dict[str, Any]:
        return asdict(self)


def open_loop(submit: Callable[[float], object], *, per_s: float, seconds: float, threads: int) -> LoadResult:
    """Call `submit` with its due time `per_s` times per second, and wait for the last call to return."""
    count = max(1, round(per_s * seconds))
    lateness: list[float] = []
    durations: list[float] = []
    failures: list[str] = []
    began = time.monotonic() + 0.05  # gives all threads time to start

    def run(first: int) -> None:
        for number in range(first, count, threads):
            due = began + number / per_s
            time.sleep(max(0.0, due - time.monotonic()))
            called = time.monotonic()
            try:
                submit(due)
            except Exception as error:
                failures.append(repr(error))
            else:
                lateness.append(called - due)
                durations.append(time.monotonic() - called)

    submitters = [
        threading.Thread(target=run, args=(number,), name=f"submitter-{number}", daemon=True)
        for number in range(min(threads, count))
    ]
    for submitter in submitters:
        submitter.start()
    for submitter in submitters:
        submitter.join(seconds + END_WITHIN_S)
    elapsed_s = time.monotonic() - began
    if not durations:
        raise RuntimeError(f"none of {count} tasks could be submitted: {failures[:1]}")
    lateness.sort()
    durations.sort()
    return LoadResult(
        count=count,
        failed=count - len(durations),
        per_s=len(durations) / max(elapsed_s, 1e-9),
        late_p99_ms=percentile(lateness, 99) * 1000,
        took_p50_ms=percentile(durations, 50) * 1000,
        took_p99_ms=percentile(durations, 99) * 1000,
        why=failures[0] if failures else "",
    )
