"""The status that each node sends to the others every second, outside the Raft log.

It is JSON, so that neighboring versions can ignore what they do not know. Its size is bounded: a busy node reports only
its oldest tasks, its newest progress and its largest queues by name.

A task's *key* is its integer ID. A *lane* is a class of tasks with similar cost, such as `cpu-short`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from quorate.cluster.engine.load.backlog_counts import LaneLoad, add_counts, unfinished
from quorate.cluster.values.log.queues import IndexSummary, QueueCount
from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.cluster.values.task import ProgressView

KEYS_MAX = 500  # 10 kB per second to each peer
PROGRESS_MAX = 100
HANDLERS_MAX = 1000
PARAMETERS_CHARACTERS_MAX = 20_000  # for all handlers together; a handler that is left out accepts any call
NOTE_CHARACTERS_MAX = 100
COUNTS_BYTES_MAX = 100_000
_NO_TASKS = QueueCount("", "", DEFAULT_LANE, 0, 0, 0, 0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNews:
    """One node's status.

    Attributes:
        api: The address of its API.
        lanes: Its slots and mean run time by lane.
        in_flight: The keys that are running or queued in its executor.
        handlers: The handlers that it can run.
        absent: The handlers that its remote workers had before its restart.
        parameters: The handlers' parameters, where known.
        modules: The modules that define them.
        run_s: Their mean run times, where measured.
        running: The number of running tasks of each handler that has any.
        max_running: The concurrency limits that those handlers declare.
        max_rate: The rate limits that its handlers declare, in starts per second.
        index: The unfinished tasks in the partitions that it owns.
        delayed: The number of delayed tasks in the cluster. Only the leader reports it.
        has_waiters: Whether a caller has recently waited on it for a task to finish.
    """

    name: str = ""
    api: str = ""
    lanes: Mapping[str, LaneLoad] = field(default_factory=dict)
    in_flight: Sequence[int] = ()
    progress: Mapping[int, ProgressView] = field(default_factory=dict)
    handlers: Sequence[str] = ()
    absent: Sequence[str] = ()
    parameters: Mapping[str, str] = field(default_factory=dict)
    modules: Mapping[str, str] = field(default_factory=dict)
    run_s: Mapping[str, float] = field(default_factory=dict)
    running: Mapping[str, int] = field(default_factory=dict)
    max_running: Mapping[str, int] = field(default_factory=dict)
    max_rate: Mapping[str, float] = field(default_factory=dict)
    index: IndexSummary = field(default_factory=IndexSummary)
    delayed: int | None = None
    has_waiters: bool = False


def encode_news(news: NodeNews) -> bytes:
    """Encode a status. The "reads" field of version 0.2 is left out, so that such nodes forward no tasks here."""
    index = news.index
    data = {
        "name": news.name,
        "api": news.api,
        "waiters": news.has_waiters,
        "lanes": {lane: [load.slots, load.mean_s] for lane, load in news.lanes.items()},
        "handlers": list(news.handlers[:HANDLERS_MAX]),
        "absent": list(news.absent[:HANDLERS_MAX]),
        "parameters": _bounded(news.parameters),
        "modules": _bounded(news.modules),
        "run_s": dict(list(news.run_s.items())[:HANDLERS_MAX]),
        "running": dict(list(news.running.items())[:HANDLERS_MAX]),
        "max_running": dict(list(news.max_running.items())[:HANDLERS_MAX]),
        "max_rate": dict(list(news.max_rate.items())[:HANDLERS_MAX]),
        "index": [_bounded_counts(index.counts), list(index.partitions), index.index_bytes, index.cached_bytes],
        "delayed": news.delayed,
        "in_hand": list(news.in_flight[:KEYS_MAX]),
        "progress": [
            [key, one.done, one.total, one.note[:NOTE_CHARACTERS_MAX]]
            for key, one in list(news.progress.items())[-PROGRESS_MAX:]
        ],
    }
    return json.dumps(data, separators=(",", ":")).encode()


def _bounded(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the first entries whose names and texts fit into `PARAMETERS_CHARACTERS_MAX`."""
    included: dict[str, str] = {}
    size_left = PARAMETERS_CHARACTERS_MAX
    for name, text in parameters.items():
        size_left -= len(name) + len(text)
        if size_left < 0:
            break
        included[name] = text
    return included


def _bounded_counts(counts: Sequence[QueueCount]) -> list[QueueCount]:
    """Return the largest counts that fit, and the sum of the others for each lane, without a handler name."""
    named: list[QueueCount] = []
    rest: dict[str, QueueCount] = {}
    size_left = COUNTS_BYTES_MAX
    for one in sorted(counts, key=unfinished, reverse=True):
        if size_left > 0:
            size_left -= len(json.dumps(one))
            named.append(one)
        else:
            rest[one.lane] = add_counts(one._replace(handler="", kind=""), rest.get(one.lane, _NO_TASKS))
    return [*named, *rest.values()]


def decode_news(status: bytes) -> NodeNews:
    """Decode a status. The result is empty if the peer has just started or its status cannot be read."""
    try:
        data = json.loads(status or b"{}")
        return NodeNews(
            name=str(data.get("name", "")),
            api=str(data.get("api", "")),
            lanes={
                str(lane): LaneLoad(slots=int(slots), mean_s=float(mean_s))
                for lane, (slots, mean_s) in data.get("lanes", {}).items()
            },
            handlers=tuple(str(name) for name in data.get("handlers", ())),
            absent=tuple(str(name) for name in data.get("absent", ())),
            parameters={str(name): str(text) for name, text in data.get("parameters", {}).items()},
            modules={str(name): str(text) for name, text in data.get("modules", {}).items()},
            run_s={str(name): float(run_s) for name, run_s in data.get("run_s", {}).items()},
            running={str(name): int(count) for name, count in data.get("running", {}).items()},
            max_running={str(name): int(count) for name, count in data.get("max_running", {}).items()},
            max_rate={str(name): float(rate) for name, rate in data.get("max_rate", {}).items()},
            index=_index(*data["index"]) if "index" in data else _parked(*data.get("parked", ({}, 0))),
            delayed=None if data.get("delayed") is None else int(data["delayed"]),
            has_waiters=bool(data.get("waiters")),
            in_flight=tuple(int(key) for key in data.get("in_hand", ())),
            progress={
                int(key): ProgressView(done=float(done), total=None if total is None else float(total), note=str(note))
                for key, done, total, note in data.get("progress", ())
            },
        )
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        return NodeNews()


def _index(counts: Any, partitions: Any, index_bytes: int, cached_bytes: int, *_later: object) -> IndexSummary:
    return IndexSummary(
        counts=tuple(
            # `QueueCount` has seven numbers. Ignore any that a later version adds.
            QueueCount(str(handler), str(kind), str(lane), *map(int, numbers[:7]))
            for handler, kind, lane, *numbers in counts
        ),
        partitions=tuple(map(int, partitions)),
        index_bytes=int(index_bytes),
        cached_bytes=int(cached_bytes),
    )


def _parked(tasks: Mapping[str, int], _partitions: int) -> IndexSummary:
    """Convert the report of a version 0.2 node, which covers only the tasks of missing handlers."""
    return IndexSummary(
        counts=tuple(_NO_TASKS._replace(handler=str(name), waiting=int(count)) for name, count in tasks.items())
    )
