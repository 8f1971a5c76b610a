"""Models survive the trip through a payload, JSON becomes models, and a value that does not fit says where."""

from __future__ import annotations

import enum
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgpack
import pydantic
import pytest
from pydantic import BaseModel, ConfigDict, Field, HttpUrl, RootModel, SecretStr, computed_field
from typing_extensions import TypeAliasType

from quorate import PayloadError, convert
from quorate.executor import decode_arguments, decode_value, encode_arguments, encode_value
from quorate.executor.values.encoding.payload import decode_call
from quorate.executor.values.encoding.time_zones import join_zones, split_zones

T = TypeVar("T")
Sku = NewType("Sku", str)
NINE = datetime(2026, 12, 22, 9, tzinfo=ZoneInfo("Europe/Berlin"))


class Color(str, enum.Enum):  # noqa: UP042 - str() of such a member is its name
    RED = "red"


class Size(enum.Enum):
    SMALL = (1, 2)


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True, slots=True)
class Line:
    sku: Sku
    count: Annotated[int, "pieces"] = 1


class Point(NamedTuple):
    x: float
    y: float = 0.0


class Extras(TypedDict):
    line: Line
    note: NotRequired[str]


@dataclass
class Scalars:
    at: datetime
    day: date
    clock: time
    wait: timedelta
    price: Decimal
    id: UUID
    file: Path
    host: IPv4Address
    color: Color


@dataclass
class Collections:
    lines: Sequence[Line]
    by_day: Mapping[date, frozenset[Line]]
    by_color: dict[Color, tuple[int, ...]]
    pair: tuple[Size, Access]
    point: Point
    extras: Extras
    blob: bytes


@dataclass
class Tree:
    children: list[Tree]
    label: str = None  # type: ignore[assignment]
    id: UUID = field(init=False, default_factory=uuid4)


@dataclass
class Page(Generic[T]):
    items: list[T]


@dataclass
class LinePage(Page[Line]):
    pass


