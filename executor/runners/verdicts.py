"""Which tasks pay when their runner ends. A core.

What ran when the runner died of itself pays, as nothing tells which of them did it; in a process that runs one task at a time that is
exactly the culprit. When the node ended the runner because of one task (it ignored its time-out, it held the loop), only that one pays.
When a runner ended because a task outlived its lease, none pays. What had ended, but whose result was still in the runner, is LOST and
costs nothing; what never began is returned as if it had never left.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from quorate.executor.task import Status


@dataclass(frozen=True, slots=True, kw_only=True)
class KillReason:
    """The node ended the runner, or meant to. `number`: because of this task, which ends with `status`; None: because of none."""

    number: int | None
    status: Status
    why: str


LEASE_OUTLIVED = KillReason(
    number=None, status=Status.LOST, why="one of its tasks was still running when the lease expired"
)


def verdicts_on(
    unanswered: Iterable[int], *, begun: int, running: Collection[int], killed: KillReason | None
) -> list[tuple[int, Status]]:
    """A verdict for each number that was sent and not answered, after all that the runner wrote was read.

    `begun`: the highest number that the runner ever began (they begin in ascending order); `running`: those in its slots at its end.
    """
    verdicts: list[tuple[int, Status]] = []
    for number in unanswered:
        if number in running:
            if killed is None:
                status = Status.DIED
            elif killed.number == number:
                status = killed.status
            else:
                status = Status.LOST
        elif number <= begun:
            status = Status.LOST
        else:
            status = Status.RETURNED
        verdicts.append((number, status))
    return verdicts
