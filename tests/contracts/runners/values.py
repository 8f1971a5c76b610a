"""What goes in comes out: arguments and results of every type, large ones, and the context."""

from __future__ import annotations

import math
import uuid
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.executor import PAYLOAD_BYTES_MAX, Status, decode_value, encode_value
from tests.contracts.runners.case import case
from tests.contracts.runners.harness import RunnerHarness

ROOM_BYTES = 1_000  # for what stands around a value in a payload
NONE = encode_value(None)
ZONES = st.integers(-14 * 60, 14 * 60).map(lambda minutes: timezone(timedelta(minutes=minutes)))
PLAIN = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=40)
)
PLAIN_MIXTURES = st.recursive(
    PLAIN, lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=8), inner, max_size=4)
)
MIXTURES = st.recursive(
    PLAIN
    | st.floats(allow_nan=False)
    | st.binary(max_size=40)
    | st.datetimes(timezones=ZONES)
    | st.decimals(allow_nan=False, allow_infinity=False)
    | st.uuids(),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.text(max_size=8) | st.integers(-(2**63), 2**63 - 1), inner, max_size=4)
    ),
)


def _comes_back(harness: RunnerHarness, *values: object) -> None:
    for value in values:
        back = harness.value("echo", value)
        assert back == value
        assert type(back) is type(value)


@case("Passes `None`, `True` and `False`")
def constants(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, None, True, False)


@case("Passes signed and unsigned 64-bit integers")
def integers(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, 0, -1, 127, 128, -129, 65_536, 2**31, -(2**31) - 1, 2**63 - 1, -(2**63), 2**63, 2**64 - 1)


@case("Passes floats")
def floats(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, 0.1, -1e300, 5e-324)
    assert math.copysign(1.0, harness.value("echo", -0.0)) == -1.0


@case("Passes infinity and NaN")
def no_numbers(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, math.inf, -math.inf)
    assert math.isnan(harness.value("echo", math.nan))


@case("Passes Unicode strings")
def texts(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, "", "naïve", "任务", "\U0001f680 and \x00", "x" * 70_000)


@case("Passes bytes")
def byte_strings(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, b"", bytes(range(256)), b"\xff" * 70_000)


@case("Passes nested lists")
def lists(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, [], [1, [2.5, ["three", ["4", None]]]], list(range(70_000)))


@case("Passes maps with string keys")
def maps(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, {}, {"a": 1, "b": {"c": [1, 2]}}, {str(n): n for n in range(20)})


@case("Passes maps with integer keys")
def numbered_maps(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, {1: "one", -2: "two"}, {"a": {1: [2]}})


@case("Passes timezone-aware datetimes")
def moments(harness: RunnerHarness, folder: Path) -> None:
    india = timezone(timedelta(hours=5, minutes=30))
    berlin = ZoneInfo("Europe/Berlin")
    moment = datetime(2026, 12, 31, 23, 59, 58, 123_456, tzinfo=UTC)
    for value in (moment, moment.replace(microsecond=0), moment.astimezone(india), moment.astimezone(berlin)):
        _comes_back(harness, value)
        assert harness.value("echo", value).utcoffset() == value.utcoffset()


@case("Passes decimals without losing precision")
def decimals(harness: RunnerHarness, folder: Path) -> None:
    for text in ("0.10", "-12345678901234567890.123456789", "1E+3", "0E-7"):
        assert str(harness.value("echo", Decimal(text))) == text


@case("Passes UUIDs")
def uuids(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, uuid.UUID("12345678-1234-5678-9abc-def012345678"), uuid.UUID(int=2**128 - 1))


@case("Passes random combinations of all these types")
def mixtures(harness: RunnerHarness, folder: Path) -> None:
    _all_come_back(harness, MIXTURES)


@case("Passes random combinations of JSON types")
def plain_mixtures(harness: RunnerHarness, folder: Path) -> None:
    _all_come_back(harness, PLAIN_MIXTURES)


def _all_come_back(harness: RunnerHarness, mixtures: st.SearchStrategy[object]) -> None:
    @settings(max_examples=6, deadline=None)
    @given(st.lists(mixtures, min_size=5, max_size=30))
    def come_back(values: list[object]) -> None:
        seqs = harness.offer_many("echo", [(value,) for value in values])
        assert [decode_value(harness.outcome(seq).result or NONE) for seq in seqs] == values

    come_back()


@case("Accepts positional or keyword arguments")
def named_arguments(harness: RunnerHarness, folder: Path) -> None:
    assert harness.value("join", "a", "b") == "a-b"
    assert harness.value("join", right="b", left="a") == "a-b"


@case("Accepts both kinds of arguments in one call")
def mixed_arguments(harness: RunnerHarness, folder: Path) -> None:
    assert harness.value("join", "a", right="b") == "a-b"


@case("Accepts arguments and results of the maximum size")
def big_payload(harness: RunnerHarness, folder: Path) -> None:
    _comes_back(harness, "x" * (PAYLOAD_BYTES_MAX - ROOM_BYTES))


@case("Allows a handler to return nothing")
def no_result(harness: RunnerHarness, folder: Path) -> None:
    assert harness.run("nothing").result is None


@case("Provides the task key and attempt number")
def context(harness: RunnerHarness, folder: Path) -> None:
    outcome = harness.outcome(harness.offer("about", attempt=3))
    assert outcome.status is Status.DONE
    assert decode_value(outcome.result or b"")[:2] == [outcome.key, 3]


@case("Provides the handler name and task kind")
def named_context(harness: RunnerHarness, folder: Path) -> None:
    assert harness.value("about")[2:] == ["about", ""]


@case("Provides the trace context")
def submitted_trace(harness: RunnerHarness, folder: Path) -> None:
    for trace in ("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", ""):
        assert decode_value(harness.outcome(harness.offer("traced", trace=trace)).result or b"") == trace
