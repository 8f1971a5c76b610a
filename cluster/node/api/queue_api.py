"""The node's API methods for listing unfinished tasks and running delayed ones early.

No single node knows all unfinished tasks, so each state is listed in its own way:

- Waiting: every node reports the unfinished offsets in its Kafka partitions, and this node reads those records.
- Running: every node reports its running tasks, and this node merges the lists.
- Delayed and retrying: this node searches the Kafka topics in which such tasks wait.

A page is flagged as incomplete if a node did not reply in time.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.node.history.history import PAGE_RUNS_MAX
from quorate.cluster.node.queues.unfinished_pages import RUNNING, WAITING, FirstTasks, Query, merged_page
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.views import DelayedPage, QueuesView, RunNowView, RunView, TaskFilter, UnfinishedPage


class QueueApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def queues(self) -> QueuesView:
        """Return the cluster's waiting and running tasks by handler, from the nodes' latest reports."""
        return self._components.backlog.queues()

    def unfinished(
        self, state: str, *, handler: str, tenant: str, with_arguments: bool, cursor: str, limit: int, timeout_s: float
    ) -> UnfinishedPage:
        """List one page of the cluster's tasks that are in a given state.

        Args:
            state: `"waiting"`, `"running"`, `"delayed"` or `"retrying"`.
            handler: A handler name, or an empty string for all handlers.
            tenant: A tenant ID, or an empty string for all tasks.
            with_arguments: Whether to include each task's arguments.
            cursor: The cursor of the previous page, or an empty string for the first page.
            limit: Maximum number of tasks.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks, and the cursor for the next page.

        Raises:
            Refused: The state or cursor is invalid.
            Unavailable: Kafka did not respond in time.
        """
        query = Query.of(state, handler, tenant, with_arguments, cursor, limit)
        if state == WAITING:
            return self._waiting(query, timeout_s)
        if state == RUNNING:
            return self._running(query, timeout_s)
        return self._components.delayed.unfinished(query, timeout_s)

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
        return self._components.delayed.page(handler, limit, timeout_s)

    def search_delayed(self, handler: str, error: str, *, limit: int, timeout_s: float) -> DelayedPage:
        """List tasks that are not due yet, for this node's web UI.

        Args:
            handler: A handler name, or an empty string for all handlers.
            error: A case-insensitive substring of the last error or its traceback, or an empty string.
            limit: Maximum number of tasks. Unlike in `delayed`, it need not fit into one message.
            timeout_s: Deadline in seconds.

        Returns:
            The tasks, as from `delayed`.

        Raises:
            Unavailable: Kafka did not respond in time.
        """
        return self._components.delayed.search(handler, error, limit, timeout_s)

    def run_now(self, keys: Sequence[int], *, who: str, timeout_s: float) -> list[RunNowView]:
        """Make delayed tasks and retries due immediately.

        The call is not idempotent. If a task has run and failed since an earlier call, its next retry becomes due too.

        Args:
            keys: The task keys.
            who: Name of the operator, for the log.
            timeout_s: Deadline in seconds.

        Returns:
            The result for each task.
        """
        return self._components.early.run_now(keys, who=who, timeout_s=timeout_s)

    def _recent_tenants(self, timeout_s: float) -> set[str]:
        """Return the tenants of the first running and waiting tasks and the latest runs. The ledger has only digests."""
        tasks, runs = list(self._running(Query(RUNNING), timeout_s / 3).tasks), list[RunView]()
        with suppress(Unavailable):  # limits must remain visible while Kafka is down
            runs += self._components.history.page(
                TaskFilter(), cursor="", limit=PAGE_RUNS_MAX, timeout_s=timeout_s / 3
            ).runs
            tasks += self._waiting(Query(WAITING), timeout_s / 3).tasks
        return ({one.description.tenant for one in tasks if one.description} | {run.tenant for run in runs}) - {""}

    def _waiting(self, query: Query, timeout_s: float) -> UnfinishedPage:
        """Ask all nodes for the offsets of their unfinished tasks, and read those that are not running from Kafka."""
        components = self._components
        # The two steps share the timeout, and leave part of it for the response.
        replies = components.peers.ask(query, timeout_s / 4).values()
        running_keys = {key for reply in replies for key in reply.running_keys}
        unfinished_offsets = [part for reply in replies for part in reply.parts]
        rows = components.waiting.read(query, unfinished_offsets, running_keys, timeout_s / 2)
        # The list is complete only if the owners of all partitions have replied.
        reported_partitions = {number for reply in replies for number in reply.owned}
        partition_count = components.partition_count()  # 0 if it is unknown
        is_complete = partition_count > 0 and len(reported_partitions) >= partition_count
        return merged_page(query, rows, is_complete=is_complete)

    def _running(self, query: Query, timeout_s: float) -> UnfinishedPage:
        """Merge the running tasks that the nodes report. The page is complete if every live node has replied."""
        components = self._components
        replies_by_node = components.peers.ask(query, timeout_s / 2)
        collector = FirstTasks(query)  # keeps only the first page of tasks after the query's cursor
        for reply in replies_by_node.values():
            collector.add(reply.tasks, reply.stop)  # `stop` is where the node cut its list short, if it did
        # A node counts as live while it has an open session in the ledger.
        live_nodes = {each.node for each in components.ledger.sessions() if each.open and not each.is_guest}
        return collector.page(is_complete=live_nodes <= replies_by_node.keys())
