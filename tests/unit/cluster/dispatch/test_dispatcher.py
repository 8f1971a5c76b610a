"""The dispatcher shares worker time fairly among priorities, handlers and tenants."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass

import pytest

from quorate.cluster.node.dispatch.dispatcher import LOWER_SHARE, Dispatcher
from quorate.cluster.node.dispatch.instructions import Deliver
from quorate.cluster.values.log.log_events import Reread
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.one_node import Capacity, OneNode, only

A, B = QueueId("a"), QueueId("b")


@dataclass(slots=True)
class Timed(Capacity):
    means_s: Mapping[str, float]

    def mean_s(self, handler: str, kind: str) -> float:
        return self.means_s.get(handler, 0.01)


def awake(*queues: QueueId, empty: Collection[QueueId] = ()) -> Dispatcher:
    dispatcher = Dispatcher(lambda queue: queue not in empty)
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


def test_a_tenant_is_charged_for_a_long_task_even_if_its_queue_was_away_meanwhile() -> None:
    slow, quick = A._replace(tenant="slow"), A._replace(tenant="quick")
    dispatcher = awake(slow, quick, empty=(empty := {slow}))
    serve(dispatcher, 10)
    dispatcher.prune()
    dispatcher.correct(slow, 5.0)
    dispatcher.prune()
    empty.clear()
    dispatcher.wake(slow)
    assert serve(dispatcher, 100) == {quick: 100}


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
    dispatcher = awake(A, B, empty=(empty := {A}))
    dispatcher.prune()
    assert serve(dispatcher, 4) == {B: 4}
    empty.add(B)
    dispatcher.prune()
    assert not dispatcher


def test_a_queue_that_its_turn_has_emptied_is_not_asked_again() -> None:
    assert serve(awake(A, B, empty={A}), 3, slots=5) == {A: 1, B: 14}


@pytest.mark.parametrize("field", ["handler", "kind", "tenant"])
@pytest.mark.parametrize("is_blocked", [False, True])
def test_filling_a_slot_looks_at_a_bounded_number_of_queues(field: str, is_blocked: bool) -> None:
    class Name(str):
        lookups = 0

        def __hash__(self) -> int:
            Name.lookups += 1
            return super().__hash__()

    class Folding(Timed):
        def queue_kind(self, handler: str, kind: str) -> str:
            return ""

    def lookups(count: int) -> int:
        dispatcher = awake(*(QueueId(Name("a"))._replace(**{field: Name(number)}) for number in range(count)))
        for _ in range(3):
            Name.lookups = 0
            dispatcher.run(slots := Folding(1, {}), lambda _: not is_blocked, lambda _, wanted: wanted)
            assert slots.free == is_blocked
        return Name.lookups

    assert lookups(2000) == lookups(200)


def test_a_queue_behind_many_blocked_ones_starts_as_soon_as_it_is_woken() -> None:
    blocked = {QueueId(str(number)) for number in range(500)}
    dispatcher = awake(*blocked)
    serve(dispatcher, 1, blocked=blocked)
    dispatcher.wake(A)
    assert serve(dispatcher, 1, blocked=blocked) == {A: 1}


def test_a_handler_with_large_arguments_leaves_half_of_the_bytes_in_flight_to_the_others() -> None:
    node = OneNode(cache_bytes=8 << 20)
    node.submit(A, 40, size=100_000)
    node.submit(B, 5)

    def dispatch() -> Counter[str]:
        found = only(
            Deliver,
            node.queues.own.dispatch(Capacity(100), 2_000_000 - sum(node.state.in_flight_bytes.values()), *node.time),
        )
        return Counter(each.records.origin.queue.handler for each in found for _ in each.records.offsets)

    assert dispatch() == {"a": 10, "b": 5}
    node.state.in_flight_bytes["a"] = 1_000_000
    node.submit(B, 5)
    assert dispatch() == {"b": 5}
    node.state.in_flight_bytes["a"] = 0
    assert dispatch() == {"a": 10}


def test_tasks_that_wait_for_unwritten_results_start_once_those_are_stored() -> None:
    node = OneNode()
    node.submit(A, 5)
    node.state.unwritten_bytes = 2_000_000
    assert not only(Deliver, node.queues.own.dispatch(Capacity(100), 0, *node.time))
    node.state.unwritten_bytes = 0
    node.queues.turn(*node.time, is_connected=True)
    assert only(Deliver, node.queues.own.dispatch(Capacity(100), 2_000_000, *node.time))


def test_a_handler_with_many_uncached_tenants_does_not_delay_the_rereads_of_another() -> None:
    node = OneNode(cache_bytes=0)
    for number in range(100):
        node.submit(A._replace(tenant=str(number)))
    node.submit(B._replace(kind="paused"))
    node.state.paused_kinds.add("paused")
    assert not node.dispatch(1)
    node.state.paused_kinds.clear()
    assert not node.dispatch(1)
    assert 100 in [request.first for request in only(Reread, node.run(0.1))]


@pytest.mark.parametrize(("priority", "first"), [("normal", "b"), ("high", "a")])
def test_a_lower_rank_gets_all_slots_within_its_priority(priority: str, first: str) -> None:
    class Ranked(Capacity):
        def rank(self, handler: str, kind: str) -> int:
            return "ba".index(handler)

    dispatcher, started = awake(A._replace(priority=priority), B), []
    for _ in range(8):
        dispatcher.run(Ranked(1), lambda queue: True, lambda queue, count: started.append(queue.handler) or count)
    assert started == [first] * 8


def test_a_lower_priority_earns_nothing_from_guessed_run_times() -> None:
    class Guessed(Timed):
        def is_measured(self, handler: str, kind: str) -> bool:
            return False

    dispatcher = awake(high := A._replace(priority="high"), A)
    dispatcher.run(Guessed(4, {"a": 1.0}), lambda queue: True, lambda queue, count: count)
    assert serve(dispatcher, 8, a=0.001) == {high: 8}
