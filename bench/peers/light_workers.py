"""Many workers in one process: `python -m bench.peers.light_workers ADDRESSES COUNT`.

Each has a real session, but no worker processes. Its executor reports every task as done after `RUN_S`.
"""

from __future__ import annotations

import queue
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

from quorate.cluster.worker.node_list import NodeList
from quorate.cluster.worker.worker import Worker
from quorate.executor import Capacity, ExecutorStatistics, Handler, Lane, Outcome, Status, Task, encode_value
from quorate.executor.internal_api import Access, PoolState, Profile, Snapshot

HANDLER = "light"
RUN_S, SLOTS = 0.02, 2
POOL = object()

_running: queue.SimpleQueue[tuple[float, Callable[[Sequence[Task]], None], Sequence[Task]]] = queue.SimpleQueue()


class PretendingExecutor:
    """The part of `Executor` that a worker uses. Any other method does nothing."""

    failure = None
    waiting_tasks = ()

    def __init__(self, on_outcomes: Callable[[list[Outcome]], None], **_: object) -> None:
        self.handlers = {HANDLER: Handler(name=HANDLER)}
        self._on_outcomes = on_outcomes
        self._keys: set[int] = set()

    def __getattr__(self, _: str) -> Callable[..., dict[Any, Any]]:
        return lambda *_, **__: {}

    def statistics(self) -> ExecutorStatistics:
        return ExecutorStatistics(lanes={}, handlers={}, workers=(), done=0, failed=0, died=0)

    def capacity(self) -> Capacity:
        queued = [((HANDLER, ""), len(self._keys))]
        snapshot = Snapshot({POOL: PoolState(SLOTS, SLOTS)}, queued=queued, is_accepting=True)
        return Capacity(snapshot, lambda *name: Profile(name, POOL, Lane.IO_SHORT, RUN_S))  # type: ignore[arg-type]

    def offer(self, tasks: Sequence[Task]) -> None:
        self._keys.update(task.seq for task in tasks)
        _running.put((time.monotonic() + RUN_S, self._end, tasks))

    def _end(self, tasks: Sequence[Task]) -> None:
        self._keys.difference_update(task.seq for task in tasks)
        self._on_outcomes([Outcome(task.seq, task.key, Status.DONE, encode_value(1), wall_s=RUN_S) for task in tasks])


def main(addresses: str, count: int) -> None:
    new_executor: Any = PretendingExecutor
    for number in range(count):
        nodes = NodeList(addresses, Access(), insecure=False)
        nodes.rotate(number % (addresses.count(",") + 1))
        Worker(f"light{number}", nodes, Access(), new_executor).start()
    while True:
        due_s, end, tasks = _running.get()
        time.sleep(max(0.0, due_s - time.monotonic()))
        end(tasks)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
