"""The alarms of the web UI: problems that need an operator's attention.

They are derived from the nodes' status reports.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from quorate.cluster.node.monitoring.diagnosis import diagnose
from quorate.cluster.values.log.topics import LANES
from quorate.cluster.values.views import HandlersView, LanesView, MachineView, NodeView, QueueView
from quorate.cluster.web.node_calls import NodeResponse


class Severity(StrEnum):
    """The severity of an alarm, from highest to lowest. The values are sent to the browser."""

    ERROR = "bad"  # work is blocked, or soon may be
    WARNING = "odd"  # an operator should investigate
    NOTICE = "note"  # an intended state, such as a pause


@dataclass(frozen=True, slots=True)
class Alarm:
    """One alarm. `page` names the page of the web UI that has the details, or is "" if there is none."""

    level: Severity
    text: str
    page: str


def alarms(
    nodes: Sequence[NodeResponse[NodeView]],
    lanes: Sequence[NodeResponse[LanesView]],
    handlers: HandlersView | None,
    machines: Sequence[MachineView],
    now_ms: int,
    queues: Sequence[QueueView] = (),
) -> list[Alarm]:
    """Return the alarms, most severe first.

    `nodes` has all members, with the serving node first. `quorate doctor` also uses `machines` and `queues`.
    """
    # Missing handlers have an alarm of their own.
    missing = {one.handler for one in (() if handlers is None else handlers.waiting)}
    found = [
        *_member_alarms(nodes, machines, [queue for queue in queues if queue.handler not in missing], now_ms),
        *_lane_alarms([response.value for response in lanes if response.value is not None]),
        *_task_alarms(nodes, handlers),
    ]
    return sorted(found, key=lambda alarm: list(Severity).index(alarm.level))


def _member_alarms(
    nodes: Sequence[NodeResponse[NodeView]], machines: Sequence[MachineView], queues: Sequence[QueueView], now_ms: int
) -> Iterator[Alarm]:
    views = [response.value for response in nodes if response.value is not None]
    for finding in diagnose(views, machines, datetime.fromtimestamp(now_ms / 1000, UTC), queues):
        yield Alarm(
            Severity.ERROR if finding.is_wrong else Severity.WARNING, f"{finding.about}: {finding.sentence}", ""
        )
    quorum = len(nodes) // 2 + 1
    if len(views) < len(nodes) and len(views) == quorum:
        yield Alarm(Severity.ERROR, "If one more node fails, the cluster loses its quorum.", "")


def _lane_alarms(views: Sequence[LanesView]) -> Iterator[Alarm]:
    for lane in LANES:
        if any(entry.paused for view in views for entry in view.backlog if entry.lane == lane):
            yield Alarm(Severity.NOTICE, f"Lane {lane} is paused.", "limits")


def _task_alarms(nodes: Sequence[NodeResponse[NodeView]], handlers: HandlersView | None) -> Iterator[Alarm]:
    # These counters are cluster-wide, so any node's will do.
    counters = next((response.value.counters for response in nodes if response.value is not None), {})
    if doubts := counters.get("in_doubt", 0):
        text = f"{_tasks_are(doubts)} in doubt, with an unknown outcome, until an operator decides."
        yield Alarm(Severity.WARNING, text, "doubts")
    if dead := counters.get("dead_open", 0):
        yield Alarm(
            Severity.WARNING, f"{_tasks_are(dead)} in the dead-letter queue, to be retried or discarded.", "dead"
        )
    if double_effects := counters.get("double_effects", 0):
        text = f"{double_effects:,} {'task' if double_effects == 1 else 'tasks'} may have taken effect twice."
        yield Alarm(Severity.WARNING, text, "doubts")
    for one in () if handlers is None else handlers.waiting:
        text = f"{_tasks_are(one.tasks)} queued for the handler {one.handler}, which no node has. Deploy or rename it."
        yield Alarm(Severity.WARNING, text, "handlers")


def _tasks_are(count: int) -> str:
    return "1 task is" if count == 1 else f"{count:,} tasks are"
