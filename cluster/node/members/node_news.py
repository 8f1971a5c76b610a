"""Encodes and decodes `NodeNews`, the status that each node sends to the others every second, outside the Raft log.

The status is JSON, so that during a rolling upgrade a node can ignore the fields that it does not know. Its size is
bounded: a busy node reports only its oldest tasks and its newest progress reports. It lists the task counts of its
largest queues individually, and adds up the rest.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from itertools import accumulate
from typing import Any, NamedTuple

from quorate.cluster.node.load.backlog_counts import LaneLoad, add_counts, unfinished
from quorate.cluster.node.load.work_left import RunTotals
from quorate.cluster.values.log.queues import IndexSummary, QueueCount
from quorate.cluster.values.log.reasons import Waiting, reason_from_row, reason_to_row
from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.cluster.values.task import ProgressView
from quorate.cluster.values.views import WorkerState
from quorate.executor import HandlerError, Limit

KEYS_MAX = 500  # 10 kB per second to each peer
PROGRESS_MAX = 100
HANDLERS_MAX = 1000
# Bounds `parameters`, `modules` and `hidden`, each for all handlers together. If a handler's parameters are left out, the other
# nodes accept any arguments for it.
PARAMETERS_CHARACTERS_MAX = 20_000
NOTE_CHARACTERS_MAX = 100
COUNTS_BYTES_MAX = 100_000
LIMITS_BYTES_MAX = 40_000  # if the named limits need more, none are reported
REASONS_BYTES_MAX = 40_000
WORKERS_BYTES_MAX = 80_000
_NO_TASKS = QueueCount("", "", DEFAULT_LANE, 0, 0, 0, 0, 0)


class WorkerNews(NamedTuple):
    """A worker that is connected to the node. Its tasks are included in the node's own figures.

    Attributes:
        manifest: The digest of its manifest, in hexadecimal.
        since_ms: When it attached. `done` and `failed` count its runs since then.
        slots: How many tasks it can currently run concurrently in its largest lane.
        state: A `WorkerState` value.
        adjustments: Handlers whose concurrency it has lowered, each with the reason.
    """

    name: str
    session: int
    manifest: str
    version: str
    since_ms: int
    why_not_ready: str
    slots: int
    running: int
    done: int
    failed: int
    state: str = WorkerState.READY.value
    adjustments: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNews:
    """One node's status.

    Attributes:
        api: The address of the node's API.
        lanes: The number of worker slots and the mean run time, by lane.
        in_flight: The keys of the tasks that are running or queued in the node's executor.
        progress: The progress that tasks have reported, by key.
        handlers: The names of the handlers that the node can run.
        absent: The handlers of remote workers that have not reconnected since the node restarted.
        parameters: The parameter list of each handler, where known.
        modules: The module that defines each handler.
        hidden: The hidden arguments of each handler that has any, separated by spaces.
        run_s: The mean run time of each handler, where measured.
        runs: The finished runs and the age of the running tasks, for the handlers in `run_s` or `running`.
        running: The number of running tasks of each handler that has any.
        limits: The named limits of each handler that has any, or None if they are unknown.
        index: A summary of the node's index of the unfinished tasks in its Kafka partitions.
        delayed: The number of delayed tasks in the cluster. Only the leader reports this.
        dead: The number of unsettled dead tasks, or 0 if this node does not read the dead-letter topic.
        has_waiters: Whether a caller has recently asked this node to wait for a task to finish.
        has_resumed: Whether the node has made sure that the ledger issues no key again; see `rollback.py`.
        protocols: The link protocol of each other open session, where known.
        workers: The workers with sessions that are connected to the node.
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
    hidden: Mapping[str, str] = field(default_factory=dict)
    run_s: Mapping[str, float] = field(default_factory=dict)
    runs: Mapping[str, RunTotals] = field(default_factory=dict)
    running: Mapping[str, int] = field(default_factory=dict)
    limits: Mapping[str, Sequence[Limit]] | None = None
    index: IndexSummary = field(default_factory=IndexSummary)
    delayed: int | None = None
    dead: int = 0
    has_waiters: bool = False
    has_resumed: bool = False
    protocols: Mapping[int, int] = field(default_factory=dict)
    workers: Sequence[WorkerNews] = ()

    @property
    def names(self) -> list[str]:
        """The names of the node and of its workers."""
        return [self.name, *(worker.name for worker in self.workers)]


