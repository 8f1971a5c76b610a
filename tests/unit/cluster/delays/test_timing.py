"""When a task is to run: what is refused, how it is rounded, and that every client brings it to the node."""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, timedelta, timezone

import pytest

from quorate.cluster.node.delays.clock_watch import ClockWatch
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.delayed_record import Delayed, decode_delayed, encode_delayed
from quorate.cluster.values.log.delay_tiers import DUE_MAX_S
from quorate.cluster.values.log.topics import DUE, QUEUES
from quorate.cluster.values.task import NewTask
from quorate.cluster.values.timing import Times, WhenDue, read_moment, times_of, wall_ms

NOW_MS = 1_800_000_000_000.25


def task(*, delay_s: float = 0.0, at_ms: int = 0, when_due: str = "run", expires_s: float = 0.0) -> NewTask:
    return NewTask(handler="h", arguments=b"", delay_s=delay_s, at_ms=at_ms, when_due=when_due, expires_s=expires_s)


def test_a_moment_is_rounded_up_to_the_millisecond_whatever_its_zone() -> None:
    at = datetime(2027, 1, 31, 9, 0, 0, 1, tzinfo=timezone(timedelta(hours=1)))
    assert wall_ms(at) == 1_801_382_400_001
    assert wall_ms(at - timedelta(microseconds=1)) == 1_801_382_400_000
    assert read_moment("2027-01-31T08:00:00.000001Z") == at


def test_a_moment_without_a_zone_is_refused_and_told_why() -> None:
    with pytest.raises(Refused, match="has no time zone: add one"):
        wall_ms(datetime(2027, 1, 31, 9))  # that is the point
    with pytest.raises(Refused, match="has no time zone: write 2027-01-31T09:00\\+01:00"):
        read_moment("2027-01-31T09:00")
    with pytest.raises(Refused, match="'soon' is not an ISO 8601 time"):
        read_moment("soon")
    with pytest.raises(Refused, match="before 1970"):
        wall_ms(datetime(1969, 1, 1, tzinfo=UTC))


def test_an_hour_is_never_before_the_delay_is_over() -> None:
    assert times_of(task(), NOW_MS) == Times(None, 0)
    assert times_of(task(delay_s=0.001), NOW_MS).due_ms == 1_800_000_000_002
    assert times_of(task(delay_s=365 * 86_400), NOW_MS).due_ms == 1_831_536_000_001
    assert times_of(task(at_ms=5), NOW_MS).due_ms == 5  # it has passed: due at once


@pytest.mark.parametrize("delay_s", [-1.0, DUE_MAX_S + 1, math.nan, math.inf])
def test_a_delay_that_is_none_is_refused(delay_s: float) -> None:
    with pytest.raises(Refused, match="use 0 to"):
        times_of(task(delay_s=delay_s), NOW_MS)


def test_a_time_too_far_two_times_and_an_unknown_kind_are_refused() -> None:
    with pytest.raises(Refused, match=r"\(400 days\)"):
        times_of(task(at_ms=2**62), NOW_MS)
    with pytest.raises(Refused, match="both given"):
        times_of(task(at_ms=5, delay_s=1), NOW_MS)
    with pytest.raises(Refused, match="when_due 'later': use one of run, requeue"):
        times_of(task(delay_s=1, when_due="later"), NOW_MS)


def test_it_expires_so_long_after_the_submit_or_after_it_is_due_and_never_later() -> None:
    assert times_of(task(expires_s=0.5), NOW_MS) == Times(None, 1_800_000_000_500)
    assert times_of(task(expires_s=0.5, delay_s=60), NOW_MS) == Times(1_800_000_060_001, 1_800_000_060_501)
    assert times_of(task(expires_s=0.5, at_ms=5), NOW_MS) == Times(5, 1_800_000_000_500)
    for wrong in (-1.0, DUE_MAX_S + 1, math.nan):
        with pytest.raises(Refused, match="expires_s"):
            times_of(task(expires_s=wrong), NOW_MS)


@pytest.mark.parametrize("queue", QUEUES)
def test_a_delayed_task_comes_back_from_its_bytes(queue: str) -> None:
    assert decode_delayed(encode_delayed(Delayed(5, queue, b"v"))) == Delayed(5, queue, b"v")


def test_what_earlier_versions_wrote_is_read_and_they_are_not_given_what_they_do_not_know() -> None:
    assert decode_delayed(b"QD\x01\x93\x05\xa4high\xc4\x01v") == Delayed(5, "high", b"v")
    assert encode_delayed(Delayed(5, "high", b"v")) == b"QD\x01\x93\x05\xa4high\xc4\x01v"
    assert encode_delayed(Delayed(5, DUE, b"v"))[2] == 2
    with pytest.raises(RecordError, match="unexpected fields"):
        decode_delayed(b"QD\x01\x93\x05\xa3due\xc4\x01v")
    with pytest.raises(RecordError, match="version 3, this node reads up to version 2"):
        decode_delayed(b"QD\x03\x93\x05\xa3due\xc4\x01v")


def test_the_kinds_are_those_that_the_api_names() -> None:
    assert NewTask(handler="h", arguments=b"").when_due == WhenDue.RUN


def test_a_clock_that_was_set_is_told_once_and_one_that_is_corrected_never() -> None:
    clock = ClockWatch(1000.0, 5.0)
    assert clock.jumped_s(1000.2501, 5.25) == 0.0
    assert clock.jumped_s(1060.5, 5.5) == pytest.approx(60.0, abs=0.01)
    assert clock.jumped_s(1060.75, 5.75) == 0.0
    assert clock.jumped_s(1001.0, 6.0) == pytest.approx(-60.0, abs=0.01)


@pytest.mark.parametrize(
    ("text", "zone"),
    [
        ("2027-01-31", ""),
        ("2027-01-31 09:00:30", ""),
        ("2027-01-31+01:00", "Europe/Berlin"),
        ("2027-03-28T02:30", "Europe/Berlin"),  # skipped by daylight saving time
        ("2027-10-31T02:30", "Europe/Berlin"),  # repeated
    ],
)
def test_both_spellings_that_a_refusal_suggests_are_accepted(text: str, zone: str) -> None:
    with pytest.raises(Refused) as refused:
        read_moment(text, zone)
    suggested = re.findall(r"2027[^ ,]+", str(refused.value).partition("write")[2])
    assert [read_moment(one).utcoffset() is not None for one in suggested] == [True, True]
