"""Defines a *repair*: the corrections that make a rebuilt model equal to the model that was sent.

Building a model from its fields does not always restore it. For example, a validator may transform its value a second
time, and pydantic counts every field as set. `rehearsal.py` finds these differences. A repair holds no values
that the model's own serialization omits; it refers to the plain form instead.

Repairs travel in the prefix of a payload, so readers that do not rebuild models never see them. They form a tree that
follows the value: `items` leads through collections, and `model` marks an outermost model in the plain form.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Set
from contextlib import contextmanager
from typing import Any, SupportsIndex, TypedDict

from quorate.executor.errors import PayloadError
from quorate.executor.values.typed_values.flattening import field_names, flatten, is_model_class

ABSENT: Any = object()  # in place of an attribute or a plain value that does not exist


class Repair(TypedDict, total=False):
    """The corrections for one value. An empty repair means that the value is rebuilt correctly.

    Attributes:
        items: For a collection, the repairs of its items, each with the positions to which it applies. The position of
            a member of a set is its `member_position`.
        model: In the plain form, the repair of the model that starts here.
        fields: The fields by name, if the plain form has other keys or values, as that of a result may.
        by_alias: The input for pydantic, if the model accepts only its aliases.
        subclass_fields: By class name, the fields that sent subclasses have added. Nothing reads it, but idempotency keys
            are derived from the repairs, so it must stay.
        restore: The fields to set again from the plain form, each with the names of the classes to prefer in a union.
        inside: The repairs of the values of fields.
        given: pydantic's `model_fields_set`.
        lost: The name of the model's class, and the reason why it cannot be rebuilt.
        refusal: For a whole argument, why it must not go to a handler that rebuilds its models.
    """

    items: list[tuple[Repair, list[int | str]]]
    model: Repair
    fields: Any
    by_alias: Any
    subclass_fields: dict[str, list[str]]
    restore: dict[str, list[str]]
    inside: dict[str, Repair]
    given: list[str]
    lost: tuple[str, str]
    refusal: str


class Repairable:
    """The plain form of a model together with its repair. It is also a dict, list or scalar, and behaves like one."""

    repair: Repair
    original: Any

    def take(self) -> tuple[Any, Repair | None]:
        """Return the built-in value and the repair, which is `None` if the program has changed the value."""
        plain = plain_copy(self)
        return plain, self.repair if plain == self.original else None

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        """Pickle and copy as the built-in value, so that a cache does not depend on this class."""
        return type(self.original), (plain_copy(self),)


REPAIRABLE = {kind: type(kind.__name__, (Repairable, kind), {}) for kind in (dict, list, str, int, float, bytes)}


def plain_copy(value: Any) -> Any:
    """Return a deep copy of a plain value, without its repairs."""
    if isinstance(value, Repairable):
        value = type(value.original)(value)
    if type(value) is dict:
        return {name: plain_copy(item) for name, item in value.items()}
    return [plain_copy(item) for item in value] if type(value) is list else value


def has_repairs(value: object) -> bool:
    """Return whether a plain value contains a `Repairable`."""
    if type(value) is dict:
        return any(map(has_repairs, value.values()))
    return any(map(has_repairs, value)) if type(value) is list else isinstance(value, Repairable)


@contextmanager
def damage_as_payload_error(path: str) -> Iterator[None]:
    """Report received repairs that do not have the form of `Repair`."""
    try:
        yield
    except PayloadError:
        raise
    except (TypeError, ValueError, LookupError, AttributeError, RecursionError) as error:
        raise PayloadError(f"{path}: the repairs of the payload are invalid: {error!r}") from None


def attach_repairs(plain: Any, repair: Repair) -> Any:
    """Return `plain`, in which each model that has a repair is replaced with a `Repairable`. Changes `plain`."""
    with damage_as_payload_error("value"):
        if "model" in repair:
            repairable = REPAIRABLE[type(plain)](plain)
            repairable.repair, repairable.original = repair["model"], plain_copy(plain)
            return repairable
        keys = list(plain) if type(plain) is dict else range(len(plain))
        for position, inner in item_repairs(repair):
            plain[keys[position]] = attach_repairs(plain[keys[position]], inner)
    return plain


def repair_of_items(repairs: Iterable[tuple[int | str, Repair]]) -> Repair:
    """Return the repair of a collection. Equal repairs are stored once, so that a long list stays small."""
    groups: dict[str, tuple[Repair, list[int | str]]] = {}
    for position, repair in repairs:
        if repair:
            groups.setdefault(repr(repair), (repair, []))[1].append(position)
    return {"items": list(groups.values())} if groups else {}


def item_repairs(repair: Repair) -> Iterator[tuple[Any, Repair]]:
    """Reverse `repair_of_items`."""
    return ((position, inner) for inner, positions in repair.get("items", ()) for position in positions)


def member_position(member: object) -> str:
    """Identify a member of a set, whose order differs between processes."""
    return repr(flatten(member))


def items_of(value: Any) -> list[Any]:
    """Return the items of a collection or the values of a mapping, or an empty list for any other value."""
    if isinstance(value, Mapping):
        return list(value.values())
    return list(value) if isinstance(value, list | tuple | Set) else []


def plain_field(model: object, plain: Any, name: str) -> Any:
    """Return the part of a model's plain form that holds one field, or `ABSENT`."""
    if getattr(model, "__pydantic_root_model__", False):
        return plain
    return plain.get(name, ABSENT) if type(plain) is dict else ABSENT


