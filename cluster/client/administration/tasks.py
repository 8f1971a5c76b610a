"""The methods of `Client` for inspecting queues and tasks, and for resolving dead tasks and tasks in doubt.

`self._conversation` describes each call as steps, and `self._run` executes them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from quorate.cluster.client.administration.blocking_calls import BlockingCalls
from quorate.cluster.client.call_parts import job_filters
from quorate.cluster.client.caller import caller, local_query, utc_offset_s
from quorate.cluster.client.submitting.new_tasks import Arguments
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    ExplainView,
    HistoryPage,
    OvertakenPage,
    QueuesView,
    ResolvedView,
    RunNowView,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
    UnfinishedPage,
)

DELAYED_SHOWN = 200


class TaskMethods(BlockingCalls):
    """A base class of `Client`."""

    def queues(self) -> QueuesView:
        """Count each handler's waiting and running tasks in the whole cluster.

        On the command line, use `quorate queue counts`.

        Returns:
            A `QueuesView`, which also has the age of each queue and the reason if it is not moving.
        """
        return self._run(self._conversation.ask("Queues", self._timeout_s))

    def unfinished(
        self,
        state: str = "waiting",
        *,
        handler: str = "",
        tenant: str = "",
        with_arguments: bool = False,
        cursor: str = "",
        limit: int = 200,
    ) -> Iterator[UnfinishedPage]:
        """List the tasks in one state, from all nodes.

        Waiting tasks are listed roughly oldest first, running tasks by key, and the others by due time. The pages are
        not a snapshot: a task that changes its state in the meantime may be left out or repeated.

        On the command line, use `quorate queue list`.

        Args:
            state: `"waiting"`, `"running"`, `"delayed"` or `"retrying"`. A retry that is due is `"waiting"`.
            handler: List only this handler's tasks; all by default.
            tenant: List only the tasks with this `tenant` option; all by default.
            with_arguments: Include each task's encoded arguments.
            cursor: The `cursor` of an earlier page, to continue after it.
            limit: The maximum number of tasks per page, up to 500.

        Yields:
            One `UnfinishedPage` per request. A page can be empty without being the last.

        Raises:
            Refused: The state or cursor is invalid.
        """
        return self._pages(
            lambda at: self._conversation.unfinished(
                state, handler, tenant, with_arguments, at, limit, self._timeout_s
            ),
            cursor,
        )

    def delayed(self, handler: str = "", *, limit: int = DELAYED_SHOWN) -> DelayedPage:
        """List the tasks that are not due yet, including those waiting for a retry.

        On the command line, use `quorate queue list`.

        Args:
            handler: List only this handler's tasks; all by default.
            limit: The maximum number of tasks, up to 1,000.

        Returns:
            A `DelayedPage` with the tasks that are due soonest.
        """
        return self._run(self._conversation.ask("Delayed", self._timeout_s, handler=handler, limit=limit))

    def run_now(self, keys: Sequence[int], *, who: str | None = None) -> list[RunNowView]:
        """Make delayed tasks and retries due immediately. They do not run again at their old time.

        Pauses and limits still apply. The call is safe to repeat.

        On the command line, use `quorate queue run`.

        Args:
            keys: The tasks' keys.
            who: The name to log for the change. The default is `user@host`.

        Returns:
            One `RunNowView` per key. It has an error if the task is neither delayed nor waiting for a retry.
        """
        return self._run(self._conversation.run_now(keys, who or caller(), self._timeout_s))

    def find_unique(self, value: str) -> int:
        """Look a task up by its idempotency key.

        On the command line, use `quorate unique show`.

        Args:
            value: The `unique` option of its submit.

        Returns:
            The task's key, or 0 if the value was never submitted or its deduplication window has ended.
        """
        return self._run(self._conversation.ask("FindUnique", self._timeout_s, value=value))

    def find_alias(self, alias: str) -> int:
        """Look a task up by the ID that your application has given it, such as a Celery task ID.

        Args:
            alias: The `alias` option of its submit.

        Returns:
            The key of the latest task with that alias, or 0 if there is none or the alias has expired.
        """
        return self._run(self._conversation.ask("FindAlias", self._timeout_s, alias=alias))

    def output(self, key: int) -> OutputView | None:
        """Return the text that a task has printed and logged so far, up to its last 2 MB.

        If the task was retried, each attempt has a heading. `Client.log` has the whole log, and can follow it.

        Args:
            key: The task's key.

        Returns:
            An `OutputView`, or `None` if no output is stored.
        """
        return self._run(self._conversation.output(key))

    def search(self, query: str | TaskQuery = "", *, cursor: str = "", limit: int = 100) -> Iterator[SearchPage]:
        """Find tasks in any state: the unfinished ones, then the dead ones, then the others from the newest.

        ```python
        tasks = [task for page in client.search("4711 handler:confirm since:2d") for task in page.tasks]
        ```

        Args:
            query: Words to look for, and the terms `tag:`, `alias:`, `error:`, `handler:`, `tenant:`, `state:`,
                `parent:`, `since:` and `until:`. Pass a `TaskQuery` instead if the values come from your users.
            cursor: The `cursor` of an earlier page, to continue after it.
            limit: The maximum number of tasks per page, up to 500.

        Yields:
            One `SearchPage` per request. A page can be empty without being the last.

        Raises:
            Refused: The query or cursor is invalid.
        """
        return self._pages(self._conversation.search(local_query(query), limit, self._timeout_s), cursor)

    def history(self, chosen: TaskFilter | None = None, *, cursor: str = "", limit: int = 200) -> Iterator[HistoryPage]:
        """List recently finished runs from all nodes, newest first.

        On the command line, use `quorate tasks`.

        Args:
            chosen: Which runs to list; all by default.
            cursor: The `cursor` of an earlier page, to continue after it.
            limit: The maximum number of runs per page.

        Yields:
            One `HistoryPage` per request. A page can be empty without being the last.

        Raises:
            Refused: The filter or cursor is invalid.
        """
        return self._pages(
            lambda at: self._conversation.history(chosen or TaskFilter(), at, limit, self._timeout_s), cursor
        )

    def explain(self, key: int, *, zone_s: int | None = None, with_dependents: bool = False) -> ExplainView:
        """Explain a task's state, such as why it has not run yet or why it ran twice.

        Args:
            key: The task's key.
            zone_s: The UTC offset, in seconds, for times in the explanation. The default is this machine's.
            with_dependents: Also search the backlog, for up to two seconds, for the tasks that wait for this one.

        Returns:
            An `ExplainView` with the reasons and the task's runs in the history.
        """
        return self._run(
            self._conversation.explain(
                key, utc_offset_s() if zone_s is None else zone_s, self._timeout_s, with_dependents
            )
        )

    def dead(self, chosen: DeadFilter, *, with_arguments: bool = False, newest: int = 0) -> Iterator[DeadPage]:
        """List the tasks in the dead-letter queue that have not been retried or discarded.

        On the command line, use `quorate dead list` or `quorate dead show`.

        Args:
            chosen: Which tasks to list; `DeadFilter()` selects all. Tasks selected by key or by place (partition and
                offset in the dead-letter topic) are listed even if they have been retried or discarded.
            with_arguments: Include each task's encoded arguments.
            newest: If not 0, only this many of the newest tasks are needed. The others may then just be counted.

        Yields:
            One `DeadPage` per request.

        Raises:
            Refused: The filter is invalid.
        """
        return self._pages(
            lambda cursor: self._conversation.dead(chosen, cursor, with_arguments, self._timeout_s, newest)
        )

    def settle_dead(
        self,
        verb: str,
        chosen: DeadFilter,
        *,
        who: str | None = None,
        on_page: Callable[[SettledPage], object] | None = None,
    ) -> Iterator[SettledPage]:
        """Retry or discard tasks in the dead-letter queue, and return when all of them are done.

        It is safe to interrupt the call and call again: no task is retried twice.

        On the command line, use `quorate dead retry` or `quorate dead discard`.

        Args:
            verb: `"retry"` to submit each task again under a new key, or `"discard"`.
            chosen: Which tasks to retry or discard.
            who: The name to record for the change. The default is `user@host`.
            on_page: Called with each page as it arrives, for example to show the progress.

        Returns:
            An iterator with one `SettledPage` per request.

        Raises:
            Refused: The verb or filter is invalid.
        """
        author = who or caller()
        pages = []
        for page in self._pages(lambda at: self._conversation.settle_dead(verb, chosen, at, author, self._timeout_s)):
            pages.append(page)
            if on_page is not None:
                on_page(page)
        return iter(pages)

    def retry_dead(self, key: int, arguments: Arguments, *, who: str | None = None) -> int:
        """Retry a dead task with corrected arguments, which are validated like those of a submit.

        On the command line, use `quorate dead retry --args`.

        Args:
            key: The dead task's key.
            arguments: A sequence of positional arguments or a mapping of keyword arguments. They replace all of the
                old ones, also in the calls of an exactly-once task's check.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The key of the new task.

        Raises:
            Refused: The arguments do not fit the handler, or the task is not dead or was already retried or discarded.
        """
        return self._run(self._conversation.retry_dead(key, arguments, who or caller(), self._timeout_s))

    def dead_dependencies(self, keys: Sequence[int]) -> list[int]:
        """Find the tasks in the dead-letter queue that these dead tasks run after, directly or indirectly.

        Args:
            keys: The dead tasks' keys.

        Returns:
            The keys of those tasks. Each comes after its own dependencies.
        """
        return self._run(self._conversation.dead_dependencies(keys, self._timeout_s))

    def retry_job(
        self, keys: Sequence[int], *, who: str | None = None, on_page: Callable[[SettledPage], object] | None = None
    ) -> Iterator[SettledPage]:
        """Retry dead tasks together with their `dead_dependencies`, as `quorate dead retry --with-dependencies` does.

        It is safe to interrupt the call and call again.

        Args:
            keys: The dead tasks' keys, such as that of a job's final step.
            who: The name to record for the change. The default is `user@host`.
            on_page: Called with each page as it arrives.

        Returns:
            An iterator with one `SettledPage` per request.
        """
        filters = job_filters(self.dead_dependencies(keys), keys)
        return iter(
            [page for chosen in filters for page in self.settle_dead("retry", chosen, who=who, on_page=on_page)]
        )

    def doubts(self, keys: Sequence[int] = (), *, with_tasks: bool = False) -> Iterator[DoubtsPage]:
        """List the tasks in doubt, whose check could not determine whether their effect happened.

        On the command line, use `quorate doubt list` or `quorate doubt show`.

        Args:
            keys: List only these tasks, if they are in doubt; all by default.
            with_tasks: Also read each task's handler, arguments and attempts from Kafka.

        Yields:
            One `DoubtsPage` per request.
        """
        return self._pages(
            lambda after: self._conversation.ask(
                "Doubts", self._timeout_s, keys=keys, after=after, with_tasks=with_tasks
            ),
            0,
            "next",
        )

    def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str | None = None) -> list[ResolvedView]:
        """Record an operator's decision about tasks in doubt. The call is safe to repeat.

        On the command line, use `quorate doubt resolve`.

        Args:
            keys: The tasks' keys.
            decision: `"executed"` if the effect happened, or `"retry"` to run the tasks again.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            One `ResolvedView` per key.

        Raises:
            Refused: The decision is invalid, or a key was never issued.
        """
        return self._run(self._conversation.resolve_doubts(keys, decision, who or caller(), self._timeout_s))

    def overtaken(self) -> OvertakenPage:
        """List possible double effects: runs that were reported after their task had been claimed again.

        On the command line, use `quorate doubt overtaken`.

        Returns:
            An `OvertakenPage` with the latest 1,000, newest first.
        """
        return self._run(self._conversation.ask("Overtaken", self._timeout_s))
