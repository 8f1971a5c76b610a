"""Builds this node's reply to a query about waiting or running tasks, from its index and its executor.

The bounds keep a reply below the size limit of a message between nodes.

The *index* is the flow thread's in-memory record of the unfinished tasks in this node's partitions. Waiting tasks are
reported only by offset, and the asking node reads them from Kafka. The executor knows the running tasks. Legacy topics
are the task topics of versions 0.1 and 0.2.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import replace
from itertools import islice

from quorate.cluster.engine.outcomes.queue_messages import OpenPart, Reply
from quorate.cluster.engine.outcomes.unfinished_pages import WAITING, FirstTasks, Query, parse_offsets
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.views import UnfinishedView
from quorate.executor import Executor

RUNNING_MAX = 50_000
RUNNING_KEYS_MAX = 5000  # further running tasks are also listed as waiting
OFFSETS_MAX = 6000
PARTITIONS_MAX = 200  # the others follow on later pages
TASKS_BYTES_MAX = 100_000
ARGUMENTS_BYTES_MAX = 32_000


def partition_name(prefix: str, partition: PartitionId) -> str:
    """Return a short name for a partition: its number, preceded by the topic's own name for a legacy topic."""
    topic, number = partition
    return str(number) if topic == tasks_topic(prefix) else f"{topic.removeprefix(prefix)}.{number}"


def named_partition(prefix: str, name: str) -> PartitionId:
    """Return the partition that `partition_name` gave this name."""
    topic, _, number = name.rpartition(".")
    return prefix + topic if topic else tasks_topic(prefix), int(number)


class LocalTasks:
    """Answers the queries of `peer_queries.py`. Thread-safe. `name` is this node's name."""

    def __init__(self, name: str, prefix: str, flow: FlowThread, executor: Executor) -> None:
        self._name, self._prefix, self._flow, self._executor = name, prefix, flow, executor

    def reply(self, query: Query) -> Reply:
        if query.state == WAITING:
            running = [one.key for one in self._executor.longest(RUNNING_MAX) if query.handler in ("", one.handler)]
            return Reply(
                owned=self._flow.summary.partitions,
                parts=self._open_parts(query),
                running_keys=running[:RUNNING_KEYS_MAX],
            )
        collector = FirstTasks(query, TASKS_BYTES_MAX)
        collector.add(self._running(query))
        return Reply(tasks=collector.page().tasks, stop=collector.stop)

    def _open_parts(self, query: Query) -> list[OpenPart]:
        """Return, per partition, the offsets of the matching unfinished tasks that follow the query's cursor."""
        cursor, found = parse_offsets(query.cursor), []
        for partition, offsets in sorted(self._flow.open_offsets(query.handler, query.tenant).items()):
            name = partition_name(self._prefix, partition)
            offsets.remove_range(0, cursor.get(name, 0))
            if offsets:
                found.append((name, offsets))
        included, is_truncated = found[:PARTITIONS_MAX], len(found) > PARTITIONS_MAX
        count = min(query.limit, OFFSETS_MAX // max(1, len(included)))
        return [
            OpenPart(name, list(islice(each, count)), has_more=is_truncated or len(each) > count)
            for name, each in included
        ]

    def _running(self, query: Query) -> Iterator[UnfinishedView]:
        """Describe the matching tasks that are running here. Large arguments are left out."""
        now_ms = time.time_ns() // 1_000_000
        for one in self._executor.longest(RUNNING_MAX):
            origin = self._flow.origin(one.key)
            if origin is None or not query.matches(origin.queue.handler, origin.queue.tenant):
                continue
            if (envelope := self._flow.envelope(one.key)) is not None:
                view = query.view(one.key, envelope, origin.queue.priority)
                arguments = view.arguments if len(envelope.arguments) <= ARGUMENTS_BYTES_MAX else None
                yield replace(view, node=self._name, started_ms=now_ms - int(1000 * one.running_s), arguments=arguments)
