"""What is noted of ended runs, and what is left out when there are too many."""

from __future__ import annotations

import pytest

from quorate.cluster.node.history.history_buffer import BURST, SAMPLES_PER_SECOND, HistoryBuffer
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope
from quorate.cluster.values.formats.history_block import EndedRun, RunState

ENVELOPE = Envelope(handler="mail", kind="k", arguments=b"a", submitted_ms=5)
VALUE = encode_envelope(ENVELOPE)
WITH_OPTIONS = encode_envelope(Envelope(handler="mail", arguments=b"a", submitted_ms=5, options={"x": 1}))


class Clock:
    def __init__(self) -> None:
        self.now_ms = 1_000_000

    def __call__(self) -> int:
        return self.now_ms


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def history_buffer(clock: Clock) -> HistoryBuffer:
    return HistoryBuffer(now_ms=clock)


def test_runs_that_ended_well_are_told_with_their_times(history_buffer: HistoryBuffer) -> None:
    history_buffer.record_batch([1, 2], [VALUE, VALUE], RunState.DONE, {2: 0.25})
    history_buffer.record_batch([3], [WITH_OPTIONS], RunState.EXPIRED)
    runs, left_out = history_buffer.take()
    assert runs[:2] == [
        EndedRun(1, "mail", "k", "done", 1, 5, 1_000_000),
        EndedRun(2, "mail", "k", "done", 1, 5, 1_000_000, 250),
    ]
    assert (runs[2].key, runs[2].state, left_out) == (3, "expired", 0)
    assert history_buffer.take() == ([], 0)


def test_a_failure_is_told_when_it_is_known_what_follows(history_buffer: HistoryBuffer, clock: Clock) -> None:
    history_buffer.save_failure_timing(1, 2.0)
    clock.now_ms += 500
    history_buffer.record(1, ENVELOPE, RunState.FAILED, attempt=3, error="OSError: no\nTraceback ..", after_s=10.0)
    assert history_buffer.take()[0] == [
        EndedRun(1, "mail", "k", "failed", 3, 5, 1_000_000, 2000, "OSError: no", 1_010_500)
    ]


def test_of_a_flood_a_part_is_kept_spread_over_time_and_the_rest_is_counted(
    history_buffer: HistoryBuffer, clock: Clock
) -> None:
    kept = []
    for first in range(0, 100_000, 1000):  # in a second
        kept += history_buffer.sample(range(first, first + 1000))
        clock.now_ms += 10
    assert len(kept) == len(set(kept)) == pytest.approx(BURST + SAMPLES_PER_SECOND, abs=100)
    assert history_buffer.take()[1] == 100_000 - len(kept)
    assert kept[-1] > 90_000, "also of the newest"
    clock.now_ms += 60_000
    assert len(history_buffer.sample(range(BURST))) == BURST


def test_what_ran_for_long_is_kept_before_what_was_over_at_once(history_buffer: HistoryBuffer) -> None:
    history_buffer.sample(range(BURST))
    assert history_buffer.sample(range(1000), {7: 1.0, 900: 0.5}) == [7, 900]
    assert history_buffer.take()[1] == 998


def test_nothing_is_noted_where_there_is_no_history() -> None:
    history_buffer = HistoryBuffer(is_enabled=False)
    history_buffer.save_failure_timing(1, 1.0)
    history_buffer.record(1, ENVELOPE, RunState.DEAD)
    history_buffer.record_cancelled([2])
    assert history_buffer.sample([1, 2]) == ()
    assert history_buffer.take() == ([], 0)
