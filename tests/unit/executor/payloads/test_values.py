"""What becomes of values on their way: the table in `docs/use/typed-arguments.md` says what really happens."""

from __future__ import annotations

import enum
from collections import OrderedDict, namedtuple
from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy
from pydantic import BaseModel

from quorate.executor import PayloadError, decode_value, encode_arguments, encode_value
from quorate.executor.values.encoding.payload import decode_call
from quorate.executor.values.typed_values.conversion import convert

PAGE = Path(__file__).parents[4] / "docs/use/typed-arguments.md"


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 1


@dataclass
class Order:
    number: int


class Bill(BaseModel):
    total: Decimal


Point = namedtuple("Point", "x y")

VALUES: dict[str, Any] = {
    "`datetime` with a zone": datetime(2026, 12, 22, 9, tzinfo=ZoneInfo("Europe/Berlin")),
    "`date`": date(2026, 12, 22),
    "`Decimal`": Decimal("9.90"),
    "`UUID`": UUID(int=7),
    "`IntEnum`, `StrEnum`": Level.HIGH,
    "`numpy.float64(0.5)`": numpy.float64(0.5),
    "`OrderedDict`": OrderedDict(a=1),
    "tuple, named tuple": Point(1, 2),
    "set": {1},
    "`Path`": Path("/data/a.png"),
    "other `Enum`": Colour.RED,
    "dataclass": Order(7),
    "pydantic model": Bill(total=Decimal("9.90")),
    "`timedelta`": timedelta(minutes=2),
    "`time`": time(9, 30),
    "`datetime` without a zone": datetime(2026, 12, 22, 9),
    "`numpy.array([1, 2])`": numpy.array([1, 2]),
    "any other object": object(),
}


def _became(given: Any, travel: Callable[[Any], Any]) -> str:
    try:
        arrived = travel(given)
    except PayloadError:
        return "refused"
    return "unchanged" if type(arrived) is type(given) and repr(arrived) == repr(given) else f"`{arrived!r}`"


def _as_argument(value: Any) -> Any:
    """Return what arrives in a parameter that is annotated with the value's class."""
    (arrived,), _, typed = decode_call(encode_arguments([value], {}))
    return convert(arrived, type(value)) if typed else arrived


def table() -> str:
    rows = ["| Value | As an argument | As a return value |", "|---|---|---|"]
    for name, given in VALUES.items():
        argument = _became(given, _as_argument)
        returned = _became(given, lambda value: decode_value(encode_value(value)))
        rows.append(f"| {name} | {argument} | {returned.replace('refused', 'no value')} |")
    return "\n".join(rows)


def test_the_manual_says_what_becomes_of_each_kind_of_value() -> None:
    assert table() in PAGE.read_text(), f"put this table there:\n{table()}"
