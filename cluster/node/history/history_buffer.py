"""Buffers finished runs until another thread stores them in the task history, a searchable Kafka topic.

Most runs are reported by the flow thread. For a batch without errors, it calls `record_batch`. For a failed run, it
calls `save_failure_timing`, and then `record` once it is known whether the task is retried or dead-lettered.

A run's arguments are described here, so that no secret enters the buffer and no large argument stays in memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from operator import attrgetter, itemgetter
from typing import Any, Protocol

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.descriptions import ended_run
from quorate.cluster.values.argument_text import arguments_text, arguments_texts
from quorate.cluster.values.formats.columns import Repeated, collapsed, has_any, mapped
from quorate.cluster.values.formats.envelope import (
    Envelope,
    alias_of,
    hidden_of,
    parent_of,
    retry_of,
    tags_of,
    tenant_id_of,
)
from quorate.cluster.values.formats.history_block import EndedRun, RunColumns, RunState
from quorate.cluster.values.log.delay_tiers import due_ms
from quorate.executor import Task

LONG_S = 0.001  # a shorter run time is recorded as 0
BUFFER_MAX = 300_000  # bounds the buffer while it is not being stored; further runs are only counted
FAILED_MAX = 10_000  # failed runs whose timing is saved until `record` is called
NO_TIMES: Mapping[int, float] = {}

Hidden = Callable[[str], Collection[str]]  # returns the hidden arguments of a handler
_OF_OPTIONS: tuple[Callable[[Mapping[str, Any]], object], ...] = tenant_id_of, alias_of, tags_of, parent_of, retry_of
_task, _options, _submitted_ms = map(attrgetter, ("task", "options", "submitted_ms"))
_key, _handler, _kind, _arguments = map(itemgetter, map(Task._fields.index, ("key", "handler", "kind", "arguments")))


class TaskRecord(Protocol):
    """The fields of `lifecycle.live_task.Record` that the history needs."""

    @property
    def task(self) -> Task: ...
    @property
    def submitted_ms(self) -> int: ...
    @property
    def options(self) -> Mapping[str, Any]: ...


class HistoryBuffer:
    """The buffer of finished runs. If `is_enabled` is false, it records nothing. `now_ms` is the wall clock."""

    def __init__(
        self, hidden: Hidden = lambda _: (), *, is_enabled: bool = True, now_ms: Callable[[], int] = wall_clock_ms
    ) -> None:
        self._hidden = hidden
        self.is_enabled = is_enabled
        self._now_ms = now_ms
        self._buffer: deque[RunColumns] = deque()  # each deque operation is atomic
        # Counts of runs. An update from another thread than the flow thread may be lost, which only shifts the bound.
        self._buffered = self._left_out = self._reported_left_out = 0
        # Key -> (end time, run time) of failed runs that have not been retried or dead-lettered yet.
        self._failed: dict[int, tuple[int, float]] = {}

    def take(self) -> tuple[Sequence[EndedRun], int]:
        """Return the runs recorded since the last call, and the number skipped. Only one other thread may call this."""
        self._buffered = 0
        runs = RunColumns.joined([self._buffer.popleft() for _ in range(len(self._buffer))])
        before, self._reported_left_out = self._reported_left_out, self._left_out
        return runs, self._reported_left_out - before

    def add(self, runs: Sequence[EndedRun]) -> None:
        """Record runs that are already described. Any thread may call this."""
        if self._buffered >= BUFFER_MAX:
            self._left_out += len(runs)
        elif self.is_enabled and runs:
            self._buffer.append(RunColumns.of(runs))
            self._buffered += len(runs)

    def record_lost(self, key: int, envelope: Envelope, attempt: int) -> None:
        """Record an attempt whose worker was lost. Call this only after the worker's flow has ended."""
        self.record(key, envelope, RunState.LOST, attempt=attempt)

    # Only the flow thread calls the methods below.

    def record_batch(
        self, records: Sequence[TaskRecord], attempts: Sequence[int], state: RunState, run_s: Mapping[int, float]
    ) -> None:
        """Record runs, or tasks that never ran, that ended without an error. This does what `record` does, in bulk."""
        count, tasks, options = len(records), list(map(_task, records)), collapsed(list(map(_options, records)))
        keys, handlers = list(map(_key, tasks)), collapsed(list(map(_handler, tasks)))
        if state is RunState.CANCELLED:
            run_s = {key: self._failed.pop(key)[1] for key in keys if key in self._failed}
        tenants, *details = (mapped(read, options) for read in _OF_OPTIONS)
        columns = (
            keys,
            handlers,
            collapsed(list(map(_kind, tasks))),
            Repeated(state.value, count),
            collapsed(attempts),
            list(map(_submitted_ms, records)),
            Repeated(self._now_ms(), count),
            [round(1000 * run_s.get(key, 0.0)) for key in keys] if run_s else Repeated(0, count),
            Repeated("", count),  # error
            Repeated(0, count),  # again_ms
            tenants,
            self._texts(collapsed(list(map(_arguments, tasks))), handlers, options),
        )
        self.add(RunColumns((*columns, *details)))

    def _texts(
        self, arguments: Sequence[bytes], handlers: Sequence[str], options: Sequence[Mapping[str, Any]]
    ) -> Sequence[str]:
        by_handler, by_submit = mapped(self._hidden, handlers), mapped(hidden_of, options)
        if has_any(by_handler) or has_any(by_submit):
            hidden = ((*one, *other) for one, other in zip(by_handler, by_submit, strict=True))
            return list(map(arguments_text, arguments, hidden))
        if isinstance(arguments, Repeated):
            return Repeated(arguments_texts([arguments.value])[0], len(arguments))
        return arguments_texts(arguments)

    def save_failure_timing(self, key: int, run_s: float) -> None:
        """Save the end time and run time of a failed or interrupted run, until the run is recorded."""
        if self.is_enabled:
            self._failed[key] = self._now_ms(), run_s
            if len(self._failed) > FAILED_MAX:  # some are never recorded, because another node took the task
                del self._failed[next(iter(self._failed))]

    def record(
        self,
        key: int,
        envelope: Envelope,
        state: RunState,
        *,
        attempt: int = 1,
        run_s: float = 0.0,
        error: str = "",
        after_s: float | None = None,
    ) -> None:
        """Record one run. `after_s` is the delay before its retry, if any."""
        if not self.is_enabled:
            return
        now_ms = self._now_ms()
        ended_ms, run_s = self._failed.pop(key, (now_ms, run_s))  # prefer the saved timing of a failed run
        again_ms = 0 if after_s is None else due_ms(now_ms, after_s)
        hidden = self._hidden(envelope.handler)
        self.add([ended_run(key, envelope, hidden, state, attempt, ended_ms, run_s, error, again_ms)])
