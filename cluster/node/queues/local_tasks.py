"""Builds this node's reply when a node asks it for its waiting or its running tasks, or why a task waits.

For *running* tasks, the reply describes a page of the tasks that the local executor is running.

For *waiting* tasks, the reply has only the Kafka offsets of the unfinished tasks in this node's partitions, and the
asking node reads those records from Kafka. Unfinished tasks include running ones, so the reply also has the keys (IDs)
of the tasks that are running here, and the asking node leaves them out.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.queues.queue_messages import PartitionOffsets, Question, Reply, StoreHistory, Why
from quorate.cluster.node.queues.unfinished_pages import WAITING, FirstTasks, Query, parse_offsets
from quorate.cluster.node.workers.sites import Sites
from quorate.cluster.values.views import UnfinishedView

RUNNING_MAX = 50_000  # running tasks to consider, longest-running first

# These limits keep a reply below the maximum size of a message between nodes.
RUNNING_KEYS_MAX = 5000  # running tasks beyond this number cannot be left out, and so appear as waiting
OFFSETS_MAX = 6000  # in all partitions together
PARTITIONS_MAX = 200  # further partitions follow on later pages
TASKS_BYTES_MAX = 100_000  # for a page of running tasks
ARGUMENTS_BYTES_MAX = 32_000  # for the arguments of one running task


class LocalTasks:
    """Answers the queries of `peer_queries.py`. Thread-safe.

    A node answers for its workers too.
    """

    def __init__(self, sites: Sites, history: TaskHistory) -> None:
        self._history = history
        self._sites = sites
        self._flow = sites.flow

    def reply(self, query: Question) -> Reply:
        """Return this node's part of the answer. An empty `query.handler` matches every handler."""
        if isinstance(query, StoreHistory):
            self._history.flush()
            return Reply()
        if isinstance(query, Why):
            return Reply(reasons=self._sites.reasons(*query))
        if query.state == WAITING:
            running = [task.key for _, task in self._sites.longest(RUNNING_MAX) if query.handler in ("", task.handler)]
            return Reply(
                owned=self._flow.summary.partitions,
                parts=self._unfinished_offsets(query),
                running_keys=running[:RUNNING_KEYS_MAX],
            )
        # The collector keeps the first page after the cursor. Its `stop` is the first position that did not fit.
        collector = FirstTasks(query, TASKS_BYTES_MAX)
        collector.add(self._running(query))
        return Reply(tasks=collector.page().tasks, stop=collector.stop)

    def _unfinished_offsets(self, query: Query) -> list[PartitionOffsets]:
        """Return, per partition, the offsets of the matching unfinished tasks that follow the query's cursor."""
        cursor, found = parse_offsets(query.cursor), []
        for (_, number), offsets in sorted(self._flow.open_offsets(query.handler, query.tenant).items()):
            name = str(number)
            offsets.remove_range(0, cursor.get(name, 0))
            if offsets:
                found.append((name, offsets))
        included, is_truncated = found[:PARTITIONS_MAX], len(found) > PARTITIONS_MAX
        per_partition = min(query.limit, OFFSETS_MAX // max(1, len(included)))
        return [
            PartitionOffsets(
                name, list(islice(offsets, per_partition)), has_more=is_truncated or len(offsets) > per_partition
            )
            for name, offsets in included
        ]

    def _running(self, query: Query) -> Iterator[UnfinishedView]:
        """Describe the matching tasks that are running here. Large arguments are left out."""
        now_ms = wall_clock_ms()
        for (name, flow, _), task in self._sites.longest(RUNNING_MAX):
            origin = flow.tasks.origin(task.key)
            if origin is None or not query.matches(origin.queue.handler, origin.queue.tenant):
                continue
            if (envelope := flow.tasks.envelope(task.key)) is not None:
                view = query.view(task.key, envelope, origin.queue.priority)
                arguments = view.arguments if len(envelope.arguments) <= ARGUMENTS_BYTES_MAX else None
                started_ms = now_ms - int(1000 * task.running_s)
                yield replace(view, node=name, started_ms=started_ms, arguments=arguments)
