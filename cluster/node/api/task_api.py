"""The node's API methods for submitting, querying and cancelling tasks.

Each method delegates to a component of the node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.node.submitting.unique_lookup import key_of_unique
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.task import Cancellation, NewTask, Submitted, TaskCounts, TaskStatus

NO_QUORUM = "no quorum responded in time: try again"


class TaskApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        """Validate tasks and store them in Kafka.

        Args:
            tasks: The tasks. A task without a key is given one.
            timeout_s: Deadline in seconds.

        Returns:
            One result per task, in order. A task that was rejected or not stored has the error in its result.

        Raises:
            Unavailable: The node does not own its topics yet, or new keys could not be reserved in time.
        """
        return self._components.submits.submit(tasks, timeout_s=timeout_s)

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
        return self._components.submits.keys.reserve(count, timeout_s=timeout_s)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        """Look up the state of tasks.

        Args:
            keys: The task keys.
            with_result: Whether to include the results of finished tasks.
            timeout_s: Deadline in seconds.

        Returns:
            One status per key, in order.

        Raises:
            Unavailable: The node is starting, and cannot yet tell whether a key was issued.
        """
        timeout_s = self._components.gate.await_keys(keys, self._components.ledger.high_water(), timeout_s)
        return self._components.tasks.status(keys, with_result=with_result, timeout_s=timeout_s)

    def describe(self, statuses: Sequence[TaskStatus], *, timeout_s: float) -> list[TaskStatus]:
        """Search for the descriptions of tasks.

        Args:
            statuses: The result of `status`.
            timeout_s: Deadline in seconds.

        Returns:
            The statuses, with the descriptions that were found in time.
        """
        return self._components.explanations.describe(statuses, timeout_s=timeout_s)

    def find_unique(self, value: str, *, timeout_s: float) -> int:
        """Look a task up by its idempotency key.

        Args:
            value: The unique value.
            timeout_s: Deadline in seconds.

        Returns:
            The key of the task that has the value, or 0.

        Raises:
            Unavailable: No quorum responded in time.
        """
        self._catch_up(timeout_s)
        return key_of_unique(self._components.ledger, value, wall_clock_ms())

    def find_alias(self, alias: str, *, timeout_s: float) -> int:
        """Look a task up by its alias.

        Args:
            alias: The `alias` option of a submit.
            timeout_s: Deadline in seconds.

        Returns:
            The key of the latest task with that alias, or 0.

        Raises:
            Unavailable: No quorum responded in time.
        """
        try:
            return self._components.aliases.key_of(alias, timeout_s)
        except TimeoutError:
            raise Unavailable(NO_QUORUM) from None

    def _catch_up(self, timeout_s: float) -> None:
        """Update this node's replica of the ledger, because another node may just have accepted a task."""
        try:
            self._components.ledger.barrier(timeout_s=timeout_s)
        except TimeoutError:
            raise Unavailable(NO_QUORUM) from None

    def count(self, keys: Sequence[range], *, only_finished: bool = False) -> tuple[TaskCounts, Sequence[int]]:
        """Count tasks by state.

        Args:
            keys: Ranges of task keys, in ascending order and not overlapping.
            only_finished: Count all unfinished tasks as waiting, which is faster.

        Returns:
            The counts, and the keys of the tasks that have not finished, in ascending order.
        """
        return self._components.tasks.count(keys, only_finished=only_finished)

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Wait until this node's copy of the ledger shows that the tasks have finished.

        Args:
            keys: The task keys.
            timeout_s: Deadline in seconds.

        Returns:
            The keys that were still unfinished at the deadline or when the node stopped. Empty if all tasks finished.
        """
        return self._components.tasks.wait(keys, timeout_s=timeout_s)

    def when_finished(self, keys: Sequence[int], timeout_s: float, callback: Callable[[], object]) -> None:
        """Return at once, and call `callback` when `wait` would return.

        Args:
            keys: The task keys.
            timeout_s: Deadline in seconds.
            callback: Runs once, possibly on the Raft thread, so it must neither block nor raise.
        """
        self._components.tasks.when_finished(keys, timeout_s, callback)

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
        timeout_s = self._components.gate.await_keys(keys, self._components.ledger.high_water(), timeout_s)
        return self._components.cancels.cancel(keys, is_forced=is_forced, timeout_s=timeout_s)

    def dependents(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Find the unfinished tasks that wait for these, directly or indirectly.

        Args:
            keys: The task keys.
            timeout_s: Deadline in seconds.

        Returns:
            Their keys. Each comes before those of its own dependencies.

        Raises:
            Unavailable: The search was not complete in time.
        """
        return self._components.jobs.dependents(keys, timeout_s=timeout_s)