def encode_news(news: NodeNews) -> bytes:
    """Encode a status as JSON."""
    index = news.index
    data = {
        "name": news.name,
        "api": news.api,
        "waiters": news.has_waiters,
        "resumed": news.has_resumed,
        "protocols": list(news.protocols.items()),
        "lanes": {lane: [load.slots, load.mean_s] for lane, load in news.lanes.items()},
        "handlers": list(news.handlers[:HANDLERS_MAX]),
        "absent": list(news.absent[:HANDLERS_MAX]),
        "parameters": _bounded_texts(news.parameters),
        "modules": _bounded_texts(news.modules),
        "hidden": _bounded_texts(news.hidden),
        "run_s": dict(list(news.run_s.items())[:HANDLERS_MAX]),
        "runs": dict(list(news.runs.items())[:HANDLERS_MAX]),
        "running": dict(list(news.running.items())[:HANDLERS_MAX]),
        "limits": _bounded_limits(news.limits),
        "reasons": _bounded_reasons(index.reasons),
        "index": [_bounded_counts(index.counts), list(index.partitions), index.index_bytes, index.cached_bytes],
        "workers": _bounded_workers(news.workers),
        "delayed": news.delayed,
        "dead": news.dead,
        "in_hand": list(news.in_flight[:KEYS_MAX]),
        "progress": [
            [key, one.done, one.total, one.note[:NOTE_CHARACTERS_MAX]]
            for key, one in list(news.progress.items())[-PROGRESS_MAX:]
        ],
    }
    return json.dumps(data, separators=(",", ":")).encode()


def _bounded_workers(workers: Sequence[WorkerNews]) -> list[WorkerNews]:
    """Return the workers that fit into `WORKERS_BYTES_MAX`. Their texts are shortened before any is left out."""
    characters = WORKERS_BYTES_MAX // 4 // max(1, sum(bool(each.why_not_ready) for each in workers))
    rows = [each._replace(why_not_ready=each.why_not_ready[:characters]) for each in workers]
    if len(json.dumps(rows)) > WORKERS_BYTES_MAX:
        rows = [each._replace(adjustments=()) for each in rows]
    sizes = accumulate(len(json.dumps(row)) for row in rows)
    return [row for row, size in zip(rows, sizes, strict=True) if size <= WORKERS_BYTES_MAX]


def _decode_worker(row: Sequence[Any]) -> WorkerNews:
    name, session, manifest, version, since_ms, why_not_ready, slots, running, done, failed, state, adjusted, *_ = row
    return WorkerNews(
        name=str(name),
        session=int(session),
        manifest=bytes.fromhex(manifest).hex(),
        version=str(version),
        since_ms=int(since_ms),
        why_not_ready=str(why_not_ready),
        slots=int(slots),
        running=int(running),
        done=int(done),
        failed=int(failed),
        state=str(state),
        adjustments=tuple((str(handler), str(why)) for handler, why in adjusted),
    )


def _bounded_texts(parameters: Mapping[str, str]) -> dict[str, str]:
    """Truncate a mapping from handler name to text, so that it fits into `PARAMETERS_CHARACTERS_MAX`."""
    included: dict[str, str] = {}
    size_left = PARAMETERS_CHARACTERS_MAX
    for name, text in parameters.items():
        size_left -= len(name) + len(text)
        if size_left < 0:
            break
        included[name] = text
    return included


