"""The comparison of two versions does not depend on changes in the machine's speed."""

from bench.versus import compare


def test_turns_are_compared_in_pairs_after_a_warm_up():
    slowdowns = iter([100, 1, 1, 1, 5, 5, 3, 3])  # two turns per round
    figures = compare(lambda _: 2.0 * next(slowdowns), lambda _: 6.0 * next(slowdowns), "bulk", rounds=3)
    assert (figures["speedup"]["min"], figures["speedup"]["max"]) == (3, 3)
    assert (figures["ms"]["median"], figures["before_ms"]["median"]) == (6, 18)
