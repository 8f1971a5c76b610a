"""Clients of 0.7 put a prefix on the priority of a debounced task or a dependent."""

import pytest

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.wire import task_from_message


@pytest.mark.parametrize(("prefix", "option"), [("debounced/", {"debounce_key": "k"}), ("after/", {"after": b"x"})])
def test_a_node_removes_the_prefix(prefix, option):
    assert task_from_message(pb.NewTask(handler="h", priority=f"{prefix}low", **option)).priority == "low"
