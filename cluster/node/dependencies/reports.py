"""Describes a task's dependencies and dependents, for `quorate explain`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import NamedTuple

from quorate.cluster.node.dependencies.job_graph import current_keys, dead_among, packed_dependencies, runs_of
from quorate.cluster.node.dependencies.links import Outcomes
from quorate.cluster.node.dependencies.verdict import Replace, Wait, WaitForRetry, judge
from quorate.cluster.values.dependencies import dependencies_of
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.task import TaskCounts, TaskState, TaskStatus
from quorate.cluster.values.views import DependenciesView, DependentsView

NAMED_MAX = 5  # in a sentence
LISTED_MAX = 20  # in a view


class Awaited(NamedTuple):
    """The first tasks that a dependent waits for, and their number. No record of those in `unsubmitted` was found."""

    keys: Sequence[int]
    total: int
    statuses: Sequence[TaskStatus] = ()
    unsubmitted: Sequence[int] = ()


def awaited_by(envelope: Envelope, ledger: Outcomes) -> Awaited | None:
    """Return the keys that the task waits for, or None if there are none. The caller adds their statuses."""
    dependencies = dependencies_of(envelope.options)
    while dependencies is not None:
        match judge(dependencies, ledger, {}):
            case Replace(dependencies=dependencies):
                pass
            case Wait(unfinished=unfinished):
                return Awaited(list(islice(unfinished, NAMED_MAX)), len(unfinished))
            case WaitForRetry(keys=keys):
                return Awaited(keys[:NAMED_MAX], len(keys))
            case _:
                break
    return None


def dependencies_view(
    envelope: Envelope, ledger: Outcomes, count: Callable[[Sequence[range]], TaskCounts]
) -> DependenciesView | None:
    """Return the states of a task's dependencies, or None if it has none."""
    if not (keys := current_keys(packed_dependencies(envelope), ledger)):
        return None
    return DependenciesView(counts=count(runs_of(keys)), dead=tuple(dead_among(keys, ledger)[:LISTED_MAX]))


def dependents_view(keys: Collection[int], *, is_complete: bool) -> DependentsView:
    return DependentsView(keys=tuple(sorted(keys)[:LISTED_MAX]), count=len(keys), is_complete=is_complete)


def awaited_sentence(awaited: Awaited) -> str:
    named = [f"task {one.key} ({_state(one, awaited)})" for one in awaited.statuses]
    if (more := awaited.total - len(named)) > 0:
        named.append(f"{more:,} more")
    listed = " and ".join(filter(None, (", ".join(named[:-1]), named[-1])))
    first = awaited.keys[0]
    if all(one.state is TaskState.DEAD for one in awaited.statuses):
        which = "that task" if awaited.total == 1 else "each of them"
        return (
            f"the task runs after {listed}: retry {which}, as with `quorate dead retry {first}`, or discard it to "
            "dead-letter this one too"
        )
    return f"the task runs after {listed}: see `quorate explain {first}`"


def _state(status: TaskStatus, awaited: Awaited) -> str:
    if status.key in awaited.unsubmitted:
        return "never submitted, or lost: its key was issued, but Kafka has no such task"
    if status.state is TaskState.IN_DOUBT:
        return "in doubt: an operator must resolve it"
    return status.error or status.state.value if status.state is TaskState.UNKNOWN else status.state.value
