"""The interface of everything that holds tasks back: may they start, when to look again, and why not."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator

from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reach, Reason


class Hold(ABC):
    """One thing that can keep a queue's tasks from starting.

    A hold that applies to all tenants alike needs only `reason`. The dispatcher then asks again in every round.

    A hold whose decision costs more, or differs between tenants, makes it in `allow` and remembers it for `reason`. The
    dispatcher and the lender forget such a queue, so the hold must wake it when it may start again.
    """

    @abstractmethod
    def reason(self, queue: QueueId) -> Reason | None:
        """Return why this holds the queue back, or None if it does not. Nothing may change."""

    def blocks(self, queue: QueueId) -> bool:
        """Return whether the dispatcher must skip this queue and those that differ from it only in their tenant."""
        reason = self.reason(queue)
        return reason is not None and reason.cause.reach is not Reach.TENANT

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        """Return how many of `wanted` tasks may start, now that workers are free for them."""
        return wanted

    def withholds(self, queue: QueueId, now: float, wall_ms: int) -> Reason | None:
        """Return why the queue must not be offered to other nodes either, if so."""
        reason = self.reason(queue)
        return reason if reason is not None and reason.is_everywhere else None

    def explain(self, queue: QueueId, wall_ms: int) -> Reason | None:
        """Like `reason`, but with the details that would cost too much for every queue."""
        return self.reason(queue)

    @property
    def next_poll_s(self) -> float | None:
        """When `poll` is next due, if it is."""
        return None

    def poll(self, now: float, wall_ms: int) -> None:  # noqa: B027 most holds have no timers
        """Release the queues whose time has come. This is called in every turn."""

    def review(self, wall_ms: int) -> Iterator[int]:
        """Follow changed rules, and forget the queues that were emptied. This is a part of the `Review`."""
        yield from ()
