"""Buffers finished runs until another thread stores them in the task history, a searchable Kafka topic.

All failures are recorded. Successful runs can reach a hundred thousand per second, so they are sampled with a token
bucket. It limits the rate, but lets a burst of a few thousand runs through completely. *Long* runs, which took at least
a millisecond, take precedence over shorter ones.

Most runs are reported by the flow thread. For a batch without errors, it calls `sample` and then `record_batch`. For a
failed run, it calls `save_failure_timing`, and then `record` once it is known whether the task is retried or
dead-lettered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import islice, repeat

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.retries.retry_record import cut
from quorate.cluster.values.formats.envelope import Envelope, decode_columns, decode_envelope, tenant_id_of
from quorate.cluster.values.formats.history_block import ERROR_BYTES_MAX, EndedRun, RunState
from quorate.cluster.values.log.delay_tiers import due_ms

SAMPLES_PER_SECOND = 2_000
BURST = 5_000  # the capacity of the token bucket
REOPEN_TOKENS = 100  # an empty bucket must refill to this level before short runs are recorded again
LONG_S = 0.001  # the minimum run time of a long run; the run time of a shorter one is recorded as 0
BUFFER_MAX = 200_000  # bounds the buffer while it is not being stored
FAILED_MAX = 10_000  # failed runs whose timing is saved until `record` is called
_new_tuple = tuple.__new__  # does the same as EndedRun._make, at half the cost
NO_TIMES: Mapping[int, float] = {}


class RunSampler:
    """A token bucket in which recording a run costs one token. Not thread-safe. `left_out` counts the skipped runs.

    An empty bucket *closes* to short runs until it has `REOPEN_TOKENS` again, because recording runs a few at a time
    costs three times as much per run.
    """

    def __init__(self) -> None:
        self.left_out = 0
        self._tokens = float(BURST)
        self._refilled_ms = 0
        self._is_open = True

    def choose(self, keys: Sequence[int], run_s: Mapping[int, float], now_ms: int) -> Sequence[int]:
        """Return those of the task IDs in `keys` whose runs should be recorded.

        `run_s` maps the key of each long run to its run time. Long runs may overdraw the bucket by `BURST` tokens.
        """
        self._tokens = min(BURST, self._tokens + max(0, now_ms - self._refilled_ms) * SAMPLES_PER_SECOND / 1000)
        self._refilled_ms = now_ms
        self._is_open = self._tokens >= (1 if self._is_open else REOPEN_TOKENS)
        if self._is_open and len(keys) <= self._tokens:
            self._tokens -= len(keys)
            return keys
        chosen: list[int] = []
        if run_s:
            chosen += islice((key for key in keys if key in run_s), max(0, int(self._tokens) + BURST))
        if self._is_open:
            chosen += islice((key for key in keys if key not in run_s), max(0, int(self._tokens) - len(chosen)))
        self._tokens -= len(chosen)
        self.left_out += len(keys) - len(chosen)
        return chosen


class HistoryBuffer:
    """The buffer of finished runs. If `is_enabled` is false, it records nothing. `now_ms` is the wall clock."""

    def __init__(self, *, is_enabled: bool = True, now_ms: Callable[[], int] = wall_clock_ms) -> None:
        self._is_enabled = is_enabled
        self._now_ms = now_ms
        self._buffer: deque[EndedRun] = deque(maxlen=BUFFER_MAX)  # each deque operation is atomic
        self._reported_left_out = 0
        self._sampler = RunSampler()
        # Key -> (end time, run time) of failed runs that have not been retried or dead-lettered yet.
        self._failed: dict[int, tuple[int, float]] = {}

    def take(self) -> tuple[list[EndedRun], int]:
        """Return the runs recorded since the last call, and the number skipped. Only one other thread may call this."""
        runs = [self._buffer.popleft() for _ in range(len(self._buffer))]
        before, self._reported_left_out = self._reported_left_out, self._sampler.left_out
        return runs, self._reported_left_out - before

    def record_cancelled(self, keys: Sequence[int]) -> None:
        """Record tasks that were cancelled while not in flight, so their handler is unknown. Any thread may call it."""
        if self._is_enabled:
            now_ms = self._now_ms()
            self._buffer.extend(EndedRun(key, "", "", RunState.CANCELLED, 0, now_ms, now_ms) for key in keys)

    # Only the flow thread calls the methods below.

    def sample(self, keys: Sequence[int], run_s: Mapping[int, float] = NO_TIMES) -> Sequence[int]:
        """Return those of the error-free `keys` that should be recorded. `run_s` has the run times of long runs."""
        return self._sampler.choose(keys, run_s, self._now_ms()) if self._is_enabled else ()

    def record_batch(
        self, keys: Sequence[int], values: Sequence[bytes], state: RunState, run_s: Mapping[int, float] = NO_TIMES
    ) -> None:
        """Record a batch of first runs, or of tasks that never ran, that ended without an error.

        `keys` are the result of `sample`, and `values` are the Kafka records of those tasks.
        """
        columns = decode_columns(values) if values else None
        if columns is None:  # the records cannot be decoded in bulk, for example because a task has submit options
            for key, value in zip(keys, values, strict=True):
                self.record(key, decode_envelope(value), state, run_s=run_s.get(key, 0.0))
            return
        run_ms = [round(1000 * run_s.get(key, 0.0)) for key in keys] if run_s else repeat(0)
        handlers, kinds, _, submitted_ms = columns
        now_ms = repeat(self._now_ms())
        # The fields of `EndedRun` in order. The constants are attempt 1, and no error, retry time or tenant.
        rest = repeat(""), repeat(0), repeat("")
        rows = zip(keys, handlers, kinds, repeat(state), repeat(1), submitted_ms, now_ms, run_ms, *rest, strict=False)
        self._buffer.extend(map(_new_tuple, repeat(EndedRun), rows))

    def save_failure_timing(self, key: int, run_s: float) -> None:
        """Save the end time and run time of a failed run, for the later call of `record`."""
        if self._is_enabled:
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
        if not self._is_enabled:
            return
        now_ms = self._now_ms()
        ended_ms, run_s = self._failed.pop(key, (now_ms, run_s))  # prefer the saved timing of a failed run
        self._buffer.append(
            EndedRun(
                key=key,
                handler=envelope.handler,
                kind=envelope.kind,
                state=state,
                attempt=attempt,
                submitted_ms=envelope.submitted_ms,
                ended_ms=ended_ms,
                run_ms=round(1000 * run_s),
                error=cut(error.partition("\n")[0], ERROR_BYTES_MAX),
                again_ms=0 if after_s is None else due_ms(now_ms, after_s),
                tenant=tenant_id_of(envelope.options),
            )
        )
