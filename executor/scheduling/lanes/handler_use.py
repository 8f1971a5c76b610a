"""Tracks one handler's running tasks against its concurrency and rate limits.

The scheduler asks `free` how many tasks may start, and sends them to a worker in one message, called a *batch*. It
reports the batch with `began`, and the finished tasks with `ended`.

How a batch counts against the concurrency limit depends on the type of worker, its `Form`:

- A `Form.PROCESS` worker runs the tasks one at a time, so the whole batch counts as one.
- The other forms are for I/O-bound tasks, and each task counts. These tasks must also stay within their queue's
  adaptive limit (`queue.limit`), which protects remote services.

In every form, a queue whose tasks start programs also has a limit on its batches (`queue.programs_max`).

The rate limit is a token bucket that holds a tenth of a second's tokens, but at least one. Each call of the handler
takes one token. That is normally one call per task, but if `queue.batching` is set, one call takes the whole batch.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.executor.scheduling.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.values.stats import AdaptiveLimit, Bottleneck
from quorate.executor.values.task import Form

BURST_S = 0.1


@dataclass(slots=True, eq=False)
class HandlerUse:
    """The limits and current usage of one handler.

    Attributes:
        limit: The lower of the operator's and the declared concurrency limit.
        has_blocked_queue: At least one of its queues has been set aside until the handler may start tasks again.
        running: The usage that counts against `limit`.
        rate: Calls per second, or `None` without a rate limit.
        refilled_at_s: When tokens were last added, or 0 if never.
        queues: The handler's queues. Subsets of its tasks that are measured separately each have their own.
    """

    name: str
    limit: int = UNLIMITED
    running: int = 0
    is_paused: bool = False
    has_blocked_queue: bool = False
    rate: float | None = None
    tokens: float = 1.0  # in the rate limit's bucket
    refilled_at_s: float = 0.0
    # A list rather than a set, to keep scheduling deterministic.
    queues: list[HandlerQueue] = field(default_factory=list)

    def free(self, queue: HandlerQueue) -> int:
        """Return how many more tasks of this queue may start now."""
        if self.is_paused or (self.rate is not None and self.tokens < 1):
            return 0
        # A handler that takes a whole batch per call has two more reasons to wait:
        # - `is_gathering`: the next batch is not full yet.
        # - `alone`: this queue retries the tasks of a failed call in many small batches. Only one of these batches may
        #   run at a time, so that they cannot occupy all workers.
        if queue.batching is not None and (queue.is_gathering or (queue.alone and queue.batches)):
            return 0
        free = min(self.limit - self.running, queue.programs_max - queue.batches)
        return free if queue.form is Form.PROCESS else min(free, queue.limit - queue.running)

    @property
    def adaptive_limit(self) -> AdaptiveLimit | None:
        """The sum of the executor's own limits that currently hold back its queues, or `None` if none does."""
        holding = []
        for queue in self.queues:
            if queue.programs_max <= queue.limit and 2 * queue.batches > queue.programs_max:
                holding.append(AdaptiveLimit(queue.programs_max, queue.programs_bottleneck))
            elif 2 * queue.running > queue.limit:
                holding.append(AdaptiveLimit(queue.limit, Bottleneck.SERVICE))
        return AdaptiveLimit(sum(each.tasks for each in holding), max(holding).bottleneck) if holding else None

    @property
    def is_refilling(self) -> bool:
        """Whether the handler has a rate limit whose token bucket is not full yet."""
        return self.rate is not None and self.rate > 0 and self.tokens < max(1.0, self.rate * BURST_S)

    def fill(self, now: float) -> None:
        """Add the tokens that have accrued since the last call."""
        if self.rate is not None:
            bucket_size = max(1.0, self.rate * BURST_S)
            self.tokens = (
                min(bucket_size, self.tokens + self.rate * (now - self.refilled_at_s))
                if self.refilled_at_s
                else bucket_size
            )
        self.refilled_at_s = now

    def began(self, queue: HandlerQueue, form: Form, tasks: int) -> None:
        """Record that a batch of `tasks` tasks has been sent to a worker."""
        queue.batches += 1
        if self.rate is not None:
            self.tokens -= tasks if queue.batching is None else 1
        if form is Form.PROCESS:
            self.running += 1
        else:
            self.running += tasks
            queue.running += tasks

    def ended(self, queue: HandlerQueue, form: Form, tasks: int, *, is_over: bool) -> None:
        """Record that tasks have ended. `is_over` means that they were the last of their batch."""
        queue.batches -= is_over
        if form is not Form.PROCESS:
            self.running -= tasks
            queue.running -= tasks
        elif is_over:
            self.running -= 1
