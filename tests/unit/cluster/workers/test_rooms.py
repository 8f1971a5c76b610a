"""A worker describes only the handlers that its host asks about, and then only their changes."""

from __future__ import annotations

from quorate.cluster.worker import rooms as rooms_module
from quorate.cluster.worker.rooms import Rooms
from quorate.executor import Capacity, Lane, ObstacleKind
from quorate.executor.internal_api import PoolState, Profile, Snapshot

SEND, POOL = ("send", ""), object()


def report(rooms, *, mean_s=1.0, active=(), blocked=None, **changes):
    snapshot = Snapshot(pools={POOL: PoolState(4, 4)}, is_accepting=True)._replace(**changes)
    capacity = Capacity(snapshot, lambda *name: Profile(name, POOL, Lane.CPU_LONG, mean_s))
    return rooms.report(capacity, (), active, blocked or {})


def described():
    rooms = Rooms()
    rooms.asked.add(SEND)
    assert report(rooms).descriptions.keys() == {SEND}
    return rooms


def test_only_changes_of_the_room_are_reported():
    rooms = Rooms()
    assert report(rooms).descriptions == {}
    assert report(rooms) is None
    rooms.received += 1
    assert report(rooms).room.received == 1
    assert report(rooms, loads={POOL: 3}).room.loads == {id(POOL): 3}


def test_a_question_is_answered_even_if_nothing_has_changed():
    rooms = described()
    rooms.asked.add(SEND)
    assert report(rooms).descriptions.keys() == {SEND}


def test_a_mean_run_time_is_sent_again_only_after_a_large_change():
    rooms = described()
    assert report(rooms, mean_s=1.09, active=[SEND]) is None
    assert report(rooms, mean_s=1.11, active=[SEND]).descriptions[SEND].mean_s == 1.11


def test_a_new_revision_updates_the_handlers_without_tasks_too():
    assert report(described(), mean_s=2.0, revision=1).descriptions[SEND].mean_s == 2.0


def test_a_handler_is_blocked_and_released():
    rooms = described()
    blocker = report(rooms, blocked={"send": "no GPU"}).descriptions[SEND].blocker
    assert (blocker.kind, blocker.detail) == (ObstacleKind.FAILING_WORKERS, "no GPU")
    assert report(rooms).descriptions[SEND].blocker is None


def test_both_sides_forget_the_descriptions_beyond_the_bound(monkeypatch):
    rooms = described()
    monkeypatch.setattr(rooms_module, "DESCRIBED_MAX", 0)
    assert report(rooms).forgets
    assert report(rooms, mean_s=2.0, revision=1).descriptions == {}
