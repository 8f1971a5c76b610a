"""Tests the count of delayed tasks, which leaves out the obsolete records of the delay tiers."""

from pyroaring import BitMap64

from quorate.cluster.node.delays.delay_count import CPU_SHARE, SCAN_PAUSE_S, DelayCount

TIER, OTHER_TIER = ("delay-60", 0), ("delay-240", 0)


def test_an_obsolete_record_is_subtracted_only_while_it_is_in_the_lag() -> None:
    count = DelayCount()
    count.scanned({TIER: BitMap64([5, 9])}, version=1, now=0.0, cpu_s=0.0)
    ends = {TIER: 10, OTHER_TIER: 10}
    assert [count.tasks({TIER: lag, OTHER_TIER: 2}, ends) for lag in (5, 4, 1, 0)] == [5, 5, 2, 2]


def test_an_idle_cluster_is_scanned_twice_and_then_only_after_a_change() -> None:
    count = DelayCount()
    for now in (0.0, SCAN_PAUSE_S):
        assert count.needs_scan(1, now)
        count.scanned({}, 1, now, cpu_s=0.0)
        assert not count.needs_scan(2, now + SCAN_PAUSE_S / 2)
    assert (count.needs_scan(1, 1000.0), count.needs_scan(2, 1000.0)) == (False, True)


def test_an_expensive_scan_is_repeated_less_often() -> None:
    count = DelayCount()
    count.scanned({}, 1, 0.0, cpu_s=1.0)
    assert (count.needs_scan(2, 0.9 / CPU_SHARE), count.needs_scan(2, 1.1 / CPU_SHARE)) == (False, True)
