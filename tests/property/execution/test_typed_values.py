"""A generated dataclass or pydantic model arrives equal to the one that was sent, or its submit is refused."""

from __future__ import annotations

import dataclasses
import enum
import itertools
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgpack
import pydantic
from hypothesis import HealthCheck, given, reject, settings
from hypothesis import strategies as st

from quorate import PayloadError, convert
from quorate.executor import decode_value, encode_arguments, encode_value, testing
from quorate.executor.values.encoding.time_zones import split_zones

EXAMPLES = settings(suppress_health_check=list(HealthCheck))
SECRET = "s3cr3t"
_numbers = itertools.count()


class Kind(enum.Enum):
    ONE = "one"
    TWO = 2


class Type(NamedTuple):
    """An annotation and its values. `may_be_refused` is false if every value must arrive."""

    annotation: Any
    values: st.SearchStrategy[Any]
    may_be_refused: bool = False
    is_hashable: bool = False


INTEGERS, TEXT = st.integers(-1000, 1000), st.text("ab1 ", max_size=3)
PATHS = st.sampled_from(["/a", "b/c"]).map(PurePosixPath)
MOMENTS = st.datetimes(datetime(2000, 1, 1), datetime(2030, 1, 1), timezones=st.sampled_from([UTC, ZoneInfo("CET")]))
KEYS = [
    Type(int, INTEGERS),
    Type(str, TEXT),
    Type(UUID, st.uuids()),
    Type(date, st.dates()),
    Type(Kind, st.sampled_from(Kind)),
]
SCALARS = [
    one._replace(is_hashable=True)
    for one in (
        *KEYS,
        Type(bool, st.booleans()),
        Type(float, st.floats(allow_nan=False)),
        Type(bytes, st.binary(max_size=3)),
        Type(Decimal, st.decimals(-9, 9, places=2)),
        Type(datetime, MOMENTS),
        Type(time, st.times().map(lambda it: it.replace(fold=0))),
        Type(timedelta, st.timedeltas(timedelta(0), timedelta(days=999))),
        Type(PurePosixPath, PATHS),
        Type(Literal[Kind.ONE], st.just(Kind.ONE)),
        Type(pydantic.PositiveInt, st.integers(1, 9)),
        Type(pydantic.HttpUrl, st.just(pydantic.HttpUrl("https://shop.example/a"))),
        Type(pydantic.AwareDatetime, MOMENTS),
        Type(str | PurePosixPath, TEXT),
        Type(str | PurePosixPath, PATHS),
        Type(Annotated[int, pydantic.AfterValidator(lambda number: number * 100)], INTEGERS),
        Type(Annotated[str, pydantic.BeforeValidator(lambda text: text + "!")], TEXT),
    )
] + [
    Type(Annotated[str, pydantic.PlainSerializer(lambda _: "***")], st.just("masked"), may_be_refused=True),
    Type(Annotated[float, pydantic.PlainSerializer(round)], st.floats(0, 9), may_be_refused=True),
    Type(pydantic.SecretStr, st.just(pydantic.SecretStr(SECRET)), may_be_refused=True),
]


@st.composite
def types(draw: st.DrawFn, depth: int) -> Type:
    shape = draw(st.sampled_from(["scalar", "scalar", "model", "model", "collection"] if depth else ["scalar"]))
    if shape != "collection":
        return draw(st.sampled_from(SCALARS) if shape == "scalar" else models(depth - 1))
    item, key = draw(types(depth - 1)), draw(st.sampled_from(KEYS))
    inner, items = item.annotation, st.lists(item.values, max_size=2)
    choices = [
        (list[inner], items),
        (tuple[inner, ...], items.map(tuple)),
        (inner | None, st.none() | item.values),
        (dict[key.annotation, inner], st.dictionaries(key.values, item.values, max_size=2)),
        (defaultdict[str, list[inner]], st.dictionaries(TEXT, items, max_size=2).map(lambda it: defaultdict(list, it))),
        *([(frozenset[inner], items.map(frozenset))] if item.is_hashable else []),
    ]
    return Type(*draw(st.sampled_from(choices)), may_be_refused=item.may_be_refused)


@st.composite
def models(draw: st.DrawFn, depth: int) -> Type:
    fields = {f"f{index}": one for index, one in enumerate(draw(st.lists(types(depth), min_size=1, max_size=3)))}
    make = draw(st.sampled_from([_dataclass, _pydantic_model, _pydantic_model]))
    model = make(draw, fields)
    return model._replace(may_be_refused=model.may_be_refused or any(one.may_be_refused for one in fields.values()))


def _dataclass(draw: st.DrawFn, fields: dict[str, Type]) -> Type:
    traits = draw(st.sets(st.sampled_from(["frozen", "slots", "transforms", "init_var"]), max_size=2))

    def __post_init__(self: Any, factor: int = 2) -> None:
        object.__setattr__(self, "count", self.count * factor)

    kind = dataclasses.make_dataclass(
        f"Data{next(_numbers)}",
        [
            *((name, one.annotation) for name, one in fields.items()),
            ("count", int),
            *([("factor", dataclasses.InitVar[int])] if "init_var" in traits else []),
        ],
        namespace={"__post_init__": __post_init__} if traits & {"transforms", "init_var"} else {},
        frozen="frozen" in traits,
        slots="slots" in traits,
    )
    arguments = {name: one.values for name, one in fields.items()} | {"count": INTEGERS}
    arguments |= {"factor": INTEGERS} if "init_var" in traits else {}
    # Inside a pydantic model, pydantic validates the dataclass again, with the validators in its annotations.
    return Type(kind, _built(kind, st.fixed_dictionaries(arguments)), may_be_refused="init_var" in traits)


