"""Splits tasks and keys into requests that fit in one message and that a node can answer quickly."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from quorate.cluster.rpc import wire
from quorate.cluster.values.similar_tasks import must_arrive_in_order, select, sizes_of
from quorate.cluster.values.task import NewTask
from quorate.cluster.values.views import DeadFilter
from quorate.executor.internal_api import MESSAGE_BYTES_MAX

CONCURRENT_CALLS = 3  # per bulk submit: one being built, one in transit and one being answered
KEYS_BLOCK = 64  # keys that a client reserves per Raft round trip; those left when it exits are never used


def key_parts(keys: Sequence[int]) -> list[list[int]]:
    return [list(keys[start : start + wire.TASKS_MAX]) for start in range(0, len(keys), wire.TASKS_MAX)]


def job_filters(dependencies: Sequence[int], keys: Sequence[int]) -> list[DeadFilter]:
    """Return the selections with which dead tasks are retried after their `dependencies`, each task once."""
    return [DeadFilter(keys=tuple(part)) for part in key_parts(list(dict.fromkeys([*dependencies, *keys])))]


def submit_parts(tasks: Sequence[NewTask]) -> list[Sequence[NewTask]]:
    """Split tasks into parts for concurrent calls, so that one is built while a node processes another.

    Tasks with an order key or a debounce key must arrive in order, so they stay in one part.
    """
    if must_arrive_in_order(tasks):
        return [tasks]
    return [tasks[start : start + wire.TASKS_MAX] for start in range(0, len(tasks), wire.TASKS_MAX)]


def indexes_that_fit(tasks: Sequence[NewTask], indexes: Sequence[int]) -> list[int]:
    """Return the leading `indexes` whose tasks fit in one message, at least one.

    A quarter of the message is left for names and framing.
    """
    totals = list(accumulate(sizes_of(select(tasks, indexes[: wire.TASKS_MAX]))))
    return list(indexes[: max(1, bisect_right(totals, MESSAGE_BYTES_MAX * 3 // 4))])
