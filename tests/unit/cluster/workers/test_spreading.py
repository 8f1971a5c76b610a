"""When a host asks workers to move, and when they follow."""

from collections import Counter
from dataclasses import replace

import pytest

from quorate.cluster.node.members.node_news import NodeNews, WorkerNews
from quorate.cluster.node.workers.spreading import surplus
from quorate.cluster.worker.node_list import NodeList
from quorate.executor.internal_api import Access


def node(api, manifests, partitions=(0,)):
    workers = [WorkerNews("w", 1, manifest, "", 0, "", 1, 0, 0, 0) for manifest in manifests]
    return NodeNews(api=api, workers=workers, index=replace(NodeNews().index, partitions=partitions))


@pytest.mark.parametrize(
    ("own", "others", "moves"),
    [
        ("aa", [node("n1", "a"), node("n2", "")], {"a": ("n2", 1)}),
        ("aa", [node("n1", "a"), node("n2", "a")], {}),
        ("ab", [node("n1", "")], {}),
        ("aa", [node("n1", "bbb")], {"a": ("n1", 1)}),
        ("aaa", [node("drained", "", partitions=())], {}),
        ("a" * 40, [node("n1", "")], {"a": ("n1", 10)}),
    ],
)
def test_workers_move_to_the_voter_with_the_fewest_of_their_manifest(own, others, moves):
    assert surplus(Counter(own), others) == moves


def test_a_worker_moves_to_the_named_node_but_not_forever():
    nodes = NodeList("a:1,b:1,c:1", Access(), insecure=False)
    assert nodes.move_to("c:1")
    nodes.rotate()
    assert nodes.current == "c:1"
    assert [nodes.move_to("unknown:1") for _ in range(3)] == [True, True, False]


def test_a_worker_with_one_address_stays():
    assert not NodeList("a:1", Access(), insecure=False).move_to("b:1")
