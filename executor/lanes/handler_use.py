"""How much of one handler runs on this node, and how much may: the operator's limit, the declared one, the measured one.

In processes one place counts once, however many brief tasks wait their turn in it: only one of them runs. In threads and event loops
each task counts. The measured limit guards a foreign server and so does not hold for what runs alone in a process.

A rate is kept by a bucket: each start takes one out, `rate` a second come in, and it holds what comes in a tenth of a second, one at least.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.executor.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.task import Form

BURST_S = 0.1


@dataclass(slots=True, eq=False)
class HandlerUse:
    """`limit`: by the operator or declared. `rate`: starts a second, None: any number. `holds`: a queue of it is blocked."""

    name: str
    limit: int = UNLIMITED
    running: int = 0
    is_paused: bool = False
    holds: bool = False
    rate: float | None = None
    starts: float = 1.0  # that the bucket holds
    filled_s: float = 0.0
    # In the order they came: a run must be repeatable.
    queues: list[HandlerQueue] = field(default_factory=list)

    def free(self, queue: HandlerQueue) -> int:
        """How many more of this queue may start now."""
        if self.is_paused or (self.rate is not None and self.starts < 1):
            return 0
        if queue.form is Form.PROCESS:
            return self.limit - self.running
        return min(self.limit - self.running, queue.limit - queue.running)

    @property
    def is_refilling(self) -> bool:
        """Whether it has a rate bucket that is not full yet."""
        return self.rate is not None and self.rate > 0 and self.starts < max(1.0, self.rate * BURST_S)

    def fill(self, now: float) -> None:
        """Of one with a rate. Often."""
        if self.rate is not None:
            most = max(1.0, self.rate * BURST_S)
            self.starts = min(most, self.starts + self.rate * (now - self.filled_s)) if self.filled_s else most
        self.filled_s = now

    def began(self, queue: HandlerQueue, form: Form, tasks: int) -> None:
        queue.batches += 1
        if self.rate is not None:
            self.starts -= tasks
        if form is Form.PROCESS:
            self.running += 1
        else:
            self.running += tasks
            queue.running += tasks

    def ended(self, queue: HandlerQueue, form: Form, tasks: int, *, is_whole: bool) -> None:
        """`is_whole`: with these the batch is over."""
        queue.batches -= is_whole
        if form is not Form.PROCESS:
            self.running -= tasks
            queue.running -= tasks
        elif is_whole:
            self.running -= 1