def _pydantic_model(draw: st.DrawFn, fields: dict[str, Type]) -> Type:
    names = ["alias", "by_alias", "init", "private", "excluded", "computed", "forbid", "allow", "strict", "frozen"]
    traits = draw(st.sets(st.sampled_from(names), max_size=4))
    extra = next((one for one in ("forbid", "allow") if one in traits), "ignore")
    body: dict[str, Any] = {
        "__annotations__": {name: one.annotation for name, one in fields.items()} | {"note": str, "hidden": str},
        "__module__": __name__,
        "model_config": {
            "extra": extra,
            "strict": "strict" in traits,
            "frozen": "frozen" in traits,
            "serialize_by_alias": "by_alias" in traits,
            "alias_generator": str.upper if "alias" in traits else None,
        },
        "note": "",
        "hidden": pydantic.Field("", exclude="excluded" in traits),
    }
    if "init" in traits:
        body["__init__"] = lambda self, **data: pydantic.BaseModel.__init__(self, **data)
    if "private" in traits:
        body["_state"] = pydantic.PrivateAttr("")
    if "computed" in traits:
        body["length"] = pydantic.computed_field(property(lambda self: len(self.note)), return_type=int)
    kind = type(f"Model{next(_numbers)}", (pydantic.BaseModel,), body)
    named: Callable[[str], str] = str.upper if "alias" in traits else str
    optional = {named("note"): TEXT, named("hidden"): st.just(SECRET) if "excluded" in traits else TEXT}
    arguments = st.fixed_dictionaries(
        {named(name): one.values for name, one in fields.items()},
        optional=optional | ({"more": INTEGERS} if extra == "allow" else {}),
    )
    # A model with its own `__init__` validates with its own settings, which may reject plain forms.
    values = _built(kind, arguments)
    values |= values.map(_with_private_state) if "private" in traits else st.nothing()
    return Type(kind, values, may_be_refused=bool(traits & {"excluded", "init", "private"}))


def _with_private_state(model: Any) -> Any:
    model._state = SECRET
    return model


def _built(kind: type, arguments: st.SearchStrategy[dict[str, Any]]) -> st.SearchStrategy[Any]:
    def build(named: dict[str, Any]) -> Any:
        try:
            return kind(**named)
        except pydantic.ValidationError:
            reject()

    return arguments.map(build)


def state(value: Any) -> Any:
    """Describe a value completely. Unlike `==`, this includes types, time zones and the fields that were set."""
    if isinstance(value, pydantic.BaseModel):
        parts = (
            vars(value),
            value.__pydantic_extra__ or {},
            value.__pydantic_private__,
            sorted(value.model_fields_set),
        )
        return type(value), state(parts)
    if dataclasses.is_dataclass(value):
        return type(value), [state(getattr(value, field.name)) for field in dataclasses.fields(value)]
    if isinstance(value, dict):
        return {repr(name): state(item) for name, item in value.items()}
    if isinstance(value, frozenset):
        return sorted(map(state, value))
    if isinstance(value, datetime):
        return value.isoformat(), getattr(value.tzinfo, "key", "")
    return (type(value), [state(item) for item in value]) if isinstance(value, list | tuple) else repr(value)


@st.composite
def sent_values(draw: st.DrawFn) -> tuple[Type, Any]:
    model = draw(models(2))
    if draw(st.booleans()):
        model = Type(
            dict[str, list[model.annotation]],
            st.fixed_dictionaries({"all": st.lists(model.values, min_size=1, max_size=2)}),
            model.may_be_refused,
        )
    return model, draw(model.values)


@EXAMPLES
@given(sent_values())
def test_an_argument_arrives_equal_or_is_refused(sent: tuple[Type, Any]) -> None:
    model, value = sent
    before, received = state(value), []

    def receive(argument: Any) -> None:
        received.append(argument)

    receive.__annotations__ = {"argument": model.annotation}
    try:
        encode_arguments([value], {})
    except PayloadError:
        if model.may_be_refused:
            return
        raise
    testing.run(receive, value)
    assert state(received[0]) == before == state(value)


@EXAMPLES
@given(sent_values())
def test_a_converted_result_is_equal_or_an_error(sent: tuple[Type, Any]) -> None:
    model, value = sent
    try:
        received = convert(decode_value(encode_value(value)), model.annotation)
    except PayloadError:
        if model.may_be_refused:
            return
        raise
    assert state(received) == state(value)


@EXAMPLES
@given(sent_values())
def test_the_data_is_plain_and_has_no_excluded_or_private_value(sent: tuple[Type, Any]) -> None:
    for encode in (encode_value, lambda value: encode_arguments([value], {})):
        with suppress(PayloadError):
            encoded = encode(sent[1])
            msgpack.unpackb(split_zones(encoded)[0], strict_map_key=False)
            assert SECRET.encode() not in encoded
