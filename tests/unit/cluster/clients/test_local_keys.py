"""The keys and the node that a client gets for single submits."""

from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.node.submitting.local_keys import Layout, LocalKeys
from quorate.cluster.values.formats.envelope import encode_key


def local_keys(layout):
    reserved = []

    def reserve(count, _timeout_s):
        first = reserved[-1].stop + 77 if reserved else 1
        reserved.append(range(first, first + count))
        return reserved[-1]

    return LocalKeys(reserve, lambda: layout), reserved


def test_each_key_is_reserved_issued_once_and_of_an_own_partition():
    local, reserved = local_keys(Layout(6, [1, 4], hosts=3))
    keys = [key for count in (64, 64, 4096, 1, 300) for key in local.take(count, 1.0)]
    assert len(set(keys)) == 4525
    assert all(any(key in block for block in reserved) for key in keys)
    assert {partition_of(encode_key(key), TASK_KEY_GROUP_SIZE, 6) for key in keys} <= {1, 4}


def test_a_node_without_workers_or_partitions_skips_no_key():
    for layout in (None, Layout(6, [], hosts=3), Layout(1, [0], hosts=1), Layout(0, [], hosts=1)):
        local, reserved = local_keys(layout)
        assert (local.take(64, 1.0), reserved) == ([], [])


def test_new_clients_take_turns_only_if_all_their_nodes_may_have_workers():
    local, _ = local_keys(Layout(6, [1], hosts=3))
    assert [local.addresses_to_skip(3) for _ in range(4)] == [0, 1, 2, 0]
    assert [local.addresses_to_skip(count) for count in (0, 1, 4, 4)] == [0, 0, 0, 0]
