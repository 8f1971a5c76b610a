"""A backlog of many tenants needs few subqueues, and is still served fairly."""

from __future__ import annotations

from quorate.cluster.node.dispatch.index.overflow import UNSERVED_MAX
from quorate.cluster.node.dispatch.instructions import Deliver, Discard
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.queues import OVERFLOW, UNREADABLE, QueueId
from tests.dispatch.one_node import OneNode, only

TENANTS = [f"t{number}" for number in range(5 * UNSERVED_MAX)]


def crowded(tasks_of_the_first=1):
    node = OneNode(cache_bytes=64 << 20)
    for number, tenant in enumerate(TENANTS):
        node.submit(QueueId("mail", tenant=tenant), tasks_of_the_first if number < UNSERVED_MAX else 1)
    return node


def serve(node, rounds):
    for _ in range(rounds):
        for each in only(Deliver, node.dispatch(100)):
            node.queues.own.complete(each.records.origin, each.records.offsets)
            yield each.records.origin.queue.tenant
        node.run(0.1)


def test_small_tenants_run_once_each_in_order_with_a_bounded_number_of_subqueues():
    node, served = crowded(), []
    for tenant in serve(node, 30):
        served.append(tenant)
        assert sum(count.queues for count in node.queues.summary.counts) <= 2 * UNSERVED_MAX
    assert served == TENANTS
    assert not node.queues.open_offsets("", "")


def test_tenants_with_long_backlogs_do_not_hold_up_the_overflow():
    assert set(serve(crowded(tasks_of_the_first=50), 60)) == set(TENANTS)


def test_a_checkpoint_ends_before_the_overflow():
    [checkpoint] = [each.checkpoint for each in only(Progress, crowded().run(10)) if each.checkpoint]
    assert checkpoint.position == UNSERVED_MAX
    assert [each.queue.tenant for each in checkpoint.queues] == TENANTS[:UNSERVED_MAX]


def test_a_purge_reaches_the_overflow():
    node = crowded()
    node.state.rules = OperatorRules(purged_handlers={"mail": 500})
    offsets = [offset for each in only(Discard, node.run(5)) for offset in each.records.offsets]
    assert sorted(offsets) == list(range(len(TENANTS)))


def test_a_record_cannot_name_the_overflow_as_its_tenant():
    node = OneNode()
    node.submit(QueueId("mail", tenant=OVERFLOW))
    assert [each.records.origin.queue for each in only(Deliver, node.dispatch(1))] == [UNREADABLE]
