"""What the executor counts of its runs, by batch."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.executor import Sample
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.scheduling.run_tally import RunTally
from quorate.executor.values.histogram import EDGES_S, Histogram


def test_each_measured_run_stands_for_those_since_the_last() -> None:
    tally = RunTally()
    tally.ran("mail", [], 7)
    tally.ran("mail", [Sample(0.02, 0.0), Sample(2.0, 0.0)], 4)
    counts = tally.counts()["mail"].runs
    assert counts.count == 11
    assert counts.counts[EDGES_S.index(0.025)] == 6
    assert counts.counts[EDGES_S.index(2.5)] == 5


def test_what_was_sent_and_never_began_is_no_start() -> None:
    tally = RunTally()
    tally.sent("mail", 5, 0.3)
    tally.returned("mail", 2)
    tally.sent("mail", 1, None)
    counted = tally.counts()["mail"]
    assert (counted.started, counted.waits.count) == (4, 5)


def test_checks_are_no_runs_of_their_handler() -> None:
    tally = RunTally()
    tally.sent(check_name("pay"), 1, 0.1)
    assert tally.counts() == {}


@given(st.lists(st.floats(0, 4000), min_size=1), st.floats(0.01, 0.99))
def test_a_quantile_lies_in_the_span_of_its_value(values: list[float], share: float) -> None:
    histogram = Histogram()
    for value in values:
        histogram.add(value)
    true = sorted(values)[max(0, -int(-share * len(values) // 1) - 1)]
    span = next((number for number, edge in enumerate(EDGES_S) if true <= edge), len(EDGES_S))
    assert histogram.quantile_bucket(share) == span


def test_histograms_add_up_and_tell_what_came_since() -> None:
    one, other = Histogram(), Histogram()
    one.add(0.5, 3)
    before = one.copy()
    other.add(100.0)
    one.include(other)
    since = one.since(before)
    assert (one.count, since.count, since.sum_s) == (4, 1, 100.0)
    assert Histogram().quantile_bucket(0.5) is None
