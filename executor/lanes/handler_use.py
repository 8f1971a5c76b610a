"""Tracks one handler's running tasks against its concurrency and rate limits.

Tasks are sent to worker processes in batches. A batch in a `Form.PROCESS` worker counts once, because its tasks run one
at a time. In workers for I/O-bound tasks, each task counts. The operator's limit and the handler's declared limit
always apply. Each queue also has an adaptive limit (`queue.limit`), which protects remote services and does not apply
to `Form.PROCESS`.

The rate limit is a token bucket that holds a tenth of a second's tokens, but at least one. A *batch handler*
(`queue.batching`) runs many tasks in one call, which takes one token.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.executor.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.task import Form

BURST_S = 0.1


@dataclass(slots=True, eq=False)
class HandlerUse:
    """The limits and current usage of one handler.

    Attributes:
        limit: The lower of the operator's and the declared concurrency limit.
        has_blocked_queue: At least one of its queues has been set aside until the handler may start tasks again.
        rate: Task starts per second, or `None` without a rate limit.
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
        # A batch handler waits while it gathers tasks for its next call. A failed call is retried as many small calls,
        # in a queue with `alone` set. Those start only while no other is running, so that they cannot take all slots.
        if queue.batching is not None and (queue.is_gathering or (queue.alone and queue.batches)):
            return 0
        if queue.form is Form.PROCESS:
            return self.limit - self.running
        return min(self.limit - self.running, queue.limit - queue.running)

    @property
    def is_refilling(self) -> bool:
        """Whether it has a rate bucket that is not full yet."""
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
