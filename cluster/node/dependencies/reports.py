"""Describes what a dependent waits for, for `quorate explain`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from typing import NamedTuple

from quorate.cluster.node.dependencies.verdict import Outcomes, Replace, Wait, WaitForRetry, judge
from quorate.cluster.values.dependencies import dependencies_of
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.task import TaskState, TaskStatus

NAMED_MAX = 5


class Awaited(NamedTuple):
    """The first tasks that a dependent waits for, and their number. No record of those in `unsubmitted` was found."""

    keys: Sequence[int]
    total: int
    statuses: Sequence[TaskStatus] = ()
    unsubmitted: Sequence[int] = ()


def awaited_by(envelope: Envelope, ledger: Outcomes, is_discarded: Callable[[int], bool]) -> Awaited | None:
    """Return the keys that the task waits for, or None if there are none. The caller adds their statuses."""
    dependencies = dependencies_of(envelope.options)
    while dependencies is not None:
        match judge(dependencies, ledger, is_discarded):
            case Replace(dependencies=dependencies):
                pass
            case Wait(unfinished=unfinished):
                return Awaited(list(islice(unfinished, NAMED_MAX)), len(unfinished))
            case WaitForRetry(key=key):
                return Awaited([key], 1)
            case _:
                break
    return None


def awaited_sentence(awaited: Awaited) -> str:
    named = [f"task {one.key} ({_state(one, awaited)})" for one in awaited.statuses]
    if (more := awaited.total - len(named)) > 0:
        named.append(f"{more:,} more")
    listed = " and ".join(filter(None, (", ".join(named[:-1]), named[-1])))
    first = awaited.keys[0]
    if awaited.statuses[0].state is TaskState.DEAD and awaited.total == 1:
        return (
            f"the task runs after {listed}: retry that task with `quorate dead retry {first}`, or discard it to "
            "dead-letter this one too"
        )
    return f"the task runs after {listed}: see `quorate explain {first}`"


def _state(status: TaskStatus, awaited: Awaited) -> str:
    if status.key in awaited.unsubmitted:
        return "never submitted, or lost: its key was issued, but Kafka has no such task"
    if status.state is TaskState.IN_DOUBT:
        return "in doubt: an operator must resolve it"
    return status.error or status.state.value if status.state is TaskState.UNKNOWN else status.state.value
