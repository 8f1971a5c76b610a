"""A datetime keeps its IANA zone, and everything that leaves for another release or language stays readable there."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import msgpack
import pytest
from dateutil import tz
from hypothesis import given
from hypothesis import strategies as st

from quorate import PayloadError, TaskState, TaskStatus, new_task, testing
from quorate.cluster.rpc import mirror, wire
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.values.schedule import Schedule
from quorate.executor import decode_value, encode_arguments, encode_value
from quorate.executor.values.encoding.payload import CallShape, call_shape
from quorate.executor.values.encoding.time_zones import join_zones

BERLIN = ZoneInfo("Europe/Berlin")
SUMMER = datetime(2026, 7, 1, 9, tzinfo=BERLIN)
FIXED = SUMMER.astimezone(timezone(timedelta(hours=2)))
ZONES = st.sampled_from([UTC, FIXED.tzinfo, BERLIN, ZoneInfo("America/New_York"), ZoneInfo("Australia/Lord_Howe")])


def described(moment: datetime) -> tuple:
    return moment.isoformat(), moment.tzinfo


@given(st.lists(st.datetimes(datetime(1980, 1, 1), datetime(2100, 1, 1), timezones=ZONES)))
def test_each_datetime_comes_back_in_its_own_zone(moments: list[datetime]) -> None:
    back = decode_value(encode_value({"moments": moments}))["moments"]
    assert list(map(described, back)) == list(map(described, moments))


@pytest.mark.parametrize("fold", [0, 1])
@pytest.mark.parametrize("wall_clock", [datetime(2026, 10, 25, 2, 30), datetime(2026, 3, 29, 2, 30)])
def test_a_repeated_or_skipped_hour_is_kept(wall_clock: datetime, fold: int) -> None:
    moment = wall_clock.replace(tzinfo=BERLIN, fold=fold)
    assert described(decode_value(encode_value(moment))) == described(moment)


@pytest.mark.parametrize("zone", [BERLIN, tz.gettz("Europe/Berlin")])
def test_a_handler_computes_the_same_wall_clock_time_as_its_caller(zone) -> None:
    def plus(moment):
        return (moment + timedelta(days=150)).isoformat()

    assert testing.run(plus, SUMMER.replace(tzinfo=zone)).value == "2026-11-28T09:00:00+01:00"


@pytest.mark.parametrize("name", ["Mars/Olympus", "../../etc/passwd"])
def test_an_unknown_zone_is_an_error_and_not_a_fixed_offset(name: str) -> None:
    with pytest.raises(PayloadError, match="is unknown on this machine"):
        decode_value(join_zones(encode_value(FIXED), msgpack.packb([[name, 1]])))


@pytest.mark.parametrize("zones", [b"\x92", msgpack.packb(7), msgpack.packb([["UTC", "x"]]), msgpack.packb([[7, 1]])])
def test_damaged_zones_are_a_payload_error(zones: bytes) -> None:
    with pytest.raises(PayloadError):
        decode_value(join_zones(encode_value(FIXED), zones))


def test_the_shape_of_a_call_with_zones_is_known() -> None:
    assert call_shape(encode_arguments([SUMMER], {"to": 1})) == CallShape(1, ("to",))


def test_grpc_messages_carry_zones_beside_the_plain_payload() -> None:
    plain, task = encode_arguments([FIXED], {}), new_task("remind", [SUMMER])
    [message] = wire.tasks_to_message([task], [0]).tasks
    assert (message.arguments, wire.task_from_message(message)) == (plain, task)

    status = TaskStatus(key=1, state=TaskState.DONE, result=encode_value(SUMMER))
    message = wire.status_to_message(status)
    assert (message.result, wire.status_from_message(message)) == (encode_value(FIXED), status)

    schedule = Schedule(name="daily", handler="remind", arguments=task.arguments)
    message = mirror.fill(pb.Schedule(), schedule)
    assert (message.arguments, mirror.read(Schedule, message)) == (plain, schedule)
