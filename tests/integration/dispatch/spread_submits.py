"""Submits tasks to all partitions. Consecutive keys share a partition, so an ordinary batch reaches only one owner."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Unpack

from quorate import TaskGroup
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import Arguments, SharedOptions, new_tasks
from quorate.cluster.client.submitting.submit_errors import accepted
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import PARTITIONS


def spread_keys(client: Client, count: int) -> list[int]:
    """Reserve keys that belong to the partitions of the task topic in turn."""
    by_partition: list[list[int]] = [[] for _ in range(PARTITIONS)]
    while min(map(len, by_partition)) * PARTITIONS < count:
        for key in client.reserve(PARTITIONS * TASK_KEY_GROUP_SIZE):
            by_partition[partition_of(encode_key(key), TASK_KEY_GROUP_SIZE, PARTITIONS)].append(key)
    return [by_partition[number % PARTITIONS][number // PARTITIONS] for number in range(count)]


def submit_spread(
    client: Client, handler: str, calls: Sequence[Arguments], **options: Unpack[SharedOptions]
) -> TaskGroup:
    """Submit tasks like `Client.submit_many`, but divide them evenly among the partitions."""
    keys = spread_keys(client, len(calls))
    tasks = [replace(task, key=key) for task, key in zip(new_tasks(handler, calls, **options), keys, strict=True)]
    accepted(client.submit_tasks(tasks))
    return client.group(keys)