def _bounded_limits(limits: Mapping[str, Sequence[Limit]] | None) -> list[Any] | None:
    """Return the fields of each named limit, with the handlers that declare it."""
    handlers: dict[Limit, list[str]] = {}
    for handler, declared in (limits or {}).items():
        for limit in declared:
            handlers.setdefault(limit, []).append(handler)
    rows = [[asdict(limit), names] for limit, names in handlers.items()]
    return None if limits is None or len(json.dumps(rows)) > LIMITS_BYTES_MAX else rows


def _decode_limits(rows: Any) -> dict[str, list[Limit]] | None:
    limits: dict[str, list[Limit]] = {}
    try:
        for values, handlers in rows:
            for handler in handlers:
                limits.setdefault(str(handler), []).append(Limit(**values))
    except (TypeError, HandlerError):  # none were reported, or a later version has added options
        return None
    return limits


def _bounded_reasons(reasons: Sequence[Waiting]) -> list[list[Any]]:
    """Return the rows that fit into `REASONS_BYTES_MAX`: first the node's own reasons, then those of the most tasks."""
    rows: list[list[Any]] = []
    size_left = REASONS_BYTES_MAX
    for handler, reason, tasks in sorted(reasons, key=lambda each: (each.tasks > 0, -each.tasks)):
        rows.append([handler, tasks, reason_to_row(reason)])
        if (size_left := size_left - len(json.dumps(rows[-1]))) < 0:
            break
    return rows


def _decode_reasons(rows: Any) -> tuple[Waiting, ...]:
    decoded = ((handler, reason_from_row(row), tasks) for handler, tasks, row, *_ in rows)
    return tuple(Waiting(str(handler), reason, int(tasks)) for handler, reason, tasks in decoded if reason is not None)


def _bounded_counts(counts: Sequence[QueueCount]) -> list[QueueCount]:
    """Return the largest counts up to `COUNTS_BYTES_MAX`, and merge the others into one unnamed count per lane."""
    named: list[QueueCount] = []
    rest: dict[str, QueueCount] = {}
    size_left = COUNTS_BYTES_MAX
    for count in sorted(counts, key=unfinished, reverse=True):
        if size_left > 0:
            size_left -= len(json.dumps(count))
            named.append(count)
        else:
            rest[count.lane] = add_counts(count._replace(handler="", kind=""), rest.get(count.lane, _NO_TASKS))
    return [*named, *rest.values()]


def decode_news(status: bytes) -> NodeNews:
    """Decode a status. The result is empty if the peer has just started or its status cannot be read."""
    try:
        data = json.loads(status or b"{}")
        index = _decode_index(*data["index"]) if "index" in data else IndexSummary()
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
            hidden={str(name): str(text) for name, text in data.get("hidden", {}).items()},
            run_s={str(name): float(run_s) for name, run_s in data.get("run_s", {}).items()},
            runs={str(name): RunTotals(int(n), float(age_s)) for name, (n, age_s) in data.get("runs", {}).items()},
            running={str(name): int(count) for name, count in data.get("running", {}).items()},
            limits=_decode_limits(data.get("limits")),
            index=replace(index, reasons=_decode_reasons(data.get("reasons", ()))),
            delayed=None if data.get("delayed") is None else int(data["delayed"]),
            workers=tuple(map(_decode_worker, data.get("workers", ()))),
            dead=int(data.get("dead", 0)),
            has_waiters=bool(data.get("waiters")),
            has_resumed=bool(data.get("resumed")),
            protocols={int(session): int(protocol) for session, protocol in data.get("protocols", ())},
            in_flight=tuple(int(key) for key in data.get("in_hand", ())),
            progress={
                int(key): ProgressView(done=float(done), total=None if total is None else float(total), note=str(note))
                for key, done, total, note in data.get("progress", ())
            },
        )
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        return NodeNews()


def _decode_index(counts: Any, partitions: Any, index_bytes: int, cached_bytes: int, *_later: object) -> IndexSummary:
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
