"""Which fire times are fired and which are skipped: misfire, overlap, jitter, after stops of any length."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

import pytest

from quorate.cluster.node.schedules.agenda import Agenda
from quorate.cluster.node.schedules.firing_decision import Decision, decide, due_ms, fire_times_of, jitter_ms, storable
from quorate.cluster.node.schedules.schedule_state import OPEN_MAX, Firing, ScheduleState, Skipped
from quorate.cluster.values.schedule import Schedule

SECOND, HOUR = 1000, 3_600_000


def state(decided_through_ms: int = 0, **content: Any) -> ScheduleState:
    """Due each second unless told otherwise."""
    told = Schedule(**{"name": "s", "handler": "h", "arguments": b"", "every_ms": SECOND, **content})
    return ScheduleState(
        schedule=told, number=1, who="me", added_ms=0, changed_ms=0, decided_through_ms=decided_through_ms
    )


def decision(one: ScheduleState, now_ms: int, executed: Collection[int] = ()) -> Decision | None:
    return decide(one, fire_times_of(one), now_ms, executed.__contains__)


def test_nothing_is_decided_before_its_time() -> None:
    assert decision(state(), 999) is None
    assert decision(state(), 1000) == Decision(through_ms=1000, times=[1000], skipped=None)


@pytest.mark.parametrize("misfire", ["skip", "once", "all"])
def test_what_is_late_by_less_than_a_minute_is_fired_whatever_the_policy(misfire: str) -> None:
    """A change of leader takes seconds, and loses nothing."""
    found = decision(state(5 * SECOND, misfire=misfire), 9 * SECOND + 10)
    assert found == Decision(through_ms=9000, times=[6000, 7000, 8000, 9000], skipped=None)


def test_after_an_hour_the_policy_decides() -> None:
    hourly = {"every_ms": HOUR}
    noon = 12 * HOUR
    late, soon = noon + HOUR // 2, noon + SECOND
    missed = Skipped(HOUR, noon, "misfire")
    assert decision(state(misfire="once", **hourly), late) == Decision(through_ms=noon, times=[noon], skipped=missed)
    assert decision(state(misfire="skip", **hourly), late) == Decision(
        through_ms=noon, times=[], skipped=Skipped(HOUR, noon + 1, "misfire")
    )
    # the newest is not missed: it is run
    assert decision(state(misfire="skip", **hourly), soon) == Decision(through_ms=noon, times=[noon], skipped=missed)
    found = decision(state(misfire="all", **hourly), late)
    assert found == Decision(through_ms=noon, times=[HOUR * n for n in range(1, 13)], skipped=None)


def test_catching_up_is_bounded_and_says_what_it_skipped() -> None:
    found = decision(state(misfire="all"), 24 * HOUR)
    assert found is not None
    assert (len(found.times), found.times[-1]) == (OPEN_MAX, 24 * HOUR)
    assert found.skipped == Skipped(SECOND, found.times[0], "full")


def test_a_full_schedule_fires_no_more_until_there_is_room() -> None:
    waiting = tuple(Firing(n, n) for n in range(1, OPEN_MAX + 1))
    full = replace(state(9000, overlap="queue"), open=waiting)
    assert decision(full, 10_000) == Decision(through_ms=10_000, times=[], skipped=Skipped(10_000, 10_001, "full"))


def test_overlap_skip_fires_only_when_the_last_run_is_over() -> None:
    one = replace(state(5000, overlap="skip"), last=Firing(5000, 17))
    assert decision(one, 6000) == Decision(through_ms=6000, times=[], skipped=Skipped(6000, 6001, "overlap"))
    assert decision(one, 6000, {17}) == Decision(through_ms=6000, times=[6000], skipped=None)
    # several at once would run side by side
    assert decision(one, 8000, {17}) == Decision(through_ms=8000, times=[8000], skipped=Skipped(6000, 8000, "overlap"))
    not_stored = replace(one, last=None, open=(Firing(5000, 17),))
    assert decision(not_stored, 6000) == Decision(through_ms=6000, times=[], skipped=Skipped(6000, 6001, "overlap"))


def test_overlap_queue_stores_one_after_the_other() -> None:
    firings = (Firing(1000, 1), Firing(2000, 2))
    queued = replace(state(2000, overlap="queue"), open=firings)
    assert storable(queued, set().__contains__) == firings[:1]
    second = replace(queued, last=firings[0], open=firings[1:])
    assert storable(second, set().__contains__) == ()
    assert storable(second, {1}.__contains__) == firings[1:]
    assert storable(replace(queued, schedule=state().schedule), set().__contains__) == firings


def test_a_paused_schedule_is_never_due() -> None:
    paused = replace(state(), is_paused=True)
    assert decision(paused, HOUR) is None
    assert due_ms(paused, fire_times_of(paused)) is None


def test_a_single_time_that_was_missed_is_run_or_skipped_as_asked() -> None:
    once = {"every_ms": 0, "at_ms": 5000}
    assert decision(state(misfire="once", **once), HOUR) == Decision(through_ms=5000, times=[5000], skipped=None)
    assert decision(state(misfire="skip", **once), HOUR) == Decision(
        through_ms=5000, times=[], skipped=Skipped(5000, 5001, "misfire")
    )
    assert decision(state(5000, **once), HOUR) is None


def test_jitter_delays_each_firing_by_its_own_part_and_keeps_their_order() -> None:
    one = state(every_ms=10 * SECOND, jitter_ms=9 * SECOND)
    delays = [jitter_ms(one.schedule, n * 10_000) for n in range(1, 200)]
    assert min(delays) < 500 < 8500 < max(delays) <= 9000
    assert delays != [jitter_ms(replace(one.schedule, name="t"), n * 10_000) for n in range(1, 200)]
    fired: list[tuple[int, int]] = []
    for now_ms in range(0, 2_000_000, 100):
        found = decision(one, now_ms)
        if found is not None:
            fired += [(time_ms, now_ms) for time_ms in found.times]
            one = replace(one, decided_through_ms=found.through_ms)
    assert [time_ms for time_ms, _ in fired] == [n * 10_000 for n in range(1, len(fired) + 1)]
    assert all(0 <= now_ms - time_ms - delay < 100 for (time_ms, now_ms), delay in zip(fired, delays, strict=False))


def test_with_jitter_longer_than_the_interval_nothing_is_lost() -> None:
    one = state(every_ms=0, cron="* * * * *", jitter_ms=600_000)
    fired: list[int] = []
    for now_ms in range(0, 2 * HOUR, 7000):
        found = decision(one, now_ms)
        if found is not None:
            assert found.skipped is None
            fired += found.times
            one = replace(one, decided_through_ms=found.through_ms)
    assert fired == [n * 60_000 for n in range(1, len(fired) + 1)]
    assert len(fired) > 100


def test_the_agenda_names_what_is_due_and_forgets_what_is_gone() -> None:
    fast, slow = state(name="fast"), state(name="slow", every_ms=HOUR)
    agenda = Agenda()
    agenda.follow({"fast": fast, "slow": slow})
    assert agenda.next_ms() == SECOND
    assert agenda.due(SECOND - 1, 10) == []
    assert [entry.state for entry in agenda.due(HOUR, 10)] == [fast, slow]
    assert [entry.state for entry in agenda.due(HOUR, 1)] == [fast]  # still: nothing was decided
    later = replace(fast, decided_through_ms=HOUR, open=(Firing(HOUR, 3),))
    agenda.follow({"fast": later, "slow": slow})
    assert [entry.state for entry in agenda.due(HOUR, 10)] == [slow]
    assert agenda.open == {"fast"}
    agenda.follow({"slow": slow})
    assert agenda.open == set()
    assert agenda.due(2 * HOUR, 10) == agenda.due(HOUR, 10)


def test_a_schedule_that_this_node_cannot_read_holds_up_no_other() -> None:
    agenda = Agenda()
    agenda.follow({"a": state(name="a", zone="Mars/Olympus"), "b": state(name="b")})
    assert "unknown time zone 'Mars/Olympus'" in agenda.unreadable["a"]
    assert [entry.state.schedule.name for entry in agenda.due(SECOND, 10)] == ["b"]
    agenda.follow({"a": state(name="a"), "b": state(name="b")})
    assert agenda.unreadable == {}
