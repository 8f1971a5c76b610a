"""A pattern stands for every task on its queue that has no declaration of its own."""

import pytest

from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews
from quorate.cluster.values.workers.handler_patterns import HandlerNames
from quorate.cluster.values.workers.manifest import decode_manifest, encode_manifest
from quorate.executor import Handler, Limit

PATTERN, OWN = Handler(name="*@gpu"), Handler(name="render@gpu", limits=(Limit("cards", concurrency=2),))


def test_a_manifest_finds_a_task_by_its_name_or_else_by_its_queue():
    manifest = decode_manifest(encode_manifest([PATTERN, OWN]).data)
    handlers = manifest.handlers
    assert (handlers["render@gpu"], handlers["scan@gpu"], handlers.get("scan@gpu")) == (OWN, PATTERN, PATTERN)
    assert (sorted(handlers), manifest.queues) == (["*@gpu", "render@gpu"], ("gpu",))


@pytest.mark.parametrize("name", ["scan@cpu", "scan", "gpu", "scan@other@gpu", ""])
def test_a_pattern_matches_no_other_queue(name):
    handlers = encode_manifest([PATTERN]).handlers
    assert (name in handlers, handlers.get(name), name in HandlerNames(handlers)) == (False, None, False)
    with pytest.raises(KeyError):
        handlers[name]


def test_the_directory_keeps_patterns_beside_the_handlers_of_nodes():
    workers = HandlerDirectory.of_workers([PATTERN, OWN], HandlerNames(["*@gpu", "render@gpu", "*@left"]))
    directory = HandlerDirectory.of([NodeNews(handlers=["native"])]).with_workers(workers)
    assert [directory.has(name) for name in ("native", "scan@gpu", "scan@left")] == [True, True, False]
    assert [directory.knows(name) for name in ("scan@left", "scan@cpu")] == [True, False]
    assert (directory.limits.get("scan@gpu"), directory.limits.get("render@gpu")) == ({()}, {OWN.limits})
