"""One node of unmodified pysyncobj, driven by `bench/harness/node_group.py` with the same load as Quorate's nodes.

pysyncobj is the Raft library on which Quorate builds. A replicated method stands in for Quorate's `claim`, which takes
the exclusive right to run a task. The journal is a file, but the library never flushes it. Batching is turned off,
because by default entries are sent once per period and a caller waits for a tenth of a second.
"""

from __future__ import annotations

import itertools
import json
import sys
import time
from pathlib import Path
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from bench.harness.callers import closed_loop

CALL_TIMEOUT_S = 10.0
READY_WITHIN_S = 60.0
POLL_INTERVAL_S = 0.02


class Claims(SyncObj):  # type: ignore[misc]
    """The replicated state: a table of the tasks that have been claimed."""

    def __init__(self, listen: str, others: list[str], directory: Path) -> None:
        conf = SyncObjConf(
            appendEntriesUseBatch=False, journalFile=str(directory / "journal"), fullDumpFile=str(directory / "dump")
        )
        super().__init__(listen, others, conf)
        self._claims: dict[int, tuple[int, int]] = {}  # the holder's session and the attempt, by task key

    @replicated  # type: ignore[untyped-decorator]
    def claim(self, session: int, key: int) -> bool:
        """Give the task `key` to `session`, which identifies a node. Return False if it is already claimed."""
        if key in self._claims:
            return False
        self._claims[key] = (session, 1)
        return True


class Node:
    """Implements each command as a method. A command is a JSON line on standard input whose "do" names the method."""

    def __init__(self, claims: Claims) -> None:
        self._claims = claims

    def ready(self) -> dict[str, Any]:
        deadline = time.monotonic() + READY_WITHIN_S
        while not self._claims.isReady():
            if time.monotonic() > deadline:
                raise RuntimeError(f"pysyncobj was not ready within {READY_WITHIN_S:g} s")
            time.sleep(POLL_INTERVAL_S)
        return {}

    def leader(self) -> dict[str, Any]:
        node = self._claims._getLeader()
        return {"leader": None if node is None else node.id}

    def claims(self, threads: int, seconds: float) -> dict[str, Any]:
        """Claim new keys from `threads` threads for `seconds`, and return the rate and latencies."""
        keys = itertools.count(time.time_ns())

        def claim() -> None:
            self._claims.claim(1, next(keys), sync=True, timeout=CALL_TIMEOUT_S)

        return closed_loop(claim, threads=threads, seconds=seconds).as_json()


def main() -> None:
    listen, peers, directory = sys.argv[1:]
    Path(directory).mkdir(parents=True, exist_ok=True)
    claims = Claims(listen, [peer for peer in peers.split(",") if peer != listen], Path(directory))
    node = Node(claims)
    for line in sys.stdin:
        command = json.loads(line)
        try:
            answer = getattr(node, command.pop("do"))(**command)
        except RuntimeError as error:
            answer = {"error": str(error)}
        print(json.dumps(answer), flush=True)
    claims.destroy()


if __name__ == "__main__":
    main()
