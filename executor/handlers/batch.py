"""The `batch` option of a handler.

When a whole batch fails, its cause is unknown. Its tasks are repeated, and then retried in smaller batches and alone, so
that the failure ends up being counted only against a task that fails by itself.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from quorate.executor.errors import HandlerError
from quorate.executor.retries import SHARED_MAX

SIZE_MAX = 1_000  # a worker tracks its running tasks in a shared-memory table of 1,024 rows
WAIT_S_MAX = 60.0
ANY_PARAMETERS = "*args, **kwargs"  # the signature that a batch handler reports, so that any submit is accepted


@dataclass(frozen=True, slots=True, kw_only=True)
class Batch:
    """Makes a handler receive many tasks in one call, for example for bulk inserts or model inference.

    ```python
    @handler(batch=Batch(size=500, wait_s=0.2))
    def insert_rows(calls: list[Call]) -> None: ...
    ```

    Callers still submit single tasks. The handler returns a list with a result or an exception for each `Call`, in the
    same order, or `None` if all of them succeeded without a result.

    Args:
        size: Maximum number of tasks in one call, from 1 to 1,000.
        wait_s: How long a task waits for its batch to fill, from 0 to 60 seconds.

    Raises:
        HandlerError: A value is invalid.
    """

    size: int = 100
    wait_s: float = 0.1

    def __post_init__(self) -> None:
        if type(self.size) is not int or not 1 <= self.size <= SIZE_MAX:
            raise HandlerError(f"batch: size is {self.size!r}; expected an integer from 1 to {SIZE_MAX}")
        if type(self.wait_s) not in (int, float) or not 0 <= self.wait_s <= WAIT_S_MAX:
            raise HandlerError(f"batch: wait_s is {self.wait_s!r}; expected 0 to {WAIT_S_MAX:g} seconds")


def size_after(batch: Batch, setbacks: int) -> int:
    """Return the size of the largest batch that a task with this `Task.setbacks` may join.

    After one setback, the size drops to its square root. After `SHARED_MAX` (two), the task runs alone.
    """
    if setbacks >= SHARED_MAX:
        return 1
    return math.isqrt(batch.size) if setbacks > 0 else batch.size
