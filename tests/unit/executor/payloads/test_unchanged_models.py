"""Models that are not restored by building them from their fields arrive unchanged, or are refused."""

import copy
import enum
import itertools
import json
import pickle
import threading
from collections import Counter, defaultdict
from dataclasses import InitVar, dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, Self, TypeVar
from zoneinfo import ZoneInfo

import msgpack
import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, Json, PrivateAttr, RootModel
from starlette.datastructures import MultiDict
from typing_extensions import ReadOnly, TypedDict

from quorate import Batch, Call, PayloadError, convert, handler
from quorate.executor import decode_arguments, decode_value, encode_arguments, encode_value, testing
from quorate.executor.handlers.annotated_parameters import encode_for
from quorate.executor.handlers.parameter_types import ParameterTypes
from quorate.executor.handlers.registry import registered
from quorate.executor.running.worker_process.calls import HandlerCall, InvalidCall
from quorate.executor.values.encoding.payload import decode_call, model_refusal, with_keyword
from quorate.executor.values.encoding.time_zones import encode_zones, join_zones, split_zones, without_repairs
from tests.property.parsers.damage import wrong_fields

T = TypeVar("T")
Cents = Annotated[int, AfterValidator(lambda euros: euros * 100)]
_numbers = itertools.count()
NINE = datetime(2026, 12, 22, 9, tzinfo=ZoneInfo("Europe/Berlin"))


class Kind(enum.Enum):
    CREATED = "created"
    DELETED = "deleted"


