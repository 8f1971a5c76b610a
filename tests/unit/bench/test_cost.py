"""The CPU time of a process whose threads come and go."""

from bench.cost import ResourceUsage


def test_a_thread_that_has_ended_is_not_subtracted():
    before = ResourceUsage(cpu_ns={(1, 1): 10**9, (1, 2): 9 * 10**9}, timeslices={}, written_bytes=0)
    after = ResourceUsage(cpu_ns={(1, 1): 3 * 10**9, (1, 3): 10**9}, timeslices={}, written_bytes=0)
    assert after.cpu_s_since(before) == 3