def field_values(model: Any) -> dict[str, Any]:
    """Return the fields of a model, followed by the extra fields of a pydantic model in a fixed order."""
    # Reading a deprecated pydantic field with `getattr` would warn.
    stored = vars(model) if hasattr(model, "__pydantic_fields_set__") else {}
    values = {
        name: stored[name] if name in stored else getattr(model, name, ABSENT) for name in field_names(type(model))
    }
    extra = getattr(model, "__pydantic_extra__", None)
    return values | {name: extra[name] for name in sorted(extra, key=str)} if extra else values


def set_attribute(model: Any, name: str, value: object) -> None:
    """Set a field without validation, even if the model is frozen."""
    if name in (getattr(model, "__pydantic_extra__", None) or ()):
        model.__pydantic_extra__[name] = value
    else:
        object.__setattr__(model, name, value)


ConvertAttribute = Callable[[Any, str, object, Collection[str], str], Any]  # `Converter.attribute`


def apply_repair(built: Any, repair: Repair, plain: Any, convert: ConvertAttribute, path: str) -> None:
    """Correct the models in `built`, which was built from `plain`. Raises `PayloadError`.

    The receiver's classes may differ from the sender's, so a correction for a part that does not exist is skipped.
    """
    if is_model_class(type(built)):
        _repair_model(built, repair, plain, convert, path)
        return
    is_set, plain_items = isinstance(built, Set), dict(enumerate(items_of(plain)))
    items = {member_position(item) if is_set else index: item for index, item in enumerate(items_of(built))}
    for position, inner in item_repairs(repair):
        if position in items:
            apply_repair(items[position], inner, plain_items.get(position, ABSENT), convert, f"{path}[{position}]")


def _repair_model(model: Any, repair: Repair, plain: Any, convert: ConvertAttribute, path: str) -> None:
    if "lost" in repair and repair["lost"][0] == type(model).__name__:
        raise PayloadError(f"{path} cannot be rebuilt as it was sent: {repair['lost'][1]}")
    fields = field_values(model)
    for name, preferred in repair.get("restore", {}).items():
        if name in fields and (part := plain_field(model, plain, name)) is not ABSENT:
            fields[name] = convert(model, name, part, preferred, f"{path}.{name}")
            set_attribute(model, name, fields[name])
    for name, inner in repair.get("inside", {}).items():
        if name in fields:
            apply_repair(fields[name], inner, plain_field(model, plain, name), convert, f"{path}.{name}")
    if "given" in repair and hasattr(model, "__pydantic_fields_set__"):
        object.__setattr__(model, "__pydantic_fields_set__", fields.keys() & repair["given"])
