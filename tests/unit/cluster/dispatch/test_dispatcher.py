"""The dispatcher shares worker time fairly among priorities, handlers and tenants."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass

import pytest

from quorate.cluster.engine.dispatch.dispatcher import LOWER_SHARE, Dispatcher
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.workers import Capacity

pytestmark = pytest.mark.unit

A, B = QueueId("a"), QueueId("b")


@dataclass(slots=True)
class Timed(Capacity):
    means_s: Mapping[str, float]

    def mean_s(self, handler: str, kind: str) -> float:
        return self.means_s.get(handler, 0.01)


def awake(*queues: QueueId) -> Dispatcher:
    dispatcher = Dispatcher()
    for queue in queues:
        dispatcher.wake(queue)
    return dispatcher


def serve(
    dispatcher: Dispatcher, turns: int, *, blocked: Collection[QueueId] = (), slots: int = 1, **means_s: float
) -> Counter[QueueId]:
    """Return how many tasks each of the endless queues starts."""
    started: Counter[QueueId] = Counter()

    def take(queue: QueueId, count: int) -> int:
        started[queue] += count
        return count

    for _ in range(turns):
        dispatcher.run(Timed(slots, means_s), lambda queue: queue not in blocked, take)
    return started


@pytest.mark.parametrize("slots", [1, 50])
def test_handlers_get_equal_worker_time(slots: int) -> None:
    started = serve(awake(A, B), 1100 // slots, slots=slots, a=0.1, b=0.01)
    assert started[A] == pytest.approx(100, abs=1)
    assert started.total() == 1100


def test_a_handler_gains_nothing_from_having_many_tenants() -> None:
    tenants = [A._replace(tenant=str(number)) for number in range(10)]
    assert serve(awake(*tenants, B), 200) == {**dict.fromkeys(tenants, 10), B: 100}


def test_a_tenant_with_longer_tasks_starts_fewer() -> None:
    slow, quick = A._replace(tenant="slow"), A._replace(tenant="quick")
    dispatcher, started = awake(slow, quick), Counter[QueueId]()
    for _ in range(500):
        started += (last := serve(dispatcher, 1))
        dispatcher.correct(slow, 0.03 * last[slow])
    assert started[slow] == pytest.approx(100, abs=2)


@pytest.mark.parametrize("late", [B, A._replace(tenant="late")])
def test_a_new_queue_starts_next_but_has_no_credit_for_its_idle_time(late: QueueId) -> None:
    dispatcher = awake(A)
    serve(dispatcher, 1000)
    dispatcher.wake(late)
    assert serve(dispatcher, 1) == {late: 1}
    assert serve(dispatcher, 100)[A] == pytest.approx(50, abs=1)


@pytest.mark.parametrize(("mean_s", "slots"), [(0.01, 1), (0.00001, 100)])
def test_a_lower_priority_gets_an_eighth_of_the_time_of_a_higher_one(mean_s: float, slots: int) -> None:
    high, low = A._replace(priority="high"), A._replace(priority="low")
    dispatcher = awake(low, high)
    assert serve(dispatcher, 1, a=mean_s) == {high: 1}
    started = serve(dispatcher, 900, slots=slots, a=mean_s)
    assert started[low] / started[high] == pytest.approx(LOWER_SHARE, rel=0.03)


def test_a_blocked_queue_takes_nothing_and_resumes_without_being_woken() -> None:
    high = A._replace(priority="high")
    dispatcher = awake(high, B)
    assert serve(dispatcher, 100, blocked=[high]) == {B: 100}
    assert serve(dispatcher, 1) == {high: 1}


def test_an_empty_queue_leaves_its_room_to_the_others_and_is_not_asked_again() -> None:
    dispatcher, asked = awake(A, B), Counter[QueueId]()

    def take(queue: QueueId, count: int) -> int:
        asked[queue] += 1
        return count if queue == B else 0

    for _ in range(3):
        dispatcher.run(slots := Timed(5, {}), lambda _: True, take)
        assert slots.free == 0
    assert asked[A] == 1


def test_pruning_forgets_queues_without_tasks() -> None:
    dispatcher = awake(A, B)
    dispatcher.prune(lambda queue: queue == B)
    assert serve(dispatcher, 4) == {B: 4}
    dispatcher.prune(lambda _: False)
    assert not dispatcher
