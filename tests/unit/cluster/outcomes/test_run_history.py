"""The last hour of a node, from totals that are looked at now and then."""

from __future__ import annotations

from quorate.cluster.node.load.run_history import PERIOD_MS, PERIODS_KEPT, RunHistory, RunTotals


def test_a_period_has_what_was_added_in_it() -> None:
    history = RunHistory()
    history.update(RunTotals(done=100), 5 * PERIOD_MS + 7)
    assert not history.is_due(6 * PERIOD_MS - 1)
    history.update(RunTotals(done=130), 6 * PERIOD_MS + 1)
    history.update(RunTotals(done=130), 6 * PERIOD_MS + 900)
    told = history.periods(RunTotals(done=135), after_ms=0)
    assert [(begin_ms // PERIOD_MS, one.done) for begin_ms, one in told] == [(5, 30), (6, 5)]
    assert [begin_ms // PERIOD_MS for begin_ms, _ in history.periods(RunTotals(done=135), 5 * PERIOD_MS)] == [6]


def test_an_hour_is_kept() -> None:
    history = RunHistory()
    for number in range(1, 3 * PERIODS_KEPT):
        history.update(RunTotals(done=number), number * PERIOD_MS)
    assert len(history.periods(RunTotals(), 0)) == PERIODS_KEPT + 1
