"""Summarizes the cluster's health from the reports of its nodes, for `quorate status`.

The cluster is healthy if every member responds and is ready, there is a leader, no task is in doubt, and neither
Kafka nor a disk holds up tasks. Dead-lettered tasks, tasks that may have taken effect twice, handlers that are
missing or cannot start, and workers that are not ready are reported but do not count against it.

A node's `peer` is its Raft address.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from quorate.cluster.values.views import NodeView, ProblemView, WorkerState, WorkerView

# The counters to report, each with the text that follows its value. Every node counts for the whole cluster, so the
# highest value is used.
COUNTED = {
    "in_doubt": "tasks are in doubt and need your decision: see `quorate doubt list`",
    "dead_open": "tasks are in the dead-letter queue: see `quorate dead list`",
    "missing_handler": "tasks are waiting for a handler that no node has: see `quorate handlers list`",
    "double_effects": "effects may have happened twice: see `quorate doubt overtaken`",
}
NO_HANDLERS = "no worker is connected to these nodes, and they have no handlers of their own"


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The summary. `ready` counts the ready nodes, `counts` has the `COUNTED` counters, and `sentences` is the text."""

    is_well: bool
    nodes: int  # the number of known members
    ready: int
    leader: str  # its name, or "" if there is no leader
    counts: dict[str, int]
    sentences: tuple[str, ...]


def health(views: Sequence[NodeView]) -> Health:
    """Summarize the cluster's health from the views of the nodes that responded."""
    members = {view.peer for view in views} | {peer.peer for view in views for peer in view.peers}
    ready = sum(view.ready for view in views)
    leader = next((view.name for view in views if view.is_leader), "")
    counts = {name: max((view.counters.get(name, 0) for view in views), default=0) for name in COUNTED}
    leader_text = f"the leader is {leader}" if leader else "there is no leader"
    problems, workers = problems_of(views), [worker for view in views for worker in view.workers]
    is_held_up = counts["in_doubt"] or any(one.is_wrong for one in problems)
    return Health(
        is_well=0 < len(members) == ready and bool(leader) and not is_held_up,
        nodes=len(members),
        ready=ready,
        leader=leader,
        counts=counts,
        sentences=(
            f"{ready} of {len(members)} nodes are ready; {leader_text}",
            *(f"{one.about}: {one.sentence}" for one in problems),
            *(f"{view.name}: {error}" for view in views for error in view.start_errors),
            *([f"{sum(one.ready for one in workers)} of {len(workers)} workers are ready"] if workers else []),
            *([NO_HANDLERS] if views and not workers and not any(view.handlers for view in views) else []),
            *unready_workers(workers),
            *(
                f"{view.name} is drained and accepts no tasks; resume it with `quorate member drain {view.peer} --undo`"
                for view in views
                if view.drain
            ),
            *ledger_loss(views),
            *(f"{counts[name]} {message}" for name, message in COUNTED.items() if counts[name]),
        ),
    )


def unready_workers(workers: Iterable[WorkerView]) -> list[str]:
    """Return a line for each worker that should take tasks but cannot run all of them."""
    unready = (one for one in workers if one.state == WorkerState.NOT_READY)
    return [f"worker {one.name} is not ready: {one.why_not_ready}" for one in unready]


def problems_of(views: Sequence[NodeView]) -> list[ProblemView]:
    """Return each problem with Kafka or a disk once, with a sentence that names the nodes that have it."""
    nodes: dict[ProblemView, list[str]] = {}
    for view in views:
        for problem in view.problems:
            nodes.setdefault(problem, []).append(view.name)
    return [replace(one, sentence=f"{one.sentence} (reported by {', '.join(names)})") for one, names in nodes.items()]


def ledger_loss(views: Sequence[NodeView]) -> tuple[str, ...]:
    """Return the lines that report a recently lost ledger and its consequences, or nothing."""
    lost_ms = max((view.ledger_lost_ms for view in views), default=0)
    if not lost_ms:
        return ()
    return (
        f"the ledger was lost, and was rebuilt from Kafka on {datetime.fromtimestamp(lost_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC:",
        "  schedules, limits, pauses, renames and unique values are gone unless a backup had them: create them again",
        "  tasks that were running start again, even at-most-once tasks; exactly-once tasks are checked first",
        "  finished tasks that Kafka has no result or history for are reported as unknown",
        "  cancellations that are not in the task history are forgotten, so those tasks will run",
    )