class Patch(BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None


class Money(BaseModel):
    cents: Cents


class User(BaseModel):
    user_id: int = Field(alias="userId")

    def __init__(self, **data: Any) -> None:
        super().__init__(**data)


class Created(BaseModel):
    kind: Literal[Kind.CREATED] = Kind.CREATED


class Deleted(BaseModel):
    kind: Literal[Kind.DELETED] = Kind.DELETED


class Events(BaseModel):
    events: list[Annotated[Created | Deleted, Field(discriminator="kind")]]


class Twin(BaseModel):
    name: str | None = None
    email: str | None = None


class Holder(BaseModel):
    either: Patch | Twin | None = None


@dataclass
class Patches:
    patches: frozenset[Patch]


class Session(BaseModel):
    _card: str = PrivateAttr("")

    def paid(self) -> Self:
        self._card = "4111222233334444"
        return self


class Receipt(BaseModel):
    model_config = ConfigDict(serialize_by_alias=True, extra="forbid")

    total: int = Field(0, serialization_alias="totalCents")
    raw: Json[list[int]] = Field("[1]", validate_default=True)

    @pydantic.computed_field
    def gross(self) -> int:
        return 2 * self.total


class Cleanup(BaseModel):
    dry_run: bool = Field(False, exclude=True)


class Card(BaseModel):
    number: str

    @pydantic.field_serializer("number")
    def masked(self, number: str) -> str:
        return "****" + number[-4:]


class Strict(BaseModel, strict=True):
    count: int = 0
    kinds: frozenset[Kind] = frozenset()
    at: datetime | None = None
    wait: timedelta | None = None


@dataclass
class Scaled:
    cents: int

    def __post_init__(self) -> None:
        self.cents *= 100


@dataclass
class Described(Scaled):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.text = str(self.cents)


@dataclass
class Price:
    cents: int
    factor: InitVar[int]


@dataclass
class Order:
    number: int


@dataclass
class RushOrder(Order):
    hours: int = 1


class Labels(TypedDict):
    color: ReadOnly[Kind]


@dataclass
class Node:
    parent: Self | None = None
    groups: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    counts: Counter[str] = field(default_factory=Counter)
    labels: Labels | None = None
    site: pydantic.HttpUrl | None = None
    where: str | Path = ""


@dataclass
class Page(Generic[T]):
    items: list[T]


def receiver(annotation: object) -> Any:
    def receive(argument: Any) -> None:
        receive.received = argument  # type: ignore[attr-defined]

    receive.__annotations__ = {"argument": annotation}
    receive.__qualname__ = f"receive_{next(_numbers)}"  # `testing.run` finds a declaration by this name
    return receive


def arrived(value: object, annotation: object) -> Any:
    receive = receiver(annotation)
    testing.run(receive, value)
    return receive.received


def returned(value: object, annotation: object) -> Any:
    return convert(decode_value(encode_value(value)), annotation)


ROUTES = pytest.mark.parametrize("route", [arrived, returned])


@ROUTES
@pytest.mark.parametrize(
    "value",
    [
        Money(cents=3),
        RootModel[Cents](3),
        RootModel[list[Money]]([Money(cents=3)]),
        User(userId=7),
        Events(events=[Deleted(), Created()]),
        Holder(either=Twin(name="ann")),
        Session(),
        Receipt(total=5),
        Strict(kinds=frozenset(Kind), at=NINE, wait=timedelta(days=1)),
        Scaled(3),
        Node(Node(where=Path("/a")), defaultdict(list, a=[1]), Counter("aab"), {"color": Kind.CREATED}),
        Node(site=pydantic.HttpUrl("https://shop.example/")),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_model_is_unchanged(route: Any, value: Any) -> None:
    received = route(value, type(value))
    assert (received, vars(received)) == (value, vars(value))


@ROUTES
def test_unset_fields_stay_unset(route: Any) -> None:
    patch = Patch(name="ann")
    assert route(patch, Patch).model_dump(exclude_unset=True) == {"name": "ann"}
    assert route({"all": [patch]}, dict[str, list[Patch]])["all"][0].model_fields_set == {"name"}
    assert route(Page([patch]), Page[Patch]).items[0].model_fields_set == {"name"}
    assert [one.model_fields_set for one in route(Patches(frozenset([patch])), Patches).patches] == [{"name"}]


class Signup(Patch, frozen=True):
    password: str = ""


@ROUTES
@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        (RushOrder(7), Order),
        (Page([RushOrder(7)]), Page[Order]),
        (Signup(password="x"), Patch),
        ({"a": [Signup(password="x")]}, dict[str, list[Patch]]),
        (Holder(either=Signup(password="x")), Holder),
        (Patches(frozenset([Signup(password="x")])), Patches),
    ],
)
def test_a_subclass_that_would_lose_a_field_is_refused(route: Any, value: object, annotation: object) -> None:
    with pytest.raises(
        (PayloadError, TypeError), match=r"has no field '(hours|password)'|would not arrive|cannot be rebuilt"
    ):
        route(value, annotation)


@pytest.mark.parametrize(("value", "annotation"), [(RushOrder(7), Order), (Signup(), Patch), (Holder(), Money | Twin)])
def test_a_worker_drops_no_field_of_a_model_from_a_sender_without_the_handler(
    value: object, annotation: object
) -> None:
    args, kwargs, typed = decode_call(encode_for("not imported", [value], {}))
    with pytest.raises(PayloadError, match="has no field"):
        ParameterTypes(testing._registered(receiver(annotation))).convert(args, kwargs, typed)


@ROUTES
def test_a_subclass_arrives_in_a_union_that_names_it(route: Any) -> None:
    assert route(RushOrder(7, 2), Order | RushOrder) == RushOrder(7, 2)
    assert route(Signup(password="x"), Patch | Signup) == Signup(password="x")


@ROUTES
def test_an_attribute_that_would_be_lost_is_refused(route: Any) -> None:
    class Gift(Order):
        def __init__(self, number: int, note: str = "") -> None:
            self.number, self.note = number, note

    order = Order(7)
    order.note = "fragile"
    for value in (order, Gift(7, "fragile")):
        with pytest.raises(PayloadError, match="note is not a field"):
            route(value, type(value))


def shared(pair: Any, leaf: object = ()) -> object:
    for _ in range(40):
        leaf = pair(leaf)
    return leaf


class Anything(BaseModel):
    value: Any


def cycle() -> list[Any]:
    value: list[Any] = [Path("/")]
    value += [value, value]
    return value


@pytest.mark.parametrize(
    "walk", [encode_value, lambda one: encode_arguments([one], {}), lambda one: convert(one, Page)]
)
@pytest.mark.parametrize(
    "build",
    [
        lambda: shared(lambda one: [one, one]),
        lambda: shared(lambda one: {"a": one, "b": one}, Kind.CREATED),
        lambda: shared(lambda one: Page([one, one])),
        lambda: Anything(value=shared(lambda one: (one, one))),
        lambda: ["x" * 800_000] * 800_000,
        lambda: [b"x" * 800_000] * 800_000,
        cycle,
    ],
)
def test_shared_parts_are_refused_without_visiting_each_repetition(walk: Any, build: Any) -> None:
    with pytest.raises(PayloadError, match=r"limit of 900000|contains itself"):
        walk(build())


def test_a_defaultdict_keeps_working() -> None:
    assert arrived(Node(), Node).groups["new"] == []


def test_a_model_creates_its_own_lock_and_serial_number() -> None:
    class Counted(BaseModel):
        _lock: Any = PrivateAttr(default_factory=threading.Lock)
        _serial: int = PrivateAttr(default_factory=lambda: next(_numbers))

    assert not arrived(Counted(), Counted)._lock.locked()


def test_a_private_reference_to_the_parent_is_left_to_the_model() -> None:
    class Child(BaseModel):
        _parent: Any = None

    class Parent(BaseModel):
        child: Child

        def model_post_init(self, _: object) -> None:
            self.child._parent = self

    received = arrived(Parent(child=Child()), Parent)
    assert received.child._parent is received


def test_a_validator_that_changes_its_input_does_not_change_the_payload() -> None:
    class Popping(BaseModel):
        extra: dict[str, int]

        @pydantic.model_validator(mode="before")
        @classmethod
        def pop(cls, data: Any) -> Any:
            return {"extra": data.pop("extra")}

    assert decode_arguments(encode_arguments([Popping(extra={"a": 1})], {}))[0] == [{"extra": {"a": 1}}]


def test_the_validators_of_another_class_still_apply() -> None:
    assert arrived(Order(3), pydantic.create_model("Other", number=(Cents, ...))).number == 300


UNREBUILDABLE = pytest.mark.parametrize(
    ("value", "reason", "plain"),
    [
        (Cleanup(dry_run=True), "dry_run is excluded from serialization", {}),
        (Card(number="4111222233334444"), "number cannot be restored from its serialized form", {"number": "****4444"}),
        (Session().paid(), "_card is not a field", {}),
        (Described(3), "text is not a field", {"cents": 300}),
        (Price(1, 2), "missing 1 required positional argument: 'factor'", {"cents": 1}),
        (Order("7"), "number: expected int, but got '7'", {"number": "7"}),  # type: ignore[arg-type]
    ],
    ids=["excluded", "masked", "private", "derived", "InitVar", "wrong type"],
)


@UNREBUILDABLE
def test_a_model_that_cannot_be_rebuilt_is_refused(value: object, reason: str, plain: object) -> None:
    with pytest.raises(PayloadError, match=reason):
        encode_arguments([[value]], {})
    with pytest.raises(PayloadError, match=reason):
        encode_for(receiver(type(value)), [value], {})
    result = decode_value(encode_value(value))
    assert result == plain
    with pytest.raises(PayloadError, match=reason):
        convert(result, type(value))


@UNREBUILDABLE
def test_it_is_still_accepted_as_a_plain_value(value: object, reason: str, plain: object) -> None:
    assert arrived(value, Any) == arrived(value, dict[str, Any] | None) == plain
    encoded = encode_for("a handler in another language", [value], {})
    assert msgpack.unpackb(split_zones(encoded)[0]) == [[plain], {}]
    assert reason in str(model_refusal(encoded))
    assert b"4111" not in encoded
    # A node of 0.3 does not refuse the task.
    handler(name=(name := f"rebuilds {type(value).__name__}"))(receiver(type(value)))
    with pytest.raises(InvalidCall, match=reason):
        HandlerCall(registered()[name], name).call_plain(encoded)


def test_an_excluded_field_with_its_default_is_accepted() -> None:
    assert arrived(Cleanup(dry_run=False), Cleanup).model_fields_set == {"dry_run"}


def test_a_parameter_without_a_class_receives_built_in_types() -> None:
    assert type(arrived([Patch(name="ann")], Any)[0]) is type(arrived([Patch(name="ann")], list)[0]) is dict
    assert type(arrived((Patch(name="ann"), Order(1)), tuple[Any, Order])[0]) is dict


def test_a_result_keeps_its_plain_form() -> None:
    result = decode_value(encode_value(Receipt(total=5)))
    assert repr(result) == "{'totalCents': 5, 'raw': [1], 'gross': 10}"
    assert json.loads(json.dumps(result)) == result
    assert type(pickle.loads(pickle.dumps(result))) is type(copy.deepcopy(result)) is dict  # noqa: S301
    assert decode_arguments(encode_arguments([result], {})) == ([result], {})


def test_a_result_that_the_program_has_changed_is_converted_like_json() -> None:
    result = decode_value(encode_value(Patch(name="ann")))
    result["email"] = "ann@shop.example"
    assert convert(result, Patch).model_fields_set == {"name", "email"}


def test_a_batch_handler_can_convert_its_arguments() -> None:
    @handler(name="converting batch", batch=Batch())
    def cents(calls: list[Call]) -> list[int]:
        return [convert(call.args[0], Money).cents for call in calls]

    assert testing.run(cents, Money(cents=3)).value == 300


def test_a_schedule_keeps_the_repairs_of_its_arguments() -> None:
    encoded = encode_arguments([Money(cents=3)], {})
    assert decode_call(with_keyword(encoded, "at", NINE))[2] == decode_call(encoded)[2] != {0: {}}


def test_repairs_add_little_to_a_long_list() -> None:
    data, prefix = split_zones(encode_arguments([[Patch(name="ann")] * 1000], {}))
    assert len(prefix) < len(data) / 5


@pytest.mark.parametrize(
    ("value", "annotation", "text"),
    [
        ({"count": "7"}, Strict, "value.count: Input should be a valid integer"),
        (-5, pydantic.PositiveInt, "greater than 0"),
        ([1, -5], list[Annotated[int, Field(gt=0)]], r"value\[1\]: Input should be greater than 0"),
        ("7", pydantic.StrictInt, "valid integer"),
        ("shop", pydantic.HttpUrl, "valid URL"),
        ("2026-12-22T09:00:00", pydantic.AwareDatetime, "timezone"),
    ],
)
def test_json_is_checked_by_pydantic(value: object, annotation: object, text: str) -> None:
    with pytest.raises(PayloadError, match=text):
        convert(value, annotation)


def test_json_is_converted_by_pydantic() -> None:
    assert convert("x", pydantic.SecretStr).get_secret_value() == "x"
    assert convert({"events": [{"kind": "deleted"}]}, Events) == Events(events=[Deleted()])
    assert convert({"kinds": ["created"], "at": "2026-12-22T08:00:00Z"}, Strict).at == NINE
    assert repr(convert({"kinds": ["created"], "at": NINE}, Strict).at) == repr(NINE)


def test_a_constraint_on_a_parameter_applies_to_models_too() -> None:
    short = handler(name="short list", convert=True)(receiver(Annotated[list[Money], Field(max_length=1)]))
    testing.run(short, [Money(cents=3)])
    assert short.received == [Money(cents=3)]
    with pytest.raises(TypeError, match="at most 1 item"):
        testing.run(short, [Money(cents=3)] * 2)


def test_damaged_repairs_are_a_payload_error_or_ignored() -> None:
    class Everything(BaseModel):
        parts: tuple[Money, Patch, RushOrder]

    value = [Everything(parts=(Money(cents=3), Patch(), RushOrder(1)))]
    encoded = encode_arguments([value], {})
    handler(name="damaged repairs")(receiver(list[Everything]))
    call = HandlerCall(registered()["damaged repairs"], "damaged repairs")
    for wrong in wrong_fields(decode_call(encoded)[2]):
        damaged = join_zones(split_zones(encoded)[0], encode_zones([], [0], msgpack.packb(wrong)))
        model_refusal(damaged)
        try:
            call.call_plain(damaged)
        except InvalidCall:
            continue


@pytest.mark.parametrize("value", [Money(cents=3), Patch(name="ann"), Receipt(total=5)], ids=repr)
def test_the_data_is_what_release_0_3_sends(value: BaseModel) -> None:
    data = msgpack.packb([[value.model_dump(by_alias=False, round_trip=True)], {}])
    assert without_repairs(encode_arguments([value], {})) == join_zones(data, encode_zones([], [0]))


def test_a_model_that_format_3_stored_is_read() -> None:
    patch = Patch(name="ann")
    arguments = bytes.fromhex("c19181a574797065649100929182a46e616d65a3616e6ea5656d61696cc080")
    result = bytes.fromhex("82a46e616d65a3616e6ea5656d61696cc0")
    receive = handler(name="released patch")(receiver(Patch))
    HandlerCall(registered()["released patch"], "released patch").call_plain(arguments)
    assert receive.received == convert(decode_value(result), Patch) == patch


def test_a_result_with_several_values_for_one_key_is_refused() -> None:
    with pytest.raises(PayloadError, match="cannot be sent"):
        encode_value(MultiDict([("tag", "a"), ("tag", "b")]))
