"""How runs ended on this node, noted for the history until it is stored (shell: threads meet here).

Mostly the flow thread notes. What failed is all kept. What simply ended may be a hundred thousand a second, and of that as much is kept as
costs nothing that one could measure: an allowance refills with time, so that the kept runs are spread over it, and a burst of some
thousands is kept whole. Runs that took a millisecond or more are kept before those that were over at once.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import islice, repeat

from quorate.cluster.engine.life.retry_record import cut
from quorate.cluster.values.delay_tiers import due_ms
from quorate.cluster.values.envelope import decode_columns, decode_envelope
from quorate.cluster.values.history_block import ERROR_BYTES_MAX, EndedRun, RunState

KEPT_A_SECOND = 2_000
BURST = 5_000
PIECE = 100
LONG_S = 0.001  # shorter runs are told as 0
NOTED_MAX = 200_000  # while nobody stores them
FAILED_MAX = 10_000
_new = tuple.__new__  # what EndedRun._make does, at half the price
NO_TIMES: Mapping[int, float] = {}


class Allowance:
    """How many runs that ended well may be noted now. For one thread. `left_out`: those that were not, ever.

    Once it is used up it waits for a piece: to note a few runs at a time costs thrice as much as to note many.
    """

    def __init__(self) -> None:
        self.left_out = 0
        self._room, self._at_ms, self._is_open = float(BURST), 0, True

    def choose(self, keys: Sequence[int], run_s: Mapping[int, float], now_ms: int) -> Sequence[int]:
        """`run_s`: of those that ran for long, which go on credit."""
        self._room = min(BURST, self._room + max(0, now_ms - self._at_ms) * KEPT_A_SECOND / 1000)
        self._at_ms = now_ms
        self._is_open = self._room >= (1 if self._is_open else PIECE)
        if self._is_open and len(keys) <= self._room:
            self._room -= len(keys)
            return keys
        chosen: list[int] = []
        if run_s:
            chosen += islice((key for key in keys if key in run_s), max(0, int(self._room) + BURST))
        if self._is_open:
            chosen += islice((key for key in keys if key not in run_s), max(0, int(self._room) - len(chosen)))
        self._room -= len(chosen)
        self.left_out += len(keys) - len(chosen)
        return chosen


class RunNotes:
    """`is_kept` False: nothing is noted. `now_ms`: the wall clock."""

    def __init__(
        self, *, is_kept: bool = True, now_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000
    ) -> None:
        self._is_kept, self._now_ms = is_kept, now_ms
        self._noted: deque[EndedRun] = deque(maxlen=NOTED_MAX)  # each step of it is atomic
        self._told_left_out = 0
        self._allowed = Allowance()
        self._failed: dict[
            int, tuple[int, float]
        ] = {}  # what follows is not decided yet: when it ended, how long it ran

    def take(self) -> tuple[list[EndedRun], int]:
        """What was noted since the last call, and how many runs that ended well were not. For one other thread."""
        runs = [self._noted.popleft() for _ in range(len(self._noted))]
        before, self._told_left_out = self._told_left_out, self._allowed.left_out
        return runs, self._told_left_out - before

    def cancelled(self, keys: Sequence[int]) -> None:
        """These ran nowhere, and nobody has their records in hand: of what handler they are is not known. Any thread."""
        if self._is_kept:
            now_ms = self._now_ms()
            self._noted.extend(EndedRun(key, "", "", RunState.CANCELLED, 0, now_ms, now_ms) for key in keys)

    # On the flow thread.

    def chosen(self, keys: Sequence[int], run_s: Mapping[int, float] = NO_TIMES) -> Sequence[int]:
        """Those of `keys`, which ended well, that are to be noted. `run_s`: of those that ran for long."""
        return self._allowed.choose(keys, run_s, self._now_ms()) if self._is_kept else ()

    def ended(
        self, keys: Sequence[int], values: Sequence[bytes], state: RunState, run_s: Mapping[int, float] = NO_TIMES
    ) -> None:
        """Without an error: first runs, or tasks that never ran."""
        columns = decode_columns(values) if values else None
        if columns is None:  # one of them has options
            for key, value in zip(keys, values, strict=True):
                self.note(key, value, state, run_s=run_s.get(key, 0.0))
            return
        run_ms = [round(1000 * run_s.get(key, 0.0)) for key in keys] if run_s else repeat(0)
        handlers, kinds, _, submitted_ms = columns
        now_ms = repeat(self._now_ms())
        rows = zip(keys, handlers, kinds, repeat(state), repeat(1), submitted_ms, now_ms, run_ms, repeat(""), repeat(0))
        self._noted.extend(map(_new, repeat(EndedRun), rows))

    def failed(self, key: int, run_s: float) -> None:
        """What follows is noted by `note`."""
        if self._is_kept:
            self._failed[key] = self._now_ms(), run_s
            if len(self._failed) > FAILED_MAX:  # of some nothing follows: another node has them by now
                del self._failed[next(iter(self._failed))]

    def note(
        self,
        key: int,
        value: bytes,
        state: RunState,
        *,
        attempt: int = 1,
        run_s: float = 0.0,
        error: str = "",
        after_s: float | None = None,
    ) -> None:
        """One run. `value`: its record. `after_s`: it runs again then."""
        if not self._is_kept:
            return
        now_ms = self._now_ms()
        ended_ms, failed_s = self._failed.pop(key, (now_ms, run_s))
        envelope = decode_envelope(value)
        self._noted.append(
            EndedRun(
                key=key,
                handler=envelope.handler,
                kind=envelope.kind,
                state=state,
                attempt=attempt,
                submitted_ms=envelope.submitted_ms,
                ended_ms=ended_ms,
                run_ms=round(1000 * failed_s),
                error=cut(error.partition("\n")[0], ERROR_BYTES_MAX),
                again_ms=0 if after_s is None else due_ms(now_ms, after_s),
            )
        )
