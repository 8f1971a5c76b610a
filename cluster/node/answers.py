"""The methods that a node offers to applications and operators (pure).

Each method delegates to a component, such as `submits.py` for new tasks, `tasks.py` for task states, `views.py` for the
node's status, and `changes.py` for operator actions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from quorate.cluster.node.code.handlers import NodeHandlers
from quorate.cluster.node.code.missing_handlers import MissingHandlers
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.schedules import Schedules
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.members.upgrade import Upgrade
from quorate.cluster.node.outcomes.cancels import Cancels
from quorate.cluster.node.outcomes.dead import DeadTasks
from quorate.cluster.node.outcomes.doubts import Doubts
from quorate.cluster.node.outcomes.explanations import Explanations
from quorate.cluster.node.outcomes.history import TaskHistory
from quorate.cluster.node.outcomes.runs import NodeRuns
from quorate.cluster.node.outcomes.tasks import NodeTasks
from quorate.cluster.node.queues.queue_answers import QueueAnswers, QueueParts
from quorate.cluster.node.submitting.submits import Submits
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
    upgrade: Upgrade
    queues: QueueParts


class NodeAnswers(QueueAnswers):
    """Base of `Node` with the methods for applications and operators. They are thread-safe, and need a started node."""

    _by: AnswerParts

    def _answer_by(self, parts: AnswerParts) -> None:
        self._by, self._queue_parts = parts, parts.queues

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        """Validate tasks and store them in Kafka.

        Args:
            tasks: The tasks. A task without a key is given one.
            timeout_s: Deadline in seconds.

        Returns:
            One result per task, in order. A task that was rejected or not stored has the error in its result.

        Raises:
            Unavailable: New keys were needed, and no quorum responded in time.
        """
        return self._by.submits.submit(tasks, timeout_s=timeout_s)

    def reserve(self, count: int, *, timeout_s: float) -> range:
        """Reserve keys for later submits.

        Args:
            count: Number of keys.
            timeout_s: Deadline in seconds.

        Returns:
            The keys, which are consecutive.

        Raises:
            Unavailable: `count` is out of range, or no quorum responded in time.
        """
        return self._by.submits.reserve(count, timeout_s=timeout_s)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        """Look up the state of tasks.

        Args:
            keys: The task keys.
            with_result: Whether to include the results of finished tasks.
            timeout_s: Deadline in seconds.

        Returns:
            One status per key, in order.
        """
        return self._by.tasks.status(keys, with_result=with_result, timeout_s=timeout_s)

    def count(self, keys: Sequence[range]) -> tuple[TaskCounts, Sequence[int]]:
        """Count tasks by state.

        Args:
            keys: Ranges of task keys, in ascending order and not overlapping.

        Returns:
            The counts, and the keys of the tasks that have not finished.
        """
        return self._by.tasks.count(keys)

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Wait until this node's copy of the ledger shows that the tasks have finished.

        Args:
            keys: The task keys.
            timeout_s: Deadline in seconds.

        Returns:
            The keys that were still unfinished at the deadline or when the node stopped. Empty if all tasks finished.
        """
        return self._by.tasks.wait(keys, timeout_s=timeout_s)

    def cancel(self, keys: Sequence[int], *, is_forced: bool, timeout_s: float) -> list[Cancellation]:
        """Cancel tasks, so that no new attempt starts and running attempts are interrupted. Safe to repeat.

        Args:
            keys: The task keys.
            is_forced: Whether to kill the worker of a task that ignores the interruption.
            timeout_s: Deadline in seconds.

        Returns:
            The result of the cancellation for each task.

        Raises:
            Unavailable: No quorum responded in time.
        """
        return self._by.cancels.cancel(keys, is_forced=is_forced, timeout_s=timeout_s)

    def output(self, key: int) -> OutputView | None:
        """Return the output that this node captured from a task.

        Args:
            key: The task key.

        Returns:
            The output, or None if this node has none.
        """
        return self._by.tasks.output(key)

    def dead(self, chosen: DeadFilter, *, cursor: str, limit: int, with_arguments: bool, timeout_s: float) -> DeadPage:
        """List one page of the dead-letter queue.

        Tasks that were already retried or discarded are included only if the filter names their key or position.

        Args:
            chosen: The filter.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of tasks.
            with_arguments: Whether to include each task's arguments.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks, and the cursor for the next page.

        Raises:
            Refused: The filter or cursor is invalid.
            Unavailable: The dead-letter queue could not be read in time.
        """
        return self._by.dead.page(
            chosen, cursor=cursor, limit=limit, with_arguments=with_arguments, timeout_s=timeout_s
        )

    def settle_dead(
        self, verb: str, chosen: DeadFilter, *, cursor: str, limit: int, who: str, timeout_s: float
    ) -> SettledPage:
        """Retry or discard one page of dead tasks. Safe to repeat: no task is retried twice.

        Args:
            verb: `"retry"` or `"discard"`.
            chosen: The filter.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of tasks.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The result for each task, and the cursor for the next page. A success is reported only after it is stored.

        Raises:
            Refused: The verb, filter or cursor is invalid.
            Unavailable: Kafka or a quorum did not respond in time.
        """
        return self._by.dead.settle(verb, chosen, cursor=cursor, limit=limit, who=who, timeout_s=timeout_s)

    def delayed(self, handler: str, *, limit: int, timeout_s: float) -> DelayedPage:
        """List tasks that are not due yet.

        Args:
            handler: A handler name, or an empty string for all handlers.
            limit: Maximum number of tasks.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks, earliest due time first, and how many of the delayed records were searched.

        Raises:
            Unavailable: Kafka did not respond in time.
        """
        return self._by.delayed.page(handler, limit, timeout_s)

    def doubts(self, keys: Sequence[int], *, after: int, with_tasks: bool, timeout_s: float) -> DoubtsPage:
        """List one page of the tasks that are in doubt.

        Args:
            keys: Include only these keys. Empty for all tasks in doubt.
            after: Include only keys above this one. Use 0 for the first page.
            with_tasks: Whether to look up each task's record in Kafka.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks in key order, and the `after` value for the next page.
        """
        return self._by.doubts.page(keys, after=after, with_tasks=with_tasks, timeout_s=timeout_s)

    def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str, timeout_s: float) -> list[ResolvedView]:
        """Resolve tasks that are in doubt. Safe to repeat.

        Args:
            keys: The task keys.
            decision: `"executed"` if the tasks took effect, or `"retry"` to run them again.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The result for each task.

        Raises:
            Refused: The decision is invalid, or the ledger rejected it.
            Unavailable: No quorum responded in time.
        """
        return self._by.doubts.resolve(keys, decision, who=who, timeout_s=timeout_s)

    def overtaken(self, *, timeout_s: float) -> OvertakenPage:
        """List possible double effects: tasks that finished after another session had taken them over.

        Args:
            timeout_s: Deadline in seconds.

        Returns:
            The possible double effects that the ledger has recorded.
        """
        return self._by.doubts.overtaken(timeout_s=timeout_s)

    def history(self, chosen: TaskFilter, *, cursor: str, limit: int, timeout_s: float) -> HistoryPage:
        """List one page of recently finished runs from all nodes.

        Args:
            chosen: The filter.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of runs.
            timeout_s: Deadline in seconds.

        Returns:
            The runs, newest first, and the cursor for the next page.

        Raises:
            Refused: The filter or cursor is invalid.
            Unavailable: Kafka did not respond in time.
        """
        return self._by.history.page(chosen, cursor=cursor, limit=limit, timeout_s=timeout_s)

    def explain(self, key: int, *, utc_offset_s: int, timeout_s: float) -> ExplainView:
        """Explain a task's state, including why it has not run yet or ran twice.

        Args:
            key: The task key.
            utc_offset_s: Time zone for the times in the explanation, in seconds east of UTC.
            timeout_s: Deadline in seconds.

        Returns:
            The task's state, the reasons for it, and its past runs.

        Raises:
            Refused: The key or the UTC offset is out of range.
            Unavailable: Kafka did not respond in time.
        """
        return self._by.explanations.explain(key, utc_offset_s=utc_offset_s, timeout_s=timeout_s)

    def view(self) -> NodeView:
        """Return this node's status, including its readiness, leader, peers and counters."""
        return replace(self._by.views.node(), upgrade_waits_for=self._by.upgrade.waits_for())

    def machine(self, *, timeout_s: float) -> MachineView:
        """Inspect this node's disk, clock, resource limits and access to Kafka, as `quorate doctor` does.

        Args:
            timeout_s: Deadline in seconds.

        Returns:
            The measurements and any problems found.
        """
        return self._by.views.machine(self._by.handlers.view().sources, timeout_s=timeout_s)

    def members(self) -> list[MemberView]:
        """Return all voters, and the non-voting nodes that are connected to this node."""
        return self._by.views.members()

    def session_ended(self, node: str, session: int, *, timeout_s: float) -> None:
        """Close the session of a node that has died, so that its claims can be taken over immediately.

        Call this only after the node's process and all of its workers have exited. Safe to repeat.

        Args:
            node: The dead node's peer address.
            session: The dead node's session number.
            timeout_s: Deadline in seconds.

        Raises:
            Refused: The session belongs to another node, or the node may still be running.
            Unavailable: No quorum responded in time.
        """
        self._by.changes.session_ended(node, session, timeout_s)

    def lanes(self, *, with_reasons: bool) -> LanesView:
        """Report the load on this node's lanes and the cluster's backlog.

        Args:
            with_reasons: Whether to include why each handler is assigned to its lane.

        Returns:
            The lanes, runners, backlog and longest-running tasks.
        """
        return self._by.views.lanes(with_reasons=with_reasons)

    def runs(self, *, after_ms: int) -> RunsView:
        """Report run statistics for this node.

        Args:
            after_ms: Include only periods that started after this Unix time in milliseconds.

        Returns:
            Totals by handler, and statistics by period for up to the last hour.
        """
        return self._by.runs.view(after_ms)

    def labels(self) -> list[LabelView]:
        """Return the cluster's lane labels from this node's copy of the ledger."""
        return self._by.views.labels()

    def handlers(self) -> HandlersView:
        """Return this node's handler sources, and the cluster's missing and renamed handlers."""
        return self._by.missing.add_to_view(self._by.handlers.view())

    def reload_handlers(self, name: str) -> HandlersView:
        """Reload handler code in new processes on this node. Remote workers are not reloaded.

        Args:
            name: The name of a handler source, or an empty string for all sources.

        Returns:
            The handler sources, as from `handlers`.

        Raises:
            Refused: No reloadable source matches the name.
        """
        return self._by.missing.add_to_view(self._by.handlers.reload(name))

    def rename_handler(self, old: str, new: str, *, who: str, timeout_s: float) -> HandlersView:
        """Send queued and future tasks of a handler that no node has to another handler. Safe to repeat.

        Args:
            old: The old handler name.
            new: The handler that should run the tasks, or an empty string to undo the rename.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The handlers after the change, as from `handlers`.

        Raises:
            Refused: A name is invalid, no node has `new`, or the rename conflicts with an existing one.
            Unavailable: No quorum responded in time.
        """
        self._by.missing.rename(old, new, who=who, timeout_s=timeout_s)
        return self.handlers()

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """Release a unique value, so that the next submit with it creates a new task. Safe to repeat.

        Args:
            value: The unique value (idempotency key).
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The key of the task that had the value, or 0 if there was none.

        Raises:
            Refused: The task that has the value has not finished.
            Unavailable: No quorum responded in time.
        """
        return self._by.changes.free_unique(value, who=who, timeout_s=timeout_s)

    def await_majority(self, timeout_s: float) -> None:
        """Wait until this node can reach a quorum.

        Args:
            timeout_s: Deadline in seconds.

        Raises:
            Unavailable: No quorum responded in time.
        """
        self._by.changes.await_majority(timeout_s)

    def limits(self) -> LimitsView:
        """Return the current limits, pauses and purges from this node's copy of the ledger."""
        return self._by.views.limits()

    def change_limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> LimitsView:
        """Set or clear a limit, or pause, resume or purge tasks.

        Safe to repeat, except that a repeated purge also covers the tasks submitted since the first one.

        Args:
            verb: `"set"`, `"clear"`, `"pause"`, `"resume"` or `"purge"`.
            subject: What the change applies to, such as `handler:NAME` or `lane:NAME`.
            value: The new limit for `"set"`, otherwise None.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The limits after the change.

        Raises:
            Refused: The verb, subject or value is invalid.
            Unavailable: No quorum responded in time.
        """
        self._by.changes.limit(verb, subject, value, who=who, timeout_s=timeout_s)
        return self._by.views.limits()

    def add_member(self, node: str, *, timeout_s: float) -> list[str]:
        """Add a voter to the Raft group. Safe to repeat.

        Args:
            node: The node's peer address, as `host:port`.
            timeout_s: Deadline in seconds.

        Returns:
            The peer addresses of the voters after the change.

        Raises:
            Refused: The address is invalid, or the group rejected the change.
            Unavailable: The change was not confirmed in time.
        """
        return self._by.changes.change_members(self._by.keys.add_member, node, timeout_s)

    def remove_member(self, node: str, *, timeout_s: float) -> list[str]:
        """Remove a voter from the Raft group. Safe to repeat.

        Args:
            node: The node's peer address, as `host:port`.
            timeout_s: Deadline in seconds.

        Returns:
            The peer addresses of the voters after the change.

        Raises:
            Refused: The address is invalid, or the group rejected the change.
            Unavailable: The change was not confirmed in time.
        """
        return self._by.changes.change_members(self._by.keys.remove_member, node, timeout_s)

    def finish_upgrade(self, *, who: str, timeout_s: float) -> list[str]:
        """Finish a rolling upgrade without waiting for old or absent nodes. Safe to repeat, but cannot be undone.

        Args:
            who: Name of the operator, for the log.
            timeout_s: Deadline in seconds.

        Returns:
            The peer addresses of the nodes that were holding up the upgrade.

        Raises:
            Refused: The leader has not been upgraded, or the upgraded voters are not a quorum.
            Unavailable: No quorum responded in time.
        """
        return self._by.upgrade.force(who=who, timeout_s=timeout_s)

    def add_schedule(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        """Create or replace a schedule. Safe to repeat.

        Args:
            schedule: The schedule.
            is_replacing: Whether to replace a different schedule with the same name.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            True if the schedule was created or replaced, or False if an identical one already exists.

        Raises:
            Refused: The schedule is invalid, or a different one has its name and `is_replacing` is false.
            Unavailable: No quorum responded in time.
        """
        return self._by.schedules.add(schedule, is_replacing=is_replacing, who=who, timeout_s=timeout_s)

    def change_schedule(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        """Pause, resume or remove a schedule, or run it now.

        Safe to repeat, except that removing a schedule a second time raises `Refused`.

        Args:
            verb: `"pause"`, `"resume"`, `"remove"` or `"run"`.
            name: The schedule's name.
            key: For `"run"`, a key from `reserve` for the new task. Ignored otherwise.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Raises:
            Refused: The verb is invalid, or there is no such schedule.
            Unavailable: No quorum responded in time.
        """
        self._by.schedules.change(verb, name, key=key, who=who, timeout_s=timeout_s)

    def schedules(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        """List one page of schedules.

        Args:
            names: Include only these schedules. Empty for all schedules.
            after: Include only names that sort after this one. Use an empty string for the first page.
            coming: Number of upcoming firing times to include for each schedule.
            timeout_s: Deadline in seconds.

        Returns:
            The schedules with their state.

        Raises:
            Unavailable: No quorum responded in time.
        """
        return self._by.schedules.page(names, after=after, coming=coming, timeout_s=timeout_s)
