"""One node of the ledger benchmarks: a `KeyService` process that executes the commands of `node_group.py`.

Each line on standard input is a JSON command such as `{"do": "claims", "threads": 64, "seconds": 4}`. It is answered
with one line of JSON on standard output.
"""

from __future__ import annotations

import itertools
import json
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

from bench.harness.callers import closed_loop, windowed
from quorate.consensus import ConsensusError, KeyService

CLUSTER = "bench"
BLOCK_KEYS = 1 << 20  # the largest block that the ledger reserves
BATCH_KEYS = 4096
CALL_TIMEOUT_S = 10.0
READY_WITHIN_S = 60.0
NODES = 3  # for interleaved marks: a node that owns a third of the partitions marks every third key
PROBE_EVERY_S = 0.01  # the resolution of the measured failover time


class Node:
    """Implements each command as a method."""

    def __init__(self, service: KeyService) -> None:
        self._service = service
        self._probing = threading.Event()
        self._probe_times: list[tuple[float, float]] = []  # request and response time of each probe

    def dispatch(self, command: dict[str, Any]) -> dict[str, Any]:
        method: Callable[..., dict[str, Any]] = getattr(self, command.pop("do"))
        return method(**command)

    def ready(self) -> dict[str, Any]:
        self._service.wait_ready(READY_WITHIN_S)
        return {"session": self._service.session}

    def leader(self) -> dict[str, Any]:
        return {"leader": self._service.statistics().leader}

    def counts(self) -> dict[str, Any]:
        return {"executed": self._service.statistics().executed_count}

    def claims(self, threads: int, seconds: float) -> dict[str, Any]:
        """Make single claims from `threads` threads for `seconds`."""
        keys = itertools.count(self._block().start)  # `next` is atomic under the GIL, so no key is used twice

        def claim() -> None:
            self._service.claim([(next(keys), 0)], timeout_s=CALL_TIMEOUT_S)  # 0: no earlier attempt has failed

        before = self._service.statistics().commit_index
        results = closed_loop(claim, threads=threads, seconds=seconds).as_json()
        entries = self._service.statistics().commit_index - before  # concurrent calls share a Raft log entry
        return results | {"calls_per_entry": results["answered"] / max(1, entries)}

    def marks(self, window: int, seconds: float, interleaved: bool) -> dict[str, Any]:
        """Mark batches of keys as executed, with `window` calls in flight."""
        batches = self._batches(interleaved)

        def execute() -> Future[Any]:
            return self._service.execute_future(next(batches), timeout_s=CALL_TIMEOUT_S)

        results = windowed(execute, window=window, seconds=seconds)
        marked = len(results.latencies_s) * BATCH_KEYS
        return results.as_json() | {"marks_per_s": marked / results.elapsed_s}

    def probe(self) -> dict[str, Any]:
        """Start sending *probes* until `probe_end`: a claim every `PROBE_EVERY_S`, without waiting for responses."""
        self._probe_times = []
        self._probing.set()
        threading.Thread(
            target=self._probe, args=(self._block().start, self._probe_times), name="probes", daemon=True
        ).start()
        return {}

    def probed(self, since: float) -> dict[str, Any]:
        """Report the monotonic time of the first response to a probe sent after `since`, or None if there is none."""
        answered = [at for requested_at, at in list(self._probe_times) if requested_at >= since]
        return {"answered_at": min(answered, default=None)}

    def probe_end(self) -> dict[str, Any]:
        self._probing.clear()
        return {}

    def _probe(self, first_key: int, probe_times: list[tuple[float, float]]) -> None:
        for key in itertools.count(first_key):
            if not self._probing.is_set():
                return
            requested_at = time.monotonic()

            def record(future: Future[Any], requested_at: float = requested_at) -> None:
                if future.exception() is None:
                    probe_times.append((requested_at, time.monotonic()))

            self._service.claim_future([(key, 0)], timeout_s=CALL_TIMEOUT_S).add_done_callback(record)
            time.sleep(PROBE_EVERY_S)

    def _block(self) -> range:
        return self._service.reserve(BLOCK_KEYS, timeout_s=CALL_TIMEOUT_S)

    def _batches(self, interleaved: bool) -> Iterator[list[int]]:
        """Yield batches of keys forever. Like a node, reserve the next block while the current one is in use."""
        next_block = self._service.reserve_future(BLOCK_KEYS, timeout_s=CALL_TIMEOUT_S)
        while True:
            block = next_block.result(CALL_TIMEOUT_S)
            next_block = self._service.reserve_future(BLOCK_KEYS, timeout_s=CALL_TIMEOUT_S)
            # Interleaved, the block is split into three parts that each have every third key.
            step = NODES if interleaved else 1
            for part in (range(block.start + offset, block.stop, step) for offset in range(step)):
                for first in range(0, len(part) - BATCH_KEYS + 1, BATCH_KEYS):
                    yield list(part[first : first + BATCH_KEYS])


def main() -> None:
    listen, peers, directory, snapshot_every_s = sys.argv[1:]
    service = KeyService(listen, peers.split(","), directory, cluster=CLUSTER, snapshot_every_s=float(snapshot_every_s))
    service.start()
    node = Node(service)
    for line in sys.stdin:
        try:
            answer = node.dispatch(json.loads(line))
        except (ConsensusError, TimeoutError, RuntimeError) as error:
            answer = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(answer), flush=True)
    service.stop()


if __name__ == "__main__":
    main()