class Customer(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid")

    name: str = Field(alias="fullName")
    site: HttpUrl | None = None
    since: datetime = NINE
    tags: frozenset[Color] = frozenset()
    last: Line | None = None
    id: UUID = Field(default_factory=uuid4)

    @computed_field
    def initial(self) -> str:
        return self.name[0]


@pydantic.dataclasses.dataclass
class Stock:
    count: pydantic.PositiveInt


@dataclass
class Visit:
    customer: Customer


@dataclass
class Created:
    id: int


@dataclass
class Deleted:
    id: int


@dataclass
class Sum:
    left: Sum | Product | int
    kind: Literal["sum"] = "sum"


@dataclass
class Product:
    left: Sum | Product | int
    kind: Literal["product"] = "product"


@dataclass
class Positive:
    number: int

    def __post_init__(self) -> None:
        if self.number < 1:
            raise ValueError("the number must be positive")


class Short(BaseModel):
    id: int


class Long(Short):
    note: str = ""


SCALARS = Scalars(
    NINE,
    date(2026, 1, 2),
    time(9, 30),
    timedelta(days=400, microseconds=7),
    Decimal("9.9"),
    UUID(int=7),
    Path("/a"),
    IPv4Address("127.0.0.1"),
    Color.RED,
)
LINE = Line(Sku("a"), 2)
ANN = Customer(fullName="Ann", site=HttpUrl("https://example.com/"), tags=frozenset({Color.RED}), last=LINE)


def arrived(value: object, annotation: object) -> Any:
    (plain,), _ = decode_arguments(encode_arguments([value], {}))
    return convert(plain, annotation)


def deep_product(depth: int) -> Product:
    return Product(deep_product(depth - 1) if depth else 1)


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        (SCALARS, Scalars),
        (
            Collections(
                [LINE],
                {date(2026, 1, 2): frozenset({LINE})},
                {Color.RED: (1, 2)},
                (Size.SMALL, Access.READ | Access.WRITE),
                Point(1.5),
                {"line": LINE},
                b"\xff",
            ),
            Collections,
        ),
        (Tree([Tree([], "leaf")]), Tree),
        (Page([Page([LINE])]), Page[Page[Line]]),
        (LinePage([LINE]), LinePage),
        ([LINE, None], list[Line | None]),
        ({7: [ANN]}, dict[int, list[Customer]]),
        ([LINE], TypeAliasType("Many", list[T], type_params=(T,))[Line]),
        (Visit(ANN), Visit),
        (Stock(3), Stock),
        (RootModel[list[int]]([1]), RootModel[list[int]]),
        (Long(id=1), Short | Long),
        (Short(id=1), Short | Long),
        (LINE, dict[str, Any] | Line),
        (deep_product(40), Sum | Product),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_value_arrives_as_it_was_sent(value: object, annotation: object) -> None:
    assert repr(arrived(value, annotation)) == repr(value)  # unlike ==, this compares types and time zones


def test_json_is_converted() -> None:
    sent = {"at": "2026-12-22T08:00:00Z", "day": "2026-01-02", "clock": "09:30", "wait": 34560000.000007, "price": 9.9}
    sent |= {"id": str(UUID(int=7)), "file": "/a", "host": "127.0.0.1", "color": "red"}
    assert convert(sent, Scalars) == SCALARS
    assert convert({"7": {"sku": "a"}}, dict[int, Line]) == {7: Line(Sku("a"))}
    assert convert({"fullName": "Ann", "tags": ["red"]}, Customer).tags == {Color.RED}


def test_a_result_can_be_converted() -> None:
    assert convert(decode_value(encode_value([SCALARS])), list[Scalars]) == [SCALARS]


def test_an_enum_that_is_also_a_str_is_sent_as_its_value() -> None:
    assert decode_arguments(encode_arguments([Color.RED], {})) == (["red"], {})


@pytest.mark.parametrize(
    ("value", "annotation", "text"),
    [
        ([{"sku": "a", "count": "2"}], list[Line], r"value\[0\]\.count: expected int, but got '2'"),
        ({"sku": "a", "size": 1}, Line, "value: Line has no field 'size'"),
        ({}, Line | None, "cannot create a Line: .* missing 1 required .* 'sku'"),
        (None, Line, "expected Line, but got None"),
        ({"number": 0}, Positive, "cannot create a Positive: ValueError: the number must be positive"),
        ({"customer": {"name": 7}}, Visit, r"value\.customer\.name: Input should be a valid string"),
        ({"count": -1}, Stock, r"value\.count: Input should be greater than 0"),
        ({"id": 1}, Created | Deleted, "fits both Created and Deleted"),
        ([{"id": 1}], list[Created] | list[Deleted], "fits both"),
        ("x", Line | int, "fits no member of its union"),
        ({"note": ""}, Extras, "the field 'line' of Extras is missing"),
        ("blue", Color, r"expected one of \['red'\], but got 'blue'"),
        ([1], tuple[int, int], "expected 2 items, but got 1"),
        ([[1]], set[Any], "cannot create a set"),
        ("2026-12-22T08:00:00", datetime, "has no time zone"),
        (NINE, date, "expected date"),
        ("much", Decimal, "expected Decimal"),
        (1e300, timedelta, "expected timedelta"),
        (1, bool, "expected bool"),
        ({"x": 1}, dict[int, int], "value key: expected int, but got 'x'"),
    ],
)
def test_a_value_that_does_not_fit_is_an_error(value: object, annotation: object, text: str) -> None:
    with pytest.raises(PayloadError, match=text):
        convert(value, annotation)


def test_a_model_with_a_value_that_cannot_be_sent_is_refused() -> None:
    class Login(BaseModel):
        password: SecretStr

    with pytest.raises(PayloadError, match=r"\['password'\]: a pydantic.types.SecretStr cannot be sent"):
        encode_arguments([Login(password=SecretStr("x"))], {})
    with pytest.raises(PayloadError, match="the datetime has no time zone"):
        encode_arguments([Page([datetime(2026, 1, 1)])], {})


def test_a_model_with_cycles_is_refused() -> None:
    tree = Tree([])
    tree.children += [tree, tree]
    with pytest.raises(PayloadError, match="contains itself"):
        encode_arguments([tree], {})


def test_other_languages_read_a_model_as_a_map_without_its_class() -> None:
    encoded = encode_arguments([1, LINE], {"more": [LINE], "at": datetime(2026, 1, 1, tzinfo=UTC)})
    assert msgpack.unpackb(split_zones(encoded)[0])[0] == [1, {"sku": "a", "count": 2}]
    assert b"Line" not in encoded
    assert decode_call(encoded)[2].keys() == {1, "more"}


@pytest.mark.parametrize("typed", [7, [[0]]])
def test_a_damaged_list_of_typed_arguments_is_a_payload_error(typed: object) -> None:
    with pytest.raises(PayloadError, match="cannot be decoded"):
        decode_call(join_zones(encode_arguments([1], {}), msgpack.packb([{"typed": typed}])))


def test_dataclasses_work_without_pydantic() -> None:
    program = (
        "import dataclasses, sys; sys.modules['pydantic'] = sys.modules['pydantic_core'] = None\n"
        "from quorate.executor import testing\n"
        "@dataclasses.dataclass\n"
        "class Order: number: int\n"
        "def number(order: Order): return order.number\n"
        "assert testing.run(number, Order(7)).value == 7\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[4])
