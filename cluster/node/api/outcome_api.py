"""The node's API methods for the dead-letter queue, tasks in doubt, the run history and searches."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DoubtsPage,
    ExplainView,
    HistoryPage,
    OvertakenPage,
    ResolvedView,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
)
from quorate.executor.internal_api import join_zones


class OutcomeApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def dead(
        self, chosen: DeadFilter, *, cursor: str, limit: int, with_arguments: bool, timeout_s: float, newest: int = 0
    ) -> DeadPage:
        """List one page of the dead-letter queue.

        Tasks that were already retried or discarded are included only if the filter names their key or position.

        Args:
            chosen: The filter.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of tasks.
            with_arguments: Whether to include each task's arguments.
            timeout_s: Deadline in seconds.
            newest: If not 0, only this many of the newest tasks are needed. The others may then just be counted.

        Returns:
            The tasks, and the cursor for the next page.

        Raises:
            Refused: The filter or cursor is invalid.
            Unavailable: The dead-letter queue could not be read in time.
        """
        return self._components.dead.page(
            chosen, cursor=cursor, limit=limit, with_arguments=with_arguments, newest=newest, timeout_s=timeout_s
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
        return self._components.dead.settle(verb, chosen, cursor=cursor, limit=limit, who=who, timeout_s=timeout_s)

    def retry_dead(self, key: int, new_key: int, arguments: bytes, *, zones: bytes, who: str, timeout_s: float) -> None:
        """Retry one dead task with corrected arguments. Safe to repeat with the same `new_key`.

        Args:
            key: The dead task's key.
            new_key: A reserved key for the new task.
            arguments: The encoded arguments.
            zones: The encoded time zones of their datetimes, or empty.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Raises:
            Refused: The arguments do not fit the handler, or the task is not dead or was already retried or discarded.
            Unavailable: Kafka or a quorum did not respond in time.
        """
        self._components.dead.retry_corrected(key, new_key, join_zones(arguments, zones), who=who, timeout_s=timeout_s)

    def dead_dependencies(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Find the tasks in the dead-letter queue that these dead tasks run after, directly or indirectly.

        Args:
            keys: The dead tasks' keys.
            timeout_s: Deadline in seconds.

        Returns:
            Their keys. Each comes after those of its own dependencies.

        Raises:
            Unavailable: The search was not complete in time.
        """
        return self._components.jobs.dead_dependencies(keys, timeout_s=timeout_s)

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
        return self._components.doubts.page(keys, after=after, with_tasks=with_tasks, timeout_s=timeout_s)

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
        return self._components.doubts.resolve(keys, decision, who=who, timeout_s=timeout_s)

    def overtaken(self, *, timeout_s: float) -> OvertakenPage:
        """List possible double effects: tasks that finished after another session had taken them over.

        Args:
            timeout_s: Deadline in seconds.

        Returns:
            The possible double effects that the ledger has recorded.
        """
        return self._components.doubts.overtaken(timeout_s=timeout_s)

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
        return self._components.history.page(chosen, cursor=cursor, limit=limit, timeout_s=timeout_s)

    def search(self, query: TaskQuery, *, cursor: str, limit: int, timeout_s: float) -> SearchPage:
        """Find one page of tasks in any state.

        Args:
            query: What to look for.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of tasks.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks, and the cursor for the next page.

        Raises:
            Refused: The query or cursor is invalid.
            Unavailable: Kafka did not respond in time.
        """
        return self._components.search.page(query, cursor=cursor, limit=limit, timeout_s=timeout_s)

    def explain(self, key: int, *, utc_offset_s: int, timeout_s: float, with_dependents: bool = False) -> ExplainView:
        """Explain a task's state, including why it has not run yet or ran twice.

        Args:
            key: The task key.
            utc_offset_s: Time zone for the times in the explanation, in seconds east of UTC.
            timeout_s: Deadline in seconds.
            with_dependents: Whether to search for the tasks that wait for it.

        Returns:
            The task's state, the reasons for it, and its past runs.

        Raises:
            Refused: The key or the UTC offset is out of range.
            Unavailable: Kafka did not respond in time.
        """
        timeout_s = self._components.gate.await_keys([key], self._components.ledger.high_water(), timeout_s)
        return self._components.explanations.explain(
            key, utc_offset_s=utc_offset_s, with_dependents=with_dependents, timeout_s=timeout_s
        )
