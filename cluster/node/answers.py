"""What a node answers to applications and operators, each by the part that knows (pure): it takes new tasks (`submits.py`), says where
tasks are (`tasks.py`), shows the parts (`views.py`), and carries out what operators decide.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.node.cancels import Cancels
from quorate.cluster.node.changes import OperatorChanges
from quorate.cluster.node.dead import DeadTasks
from quorate.cluster.node.delayed_tasks import DelayedTasks
from quorate.cluster.node.doubts import Doubts
from quorate.cluster.node.explanations import Explanations
from quorate.cluster.node.handlers import NodeHandlers
from quorate.cluster.node.history import TaskHistory
from quorate.cluster.node.missing_handlers import MissingHandlers
from quorate.cluster.node.runs import NodeRuns
from quorate.cluster.node.schedules import Schedules
from quorate.cluster.node.submits import Submits
from quorate.cluster.node.tasks import NodeTasks
from quorate.cluster.node.views import NodeViews
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import Cancellation, NewTask, OutputView, Submitted, TaskCounts, TaskStatus
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    ExplainView,
    HandlersView,
    HistoryPage,
    LabelView,
    LanesView,
    LimitsView,
    MachineView,
    MemberView,
    NodeView,
    OvertakenPage,
    ResolvedView,
    RunsView,
    SchedulesPage,
    SettledPage,
    TaskFilter,
)
from quorate.consensus import KeyService


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerParts:
    keys: KeyService
    submits: Submits
    tasks: NodeTasks
    cancels: Cancels
    dead: DeadTasks
    delayed: DelayedTasks
    doubts: Doubts
    history: TaskHistory
    explanations: Explanations
    views: NodeViews
    runs: NodeRuns
    changes: OperatorChanges
    handlers: NodeHandlers
    missing: MissingHandlers
    schedules: Schedules


class NodeAnswers:
    """What the server and embedders ask, once the node has started. Thread-safe. `submit` and `reserve` raise `Unavailable` when the group
    has no majority or Kafka does not answer within `timeout_s`; nothing else escapes. Errors of single tasks are in their `Submitted`."""

    _by: AnswerParts

    def _answer_by(self, parts: AnswerParts) -> None:
        self._by = parts

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        return self._by.submits.submit(tasks, timeout_s=timeout_s)

    def reserve(self, count: int, *, timeout_s: float) -> range:
        return self._by.submits.reserve(count, timeout_s=timeout_s)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        return self._by.tasks.status(keys, with_result=with_result, timeout_s=timeout_s)

    def count(self, keys: Sequence[range]) -> tuple[TaskCounts, Sequence[int]]:
        """-> in which states these tasks are, and the keys of those that are not executed. Ranges rising and apart."""
        return self._by.tasks.count(keys)

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Blocks until all keys are executed on this replica or `timeout_s` is over; returns those still open."""
        return self._by.tasks.wait(keys, timeout_s=timeout_s)

    def cancel(self, keys: Sequence[int], *, is_forced: bool, timeout_s: float) -> list[Cancellation]:
        """From now on no run of these begins. What runs is interrupted, and, `is_forced`, killed if it does not heed. Raises `Unavailable`.
        Safe to repeat."""
        return self._by.cancels.cancel(keys, is_forced=is_forced, timeout_s=timeout_s)

    def output(self, key: int) -> OutputView | None:
        """None: nothing is kept of it here."""
        return self._by.tasks.output(key)

    def dead(self, chosen: DeadFilter, *, cursor: str, limit: int, with_arguments: bool, timeout_s: float) -> DeadPage:
        """The next at most `limit` of the chosen dead tasks that are open; those named by key or place in any case."""
        return self._by.dead.page(
            chosen, cursor=cursor, limit=limit, with_arguments=with_arguments, timeout_s=timeout_s
        )

    def settle_dead(
        self, verb: str, chosen: DeadFilter, *, cursor: str, limit: int, who: str, timeout_s: float
    ) -> SettledPage:
        """`verb`: "retry" or "discard". As `dead`; each is dealt with before it is told. Safe to repeat: nothing is retried twice."""
        return self._by.dead.settle(verb, chosen, cursor=cursor, limit=limit, who=who, timeout_s=timeout_s)

    def delayed(self, handler: str, *, limit: int, timeout_s: float) -> DelayedPage:
        """The tasks of `handler` ("": of all) that are not due yet, the soonest first."""
        return self._by.delayed.page(handler, limit, timeout_s)

    def doubts(self, keys: Sequence[int], *, after: int, with_tasks: bool, timeout_s: float) -> DoubtsPage:
        """All keys in doubt above `after`, a page of them, or those of `keys` that are."""
        return self._by.doubts.page(keys, after=after, with_tasks=with_tasks, timeout_s=timeout_s)

    def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str, timeout_s: float) -> list[ResolvedView]:
        """`decision`: "executed" or "retry". Raises `Refused`, `Unavailable`. Safe to repeat."""
        return self._by.doubts.resolve(keys, decision, who=who, timeout_s=timeout_s)

    def overtaken(self, *, timeout_s: float) -> OvertakenPage:
        """Possible double effects: what was marked when others had the key."""
        return self._by.doubts.overtaken(timeout_s=timeout_s)

    def history(self, chosen: TaskFilter, *, cursor: str, limit: int, timeout_s: float) -> HistoryPage:
        """The next at most `limit` of the chosen runs that ended lately, on whatever node, the newest first. Raises `Refused`,
        `Unavailable`."""
        return self._by.history.page(chosen, cursor=cursor, limit=limit, timeout_s=timeout_s)

    def explain(self, key: int, *, utc_offset_s: int, timeout_s: float) -> ExplainView:
        """Where this task is, and why it does not run, or ran twice: in sentences, with the time of a clock so far east of UTC. Raises
        `Refused`, `Unavailable`."""
        return self._by.explanations.explain(key, utc_offset_s=utc_offset_s, timeout_s=timeout_s)

    def view(self) -> NodeView:
        return self._by.views.node()

    def machine(self, *, timeout_s: float) -> MachineView:
        """Disks, clock, limits, brokers: what this node finds around itself."""
        return self._by.views.machine(self._by.handlers.view().sources, timeout_s=timeout_s)

    def members(self) -> list[MemberView]:
        return self._by.views.members()

    def session_ended(self, node: str, session: int, *, timeout_s: float) -> None:
        """The process of member `node` that had this session is gone, and all that it ran: its claims may be taken over. Raises `Refused`
        while this node has a link to it, `Unavailable`. Safe to repeat."""
        self._by.changes.session_ended(node, session, timeout_s)

    def lanes(self, *, with_reasons: bool) -> LanesView:
        return self._by.views.lanes(with_reasons=with_reasons)

    def runs(self, *, after_ms: int) -> RunsView:
        """With the periods of the last hour that began later than `after_ms`."""
        return self._by.runs.view(after_ms)

    def labels(self) -> list[LabelView]:
        """All rows that the cluster knows, as this node's replica has them."""
        return self._by.views.labels()

    def handlers(self) -> HandlersView:
        return self._by.missing.shown(self._by.handlers.view())

    def reload_handlers(self, name: str) -> HandlersView:
        """Of one source, or of all (""). Raises `Refused` if there is none."""
        return self._by.missing.shown(self._by.handlers.reload(name))

    def rename_handler(self, old: str, new: str, *, who: str, timeout_s: float) -> HandlersView:
        """What waits for `old`, which no node has, and what still comes under this name, runs as `new`; "": not any more. Raises `Refused`,
        `Unavailable`. Safe to repeat."""
        self._by.missing.rename(old, new, who=who, timeout_s=timeout_s)
        return self.handlers()

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """The next submit with this value is a new task. -> the task that had it, 0 if none. Raises `Refused` if that one has not ended,
        `Unavailable`. Safe to repeat."""
        return self._by.changes.free_unique(value, who=who, timeout_s=timeout_s)

    def await_majority(self, timeout_s: float) -> None:
        """Returns when this node can have a change made at once. Raises `Unavailable`."""
        self._by.changes.await_majority(timeout_s)

    def limits(self) -> LimitsView:
        return self._by.views.limits()

    def change_limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> LimitsView:
        """-> what is in force afterwards. Raises `Refused`, `Unavailable`. Safe to repeat; a repeated purge takes its later moment."""
        self._by.changes.limit(verb, subject, value, who=who, timeout_s=timeout_s)
        return self._by.views.limits()

    def add_member(self, node: str, *, timeout_s: float) -> list[str]:
        """-> the group afterwards. Raises `Refused`, `Unavailable`. Safe to repeat."""
        return self._by.changes.group(self._by.keys.add_member, node, timeout_s)

    def remove_member(self, node: str, *, timeout_s: float) -> list[str]:
        return self._by.changes.group(self._by.keys.remove_member, node, timeout_s)

    def add_schedule(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        """False: there is one with the same content. Raises `Refused` (also where the content is another one, unless it `is_replacing`),
        `Unavailable`. Safe to repeat."""
        return self._by.schedules.add(schedule, is_replacing=is_replacing, who=who, timeout_s=timeout_s)

    def change_schedule(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        """`verb`: "pause", "resume", "remove", or "run": now, as task `key`, which the caller has reserved. Raises `Refused`,
        `Unavailable`. Safe to repeat, but for a removal that had its effect."""
        self._by.schedules.change(verb, name, key=key, who=who, timeout_s=timeout_s)

    def schedules(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        """A page of all above the name `after`, or those of `names` that are there; with so many coming fire times of each."""
        return self._by.schedules.page(names, after=after, coming=coming, timeout_s=timeout_s)
