"""Submits tasks to every partition. With consecutive keys, a small batch would have one partition and one owner."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from quorate.cluster.client.client import Client
from quorate.cluster.client.new_tasks import new_task
from quorate.cluster.kafka.writing.partitioner import TASKS_TOGETHER, partition_of
from quorate.cluster.values.envelope import encode_key
from quorate.cluster.values.topics import PARTITIONS


def submit_spread(client: Client, handler: str, calls: Sequence[Sequence[object]]) -> list[int]:
    """Submit one task per call, at most 256 per partition, to the partitions in turn. Return the keys."""
    unused: list[list[int]] = [[] for _ in range(PARTITIONS)]
    for key in client.reserve(4 * PARTITIONS * TASKS_TOGETHER):
        unused[partition_of(encode_key(key), TASKS_TOGETHER, PARTITIONS)].append(key)
    tasks = [replace(new_task(handler, call), key=unused[at % PARTITIONS].pop(0)) for at, call in enumerate(calls)]
    assert [answer.error for answer in client.submit_tasks(tasks)] == [None] * len(tasks)
    return [task.key for task in tasks]
