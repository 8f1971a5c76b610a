"""What is noted of ended runs, and what is left out when there are too many."""

from __future__ import annotations

import pytest

from quorate.cluster.node.flow.run_notes import BURST, SAMPLES_PER_SECOND, RunNotes
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope
from quorate.cluster.values.formats.history_block import EndedRun, RunState

pytestmark = pytest.mark.unit

VALUE = encode_envelope(Envelope(handler="mail", kind="k", arguments=b"a", submitted_ms=5))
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
def notes(clock: Clock) -> RunNotes:
    return RunNotes(now_ms=clock)


def test_runs_that_ended_well_are_told_with_their_times(notes: RunNotes) -> None:
    notes.ended([1, 2], [VALUE, VALUE], RunState.DONE, {2: 0.25})
    notes.ended([3], [WITH_OPTIONS], RunState.EXPIRED)
    runs, left_out = notes.take()
    assert runs[:2] == [
        EndedRun(1, "mail", "k", "done", 1, 5, 1_000_000),
        EndedRun(2, "mail", "k", "done", 1, 5, 1_000_000, 250),
    ]
    assert (runs[2].key, runs[2].state, left_out) == (3, "expired", 0)
    assert notes.take() == ([], 0)


def test_a_failure_is_told_when_it_is_known_what_follows(notes: RunNotes, clock: Clock) -> None:
    notes.failed(1, 2.0)
    clock.now_ms += 500
    notes.note(1, VALUE, RunState.FAILED, attempt=3, error="OSError: no\nTraceback ..", after_s=10.0)
    assert notes.take()[0] == [EndedRun(1, "mail", "k", "failed", 3, 5, 1_000_000, 2000, "OSError: no", 1_010_500)]


def test_of_a_flood_a_part_is_kept_spread_over_time_and_the_rest_is_counted(notes: RunNotes, clock: Clock) -> None:
    kept = []
    for first in range(0, 100_000, 1000):  # in a second
        kept += notes.chosen(range(first, first + 1000))
        clock.now_ms += 10
    assert len(kept) == len(set(kept)) == pytest.approx(BURST + SAMPLES_PER_SECOND, abs=100)
    assert notes.take()[1] == 100_000 - len(kept)
    assert kept[-1] > 90_000, "also of the newest"
    clock.now_ms += 60_000
    assert len(notes.chosen(range(BURST))) == BURST


def test_what_ran_for_long_is_kept_before_what_was_over_at_once(notes: RunNotes) -> None:
    notes.chosen(range(BURST))
    assert notes.chosen(range(1000), {7: 1.0, 900: 0.5}) == [7, 900]
    assert notes.take()[1] == 998


def test_nothing_is_noted_where_there_is_no_history() -> None:
    notes = RunNotes(is_kept=False)
    notes.failed(1, 1.0)
    notes.note(1, VALUE, RunState.DEAD)
    notes.cancelled([2])
    assert notes.chosen([1, 2]) == ()
    assert notes.take() == ([], 0)
