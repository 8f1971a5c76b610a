"""Decides the status of the unfinished tasks of a runner that has exited.

A task is *charged* if the run counts against its retry limit.

- If the runner crashed, every running task is charged (DIED), because the cause is unknown. In a process that runs one
  task at a time, this is exactly the responsible task.
- If the node killed the runner because one task ignored its timeout or blocked the event loop, only that task is
  charged, and the other running tasks are LOST. If the reason names no task, as with an expired lease, all of them are
  LOST.
- A task that finished without its result being sent is LOST and not charged. One that never started is RETURNED.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from quorate.executor.values.task import Status


@dataclass(frozen=True, slots=True, kw_only=True)
class KillReason:
    """Why the node killed a runner. `number` is the responsible task, if any, which ends with `status`."""

    number: int | None = None
    status: Status = Status.LOST
    why: str


LEASE_EXPIRED = KillReason(why="one of its tasks was still running when the lease expired")


def statuses_after_exit(
    unanswered: Iterable[int], *, last_started: int, running: Collection[int], killed: KillReason | None
) -> list[tuple[int, Status]]:
    """Return a status for each task without a reported outcome. All of the runner's messages must have been read.

    Tasks start in ascending order, and `last_started` is the highest number that started. `running` holds the numbers
    that were in the runner's slots when it exited.
    """

    def status_of(number: int) -> Status:
        if number not in running:
            return Status.LOST if number <= last_started else Status.RETURNED
        if killed is None:
            return Status.DIED
        return killed.status if killed.number == number else Status.LOST

    return [(number, status_of(number)) for number in unanswered]
