"""The room of a Celery worker, as its host computes it."""

from quorate.cluster.celery_apps.consumer.prefetched import LANE, UNLIMITED_PREFETCH, Prefetched
from quorate.executor import Handler, Limits, ObstacleKind, Task

PLAIN, OTHER = "add@celery", "mail@celery"


def worker(prefetch, **options):
    held = Prefetched()
    held.prefetch = prefetch
    held.consume([Handler(name="*@celery", **options)])
    return held


def add(held, key, handler=PLAIN, now=0.0):
    return held.add(Task(key, key, 1, handler, b""), now)


def room(held, handler=PLAIN, now=0.0):
    return held.capacity(now).room(handler)


def test_only_unacknowledged_messages_count_against_the_prefetch_count():
    held = worker(2)
    first, second = add(held, 1), add(held, 2, OTHER)
    assert room(held) == 0
    held.acknowledge(first)
    assert room(held) == 1
    held.remove(first)
    assert room(held) == 1
    held.remove(second)
    assert room(held) == 2


def test_a_prefetch_count_of_zero_is_large_but_bounded():
    assert 100 < room(worker(0)) <= UNLIMITED_PREFETCH


def test_a_concurrency_limit_counts_a_task_from_its_delivery_to_its_end():
    held = worker(8)
    held.tune(Limits(handlers={PLAIN: 1}, lanes={LANE: 3}))
    held.acknowledge(first := add(held, 1))
    assert (room(held), add(held, 2), room(held, OTHER)) == (0, None, 2)
    assert held.capacity(0.0).obstacle(PLAIN).kind is ObstacleKind.HANDLER_LIMIT
    assert held.use([PLAIN]) == {PLAIN: (0, 1)}
    held.remove(first)
    assert room(held) == 1


def test_the_lower_rate_limit_applies_and_refills_with_time():
    held = worker(8, max_rate=2)
    assert add(held, 1) is not None
    assert (room(held, now=0.4), add(held, 2, now=0.4), room(held, now=0.5)) == (0, None, 1)
    assert held.capacity(0.4).obstacle(PLAIN).kind is ObstacleKind.MAX_RATE
    held.tune(Limits(rates={PLAIN: 0, OTHER: 0}))
    assert (room(held, now=9.0), room(held, OTHER, now=9.0)) == (0, 0)


def test_a_cancelled_queue_has_no_room_but_stays_declared_for_its_running_tasks():
    held = worker(8)
    running = add(held, 1)
    held.consume([])
    assert (room(held), add(held, 2), list(held.declarations())) == (0, None, ["*@celery"])
    held.remove(running)
    assert held.declarations() == {}


def test_without_prefetching_a_running_task_keeps_its_slot():
    held = worker(1)
    held.counts_running = True
    held.acknowledge(add(held, 1))
    assert room(held) == 0


def test_a_frozen_worker_has_no_room_and_says_why():
    held = worker(8)
    held.block("it is frozen")
    assert (room(held), held.capacity(0.0).obstacle(PLAIN).detail) == (0, "it is frozen")
    held.block("")
    assert room(held) == 8
