"""Where records go: a key always to one partition, neighbours together, and all partitions alike."""

from __future__ import annotations

import itertools
from collections import Counter

import pytest

from quorate.cluster.kafka.writing.partitioner import KEY_GROUP_SIZE, TASK_KEY_GROUP_SIZE, key_group_size, partition_of
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import tasks_topic


def test_four_neighbours_share_a_partition_and_the_next_four_have_another() -> None:
    places = [partition_of(encode_key(key), KEY_GROUP_SIZE, 6) for key in range(KEY_GROUP_SIZE * 100)]
    chunks = [set(places[start : start + KEY_GROUP_SIZE]) for start in range(0, len(places), KEY_GROUP_SIZE)]
    assert all(len(chunk) == 1 for chunk in chunks)
    assert all(one != following for one, following in itertools.pairwise(chunks))


@pytest.mark.parametrize("stride", [1, 2, 4, 6, 24, 64, 65_536])
@pytest.mark.parametrize("partitions", [1, 3, 6, 48])
def test_keys_at_any_stride_meet_all_partitions_evenly(stride: int, partitions: int) -> None:
    count = 9_600
    met = Counter(partition_of(encode_key(1 + n * stride), KEY_GROUP_SIZE, partitions) for n in range(count))
    assert set(met) == set(range(partitions))
    assert max(met.values()) < 1.5 * count / partitions


def test_a_batch_of_consecutive_tasks_reaches_at_most_two_partitions() -> None:
    together = key_group_size(tasks_topic("shop.cpu-long.eu"))
    for first in range(1, 2 * TASK_KEY_GROUP_SIZE):
        assert len({partition_of(encode_key(key), together, 6) for key in range(first, first + 100)}) <= 2
    assert {partition_of(encode_key(key), together, 6) for key in range(10 * TASK_KEY_GROUP_SIZE)} == set(range(6))


def test_of_three_long_tasks_each_has_a_partition_of_its_own() -> None:
    for first in range(1, 1_000):
        assert len({partition_of(encode_key(key), 1, 6) for key in range(first, first + 3)}) == 3


def test_what_is_no_key_of_ours_is_left_to_the_library() -> None:
    assert partition_of(b"somebody else's", KEY_GROUP_SIZE, 6) == -1
