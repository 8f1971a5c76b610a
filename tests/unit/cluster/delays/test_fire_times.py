"""When schedules are due: daylight saving in several zones, intervals, and that the answer does not depend on where one begins to count."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from quorate.cluster.node.schedules.fire_times import FireTimes, ScheduleError

MINUTE_MS = 60_000
DAY_MS = 86_400_000


def ms(text: str, zone: str = "UTC") -> int:
    """Of a wall clock, or of a time with its offset."""
    told = datetime.fromisoformat(text)
    return int((told if told.tzinfo else told.replace(tzinfo=ZoneInfo(zone))).timestamp() * 1000)


def coming(cron: str, zone: str, start: str, count: int) -> list[str]:
    times = FireTimes(cron=cron, zone=zone)
    return [times.text(one) for one in islice(times.after(ms(start, zone)), count)]


# The cases around daylight saving that croniter documents in its issues and tests: Europe/Warsaw (82), America/Sao_Paulo (87),
# Europe/Paris (90), and those of Athens, London, Hebron and Lord Howe, whose clocks jump by half an hour.
CRONITERS = [
    ("0 0 * * *", "Europe/Warsaw", "2017-03-26T00:00", ["2017-03-27T00:00:00+02:00"]),
    ("0 * * * *", "Europe/Warsaw", "2017-03-26T01:00", ["2017-03-26T03:00:00+02:00"]),
    ("0 0 * * *", "Europe/Warsaw", "2017-10-29T00:00", ["2017-10-30T00:00:00+01:00"]),
    (
        "0 * * * *",
        "Europe/Warsaw",
        "2017-10-29T01:59",
        ["2017-10-29T02:00:00+02:00", "2017-10-29T02:00:00+01:00", "2017-10-29T03:00:00+01:00"],
    ),
    ("0 0 * * *", "America/Sao_Paulo", "2018-02-17T21:05", ["2018-02-18T00:00:00-03:00"]),
    ("0 0 * * *", "America/Sao_Paulo", "2018-02-17T23:05", ["2018-02-18T00:00:00-03:00"]),
    ("0 0 * * *", "America/Sao_Paulo", "2018-02-18T00:00", ["2018-02-19T00:00:00-03:00"]),
    (
        "1 2 * * *",
        "Europe/Paris",
        "2020-03-29T01:59:55",
        ["2020-03-29T03:00:00+02:00", "2020-03-30T02:01:00+02:00", "2020-03-31T02:01:00+02:00"],
    ),
    (
        "*/30 * * * *",
        "Europe/Athens",
        "2013-10-27T03:00",
        ["2013-10-27T03:30:00+03:00", "2013-10-27T03:00:00+02:00", "2013-10-27T03:30:00+02:00"],
    ),
    ("*/30 * * * *", "Europe/Athens", "2013-03-31T02:30", ["2013-03-31T04:00:00+03:00"]),
    ("7 * * * *", "Europe/London", "2025-03-30T00:07", ["2025-03-30T02:07:00+01:00"]),
    ("0 0 * * *", "Asia/Hebron", "2022-03-26T00:00", ["2022-03-27T01:00:00+03:00", "2022-03-28T00:00:00+03:00"]),
    ("0 * * * *", "Australia/Lord_Howe", "2019-10-06T01:03", ["2019-10-06T03:00:00+11:00"]),
    (
        "18-33 * * * *",
        "Australia/Lord_Howe",
        "2021-04-04T01:56",
        ["2021-04-04T01:30:00+10:30", "2021-04-04T01:31:00+10:30"],
    ),
]


@pytest.mark.parametrize(("cron", "zone", "start", "expected"), CRONITERS)
def test_daylight_saving_is_as_croniter_documents_it(cron: str, zone: str, start: str, expected: list[str]) -> None:
    assert coming(cron, zone, start, len(expected)) == expected


@pytest.mark.parametrize(
    ("zone", "start", "once"),
    [
        ("Europe/Berlin", "2026-10-24T12:00", "2026-10-25T02:30:00+02:00"),
        ("America/New_York", "2026-10-31T12:00", "2026-11-01T01:30:00-04:00"),
        ("Australia/Lord_Howe", "2026-04-04T12:00", "2026-04-05T01:45:00+11:00"),
    ],
)
def test_a_daily_time_that_the_clocks_show_twice_is_due_once(zone: str, start: str, once: str) -> None:
    hour, minute = once[11:13], once[14:16]
    first, second = coming(f"{minute} {hour} * * *", zone, start, 2)
    assert first == once  # croniter has a second one an hour later
    assert second[:10] > first[:10]


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "UTC"])
@pytest.mark.parametrize(
    "cron", ["30 2 * * *", "30 1 * * *", "0 * * * *", "0 */2 * * *", "10,50 1,2 * * *", "*/20 1-3 * * *"]
)
def test_the_next_time_does_not_depend_on_where_one_begins_to_count(zone: str, cron: str) -> None:
    times = FireTimes(cron=cron, zone=zone)
    for month, day in ((3, 7), (3, 28), (4, 4), (10, 3), (10, 24), (10, 31)):
        start_ms = int(datetime(2026, month, day, 10, tzinfo=UTC).timestamp() * 1000)
        known = list(islice(times.after(start_ms), 110))
        assert known == sorted(set(known))
        for minutes in range(0, 34 * 60, 47):
            later_ms = start_ms + minutes * MINUTE_MS + 500
            expected = [one for one in known if one > later_ms][:2]
            assert list(islice(times.after(later_ms), 2)) == expected


def test_years_of_a_daily_schedule_have_one_time_for_each_day() -> None:
    times = FireTimes(cron="30 2 * * *", zone="Europe/Berlin")
    start = datetime(2024, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    days = [datetime.fromisoformat(times.text(one)).date() for one in islice(times.after(ms(start.isoformat())), 1461)]
    assert days == [(start + timedelta(days=count)).date() for count in range(1461)]


def test_an_interval_counts_from_when_it_was_added() -> None:
    times = FireTimes(every_ms=7000, added_ms=1000)
    assert list(islice(times.after(0), 3)) == [8000, 15_000, 22_000]
    assert list(islice(times.after(8000), 2)) == [15_000, 22_000]
    assert next(times.after(14_999)) == 15_000


def test_a_single_time_is_due_once() -> None:
    times = FireTimes(at_ms=5000)
    assert list(times.after(0)) == [5000]
    assert list(times.after(5000)) == []


@pytest.mark.parametrize(
    "times",
    [
        FireTimes(cron="*/7 * * * *", zone="Europe/Berlin"),
        FireTimes(cron="0 3 1 * *"),
        FireTimes(every_ms=90_000, added_ms=17),
        FireTimes(at_ms=DAY_MS * 40),
    ],
)
def test_the_newest_times_are_the_last_of_all(times: FireTimes) -> None:
    for after_ms, until_ms in ((0, 3 * DAY_MS), (DAY_MS, DAY_MS + 5000), (3, 100 * DAY_MS)):
        naive = []
        for one in times.after(after_ms):
            if one > until_ms:
                break
            naive.append(one)
        for count in (1, 2, 50):
            assert times.newest(after_ms, until_ms, count) == naive[-count:]


def test_the_newest_of_many_years_is_found_soon() -> None:
    """Going through all of them would take minutes."""
    times = FireTimes(cron="* * * * *", zone="Europe/Berlin")
    until_ms = ms("2026-01-01T00:00")
    assert times.newest(0, until_ms, 3) == [until_ms - 2 * MINUTE_MS, until_ms - MINUTE_MS, until_ms]


@pytest.mark.parametrize(
    ("cron", "zone", "said"),
    [
        ("* * * *", "UTC", "expected minute, hour"),
        ("* * * * * *", "UTC", "expected minute, hour"),
        ("61 * * * *", "UTC", "Bad minute"),
        ("0 0 30 2 *", "UTC", "Bad day-of-month"),
        ("0 0 * * *", "Mars/Olympus", "unknown time zone 'Mars/Olympus'"),
        ("0 0 * * *", "../etc/passwd", "unknown time zone"),
        ("0 0 * * *", "Europe", "unknown time zone"),
    ],
)
def test_what_is_no_schedule_is_named(cron: str, zone: str, said: str) -> None:
    with pytest.raises(ScheduleError, match=said):
        FireTimes(cron=cron, zone=zone)


def test_the_usual_short_names_are_their_expressions() -> None:
    assert FireTimes(cron="@daily").cron == FireTimes(cron=" 0  0 * * * ").cron == "0 0 * * *"


@pytest.mark.parametrize("hours", ["0-23", "0-11,12-23", "0/1", "0-23/1", "0-22/2,1-23/2"])
@pytest.mark.parametrize("start", ["2027-03-28T00:00", "2027-10-31T00:00"])
def test_every_spelling_of_every_hour_follows_elapsed_time(hours: str, start: str) -> None:
    cron = f"15,45 {hours} * * *"
    assert coming(cron, "Europe/Berlin", start, 12) == coming("15,45 * * * *", "Europe/Berlin", start, 12)
    assert FireTimes(cron=cron).cron == cron  # so adding a stored schedule again still has no effect


@pytest.mark.parametrize(
    ("days", "stored"),
    [
        ("MON-SUN", "MON-7"),
        ("wed,sat-sun", "wed,sat-7"),
        ("5-0", "5-7"),
        ("MON-SUN/2", "MON-7/2"),
        ("SUN-SUN", "SUN-SUN"),
        ("0-0", "0-0"),
    ],
)
def test_a_range_that_ends_on_sunday_is_stored_as_older_nodes_read_it(days: str, stored: str) -> None:
    assert FireTimes(cron=f"0 9 * * {days}").cron == f"0 9 * * {stored}"


@pytest.mark.parametrize(
    ("cron", "advice"),
    [
        ("0 22-2 * * *", "write '0 22-23,0-2 * * *'"),
        ("0 9 ? NOV-FEB FRI-MON", "write '0 9 * NOV-12,1-FEB FRI-7,0-MON'"),
        ("0 9 ? * MON", "write '0 9 * * MON'"),
        ("0 22-4/2 * * *", "Bad hour; a range must ascend"),
        ("0 0 12 ? * MON", "without seconds"),
        ("@every 5m", "use --every"),
        ("CRON_TZ=Europe/Berlin 0 9 * * *", "use --zone"),
        ("TZ=UTC @daily", "use --zone"),
    ],
)
def test_the_spelling_of_another_scheduler_is_refused_with_one_that_works(cron: str, advice: str) -> None:
    with pytest.raises(ScheduleError) as raised:
        FireTimes(cron=cron)
    assert advice in str(raised.value)
