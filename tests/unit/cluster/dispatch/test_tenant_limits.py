"""Per-tenant concurrency limits on one node."""

from __future__ import annotations

from statistics import fmean

import pytest

from quorate.cluster.node.limits.tenant_limits import (
    CLUSTER_SUBJECTS_MAX,
    SUBJECTS_MAX,
    TURN_S,
    TenantLimits,
    subject_of,
    subjects_allowed,
)
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Share, ShareRow, operations
from tests.ledger_driver import Driver

pytestmark = pytest.mark.unit

ANN, BOB = QueueId("h", tenant="ann"), QueueId("h", tenant="bob")


def grant(limits: TenantLimits, held: dict[str, Share], now: float = 0.0) -> None:
    """Negotiate with a ledger that grants every request."""
    for _ in range(2):
        _, asked = limits.allot(1, lambda name: held.get(name, Share(0, 0)), list(held), lambda _: {}, 0, now)
        held.clear()
        held.update({name: Share(one.hold, one.wanted) for name, one in asked.items() if one.hold})


def granted(*queues: QueueId) -> tuple[TenantLimits, dict[str, Share]]:
    limits, held = TenantLimits(), dict[str, Share]()
    assert [limits.capacity(queue, 2, 0.0) for queue in queues] == [0] * len(queues)
    grant(limits, held)
    assert list(limits.woken) == list(queues)
    limits.woken.clear()
    return limits, held


def test_a_tenant_at_its_limit_blocks_no_other_and_is_woken_when_a_task_ends() -> None:
    limits, _ = granted(ANN, BOB)
    limits.add_running(ANN, 2)
    assert (limits.capacity(ANN, 2, 0.0), limits.capacity(BOB, 2, 0.0)) == (0, 2)
    limits.add_running(ANN, -1)
    assert list(limits.woken) == [ANN]
    assert limits.capacity(ANN, 2, 0.0) == 1


def test_the_queues_of_a_tenant_share_its_limit() -> None:
    limits, _ = granted(ANN)
    limits.add_running(ANN._replace(priority="high"), 2)
    assert limits.capacity(ANN, 2, 0.0) == 0


def test_a_lowered_limit_applies_before_the_ledger_is_asked() -> None:
    assert granted(ANN)[0].capacity(ANN, 1, 0.0) == 1


def test_the_share_is_kept_until_the_last_task_has_ended() -> None:
    limits, held = granted(ANN)
    limits.add_running(ANN, 1)
    limits.mark_empty(ANN)
    grant(limits, held)
    assert subject_of(ANN) in held
    limits.add_running(ANN, -1)
    grant(limits, held)
    assert not held


def test_nothing_starts_without_a_lease_and_the_queue_is_woken_afterward() -> None:
    limits, held = granted(ANN)
    limits.stop()
    assert limits.capacity(ANN, 2, 0.0) == 0
    grant(limits, held)
    assert list(limits.woken) == [ANN]


@pytest.mark.parametrize("count", [SUBJECTS_MAX + 1, 3 * SUBJECTS_MAX])
def test_more_tenants_than_the_ledger_takes_all_get_turns(count: int) -> None:
    limits, held = TenantLimits(), dict[str, Share]()
    queues = [QueueId("h", tenant=str(number)) for number in range(count)]
    limits.woken = dict.fromkeys(queues)
    served: list[set[QueueId]] = [set(), set()]
    for step in range(64):
        now, woken, limits.woken = step * TURN_S / 4, limits.woken, {}
        started = [queue for queue in woken if limits.capacity(queue, 1, now)]
        for queue in started:
            limits.add_running(queue, 1)
            assert not limits.capacity(queue, 1, now)
        grant(limits, held, now)
        assert len(held) <= SUBJECTS_MAX
        for queue in started:
            limits.add_running(queue, -1)
        served[step // 32].update(started)
    assert served == [set(queues)] * 2


def test_a_tenant_whose_limit_is_fully_held_by_another_node_delays_no_other_tenant() -> None:
    ledger, limits = Driver(), TenantLimits()
    own, other = ledger.open("own"), ledger.open("other")

    def mine(name: str) -> Share:
        return ledger.machine.shares.of(name).get(own, Share(0, 0))

    def others(name: str) -> dict[int, Share]:
        return {session: share for session, share in ledger.machine.shares.of(name).items() if session != own}

    def negotiate() -> None:
        for _ in range(5):
            allotted = limits.allot(own, mine, [], others, 0, 0.0)
            if not (request := allotted.next_request(mine, others)):
                return
            ledger.do(operations.share([ShareRow(name, 2, one.hold, one.wanted) for name, one in request.items()]), own)
        pytest.fail(f"the request is repeated without effect: {request}")

    ledger.do(operations.share([ShareRow(subject_of(ANN), 2, 2, 2)]), other)
    for queue in (ANN, BOB):
        limits.capacity(queue, 2, 0.0)
        negotiate()
    assert (limits.capacity(ANN, 2, 0.0), limits.capacity(BOB, 2, 0.0)) == (0, 2)

    ledger.do(operations.share([ShareRow(subject_of(ANN), 2, 1, 2)]), other)
    negotiate()
    assert limits.capacity(ANN, 2, 0.0) == 1


def test_nodes_with_many_tenants_all_get_shares_and_leave_room_for_other_limits() -> None:
    nodes = [(TenantLimits(), dict[str, Share]()) for _ in range(4)]
    sizes: list[list[int]] = []
    for step in range(60):
        now = step * TURN_S / 4
        for number, (limits, held) in enumerate(nodes[: 3 if step < 10 else 4]):
            for tenant in range(400):
                limits.capacity(QueueId("h", tenant=f"{number}/{tenant}"), 1, now)
            allowed = subjects_allowed(len(held), sum(len(each) for _, each in nodes), len(nodes))
            _, asked = limits.allot(
                1, lambda name, held=held: held.get(name, Share(0, 0)), list(held), lambda _: {}, 0, now, allowed
            )
            held.clear()
            held.update({name: Share(one.hold, one.wanted) for name, one in asked.items() if one.hold})
            assert sum(len(each) for _, each in nodes) <= CLUSTER_SUBJECTS_MAX
        sizes.append([len(held) for _, held in nodes])
    assert min(map(fmean, zip(*sizes[20:], strict=True))) > CLUSTER_SUBJECTS_MAX / len(nodes) / 2
