"""Rebuilds each model in the sender, as a receiver would, and returns the repairs that make it equal to the original.

The sender does not know the receiver's annotation, so it rebuilds the model's own class. In this module, `sent` is the
original, `plain` is its plain form, and `built` is the value that was rebuilt from `plain`.

A comparison is either *exact*, or it also accepts the conversions that `docs/use/typed-arguments.md` lists, such as a
tuple that arrives as a list because its field is `Any`. An exact match is always tried first.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from pathlib import Path, PurePath
from typing import Any

from quorate.executor.errors import PayloadError
from quorate.executor.values.encoding.plain_values import require_plain
from quorate.executor.values.encoding.set_order import ordered_members
from quorate.executor.values.typed_values.conversion import CLASSES_CACHED_MAX, Converter
from quorate.executor.values.typed_values.flattening import field_names, flatten, is_model_class
from quorate.executor.values.typed_values.mismatch import Unresolved
from quorate.executor.values.typed_values.repairs import (
    ABSENT,
    REPAIRABLE,
    Repair,
    field_values,
    items_of,
    member_position,
    plain_copy,
    plain_field,
    repair_of_items,
    set_attribute,
)
from quorate.executor.values.typed_values.scalars import convert_scalar

REASON_CHARS_MAX = 500
_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_BUILT_IN = _SCALARS | {list, dict}
_COLLECTIONS = (list, tuple, Set)
_SENT_MODEL = Converter(is_sent_model=True, checks_metadata=False)


class Use(Enum):
    """What the receiver does with the models in a value."""

    REBUILT = "a worker rebuilds them, so a model that cannot be rebuilt is refused"
    CONVERTIBLE = "a program may pass them to `convert`, which fails for a model that cannot be rebuilt"
    RESULT = "like `CONVERTIBLE`, and an instance of a subclass cannot be converted to a base that lacks its fields"
    UNKNOWN = "like `REBUILT`, but the refusal is left to the node, which knows the handler"
    PLAIN = "they stay plain values"


class _Differs(Exception):
    """Two values differ. The model that holds them may still be able to restore its field."""


def find_repairs(sent: object, plain: Any, use: Use, path: str, to_plain: Callable[[Any], object] = flatten) -> Repair:
    """Return the repairs for the models in `sent`, of which `to_plain` has made `plain`.

    Raises `PayloadError` only if `use` is `REBUILT`.
    """
    if use is Use.UNKNOWN:
        try:
            return find_repairs(sent, plain, Use.REBUILT, path, to_plain)
        except PayloadError as error:
            return {"refusal": _short(str(error))}
    if use is Use.PLAIN or type(sent) in _SCALARS:
        return {}
    if not is_model_class(type(sent)):
        items = [one for one, _ in ordered_members(sent, to_plain)] if isinstance(sent, Set) else items_of(sent)
        pairs = enumerate(zip(items, items_of(plain), strict=False))
        return repair_of_items((index, find_repairs(*pair, use, f"{path}[{index}]", to_plain)) for index, pair in pairs)
    try:
        repair = _model_repair(sent, plain, use, path)
        if repair is not None and type(plain) not in REPAIRABLE:
            raise PayloadError(f"{path} changes when it is validated again")
    except Unresolved:  # the receiver may have another class, and reports the annotation if it has not
        return {}
    except Exception as error:  # comparing runs the model's own code
        reason = str(error) if isinstance(error, PayloadError) else f"{path}: {type(error).__name__}: {error}"
        if use is Use.REBUILT:
            raise PayloadError(
                f"the {type(sent).__qualname__} would not arrive as it was sent: {reason}; change the class or the "
                "value, or send a dict"
            ) from None
        repair = _lost(sent, reason) if type(plain) in REPAIRABLE else None
    return {} if repair is None else {"model": repair}


def _lost(sent: object, reason: str) -> Repair:
    return {"lost": (type(sent).__name__, _short(reason))}


def _short(reason: str) -> str:
    return reason[:REASON_CHARS_MAX].encode(errors="replace").decode()


def _model_repair(sent: Any, plain: Any, use: Use, path: str) -> Repair | None:
    """Return the repair of an outermost model, or `None` if it needs none. Raises `PayloadError`."""
    added = _subclass_fields(sent)
    is_convertible = use in (Use.CONVERTIBLE, Use.RESULT)
    if is_convertible and not (added or (use is Use.RESULT and extends_model(sent))):
        with suppress(PayloadError, _Differs):  # without a repair, `convert` treats the plain form like JSON
            if not _Comparison(_SENT_MODEL).values(
                sent, Converter().convert(plain_copy(plain), type(sent), path), plain, path
            ):
                return None
    errors: list[Exception] = []
    for start in _starting_points(sent, plain, is_convertible):
        if added:
            start["subclass_fields"] = added
        try:
            require_plain([start.get("fields"), start.get("by_alias")], path)
            built = _SENT_MODEL.repaired_model(plain, type(sent), start, path)
            repair = start | _Comparison(_SENT_MODEL).values(sent, built, start.get("fields", plain), path)
        except Unresolved:
            raise
        except (PayloadError, _Differs) as error:
            errors.append(error)
        else:
            # For `convert`, even an empty repair says that the value is the plain form of a model.
            return repair if repair or is_convertible else None
    raise PayloadError(str(errors[0]))


def _starting_points(sent: Any, plain: Any, is_convertible: bool) -> Iterator[Repair]:
    """Yield the inputs from which the model may be built, smallest first, as repairs."""
    yield {}
    by_name: Repair = {}
    if is_convertible and (fields := flatten(sent)) != plain:
        by_name = {"fields": fields}
        yield by_name.copy()
    if hasattr(sent, "model_dump"):  # a model with its own `__init__` ignores pydantic's option to use field names
        yield by_name | {"by_alias": flatten(sent.model_dump(by_alias=True, round_trip=True))}


def extends_model(value: object) -> bool:
    """Return whether `value` has an outermost model whose class adds fields to another of the program's models."""
    return any(_has_smaller_base(kind) for kind in _classes_in(value, enters_models=False))


@lru_cache(maxsize=CLASSES_CACHED_MAX)
def _has_smaller_base(kind: type) -> bool:
    bases = [base for base in kind.__mro__[1:] if is_model_class(base) and not base.__module__.startswith("pydantic.")]
    return any({*field_names(kind)} - {*field_names(base)} for base in bases)


def _subclass_fields(sent: object) -> dict[str, list[str]]:
    """Return `Repair.subclass_fields` for the models in `sent`."""
    added: dict[str, set[str]] = {}
    for kind in _classes_in(sent):
        for base, names in _added_fields(kind):
            added.setdefault(base, set()).update(names)
    return {base: sorted(names) for base, names in sorted(added.items())}


@lru_cache(maxsize=CLASSES_CACHED_MAX)
def _added_fields(kind: type) -> list[tuple[str, set[str]]]:
    """Return the name of each base class that would reject some fields of `kind`, with these fields."""
    return [
        (base.__name__, added)
        for base in kind.__mro__[1:]
        if dataclasses.is_dataclass(base) or getattr(base, "model_config", {}).get("extra") == "forbid"
        if (added := {*field_names(kind)} - {*field_names(base)})
    ]


def _classes_in(value: object, *, enters_models: bool = True) -> set[type]:
    """Return the classes of a value and of its parts, except the built-in plain types."""
    classes, seen, pending = set(), {}, [value]
    while pending:
        part = pending.pop()
        kind = type(part)
        if kind in _SCALARS or id(part) in seen:
            continue
        seen[id(part)] = part
        classes.add(kind)
        if not is_model_class(kind):
            pending += items_of(part)
        elif enters_models:
            pending += field_values(part).values()
    return classes - _BUILT_IN


def _class_names(value: object) -> list[str]:
    """Return the names of the classes that a union should prefer for `value`."""
    classes = _classes_in(value, enters_models=False)
    paths = {
        base for kind in classes if issubclass(kind, PurePath) for base in (Path, PurePath) if issubclass(kind, base)
    }
    return sorted(kind.__name__ for kind in classes | paths)  # `Path(...)` creates an instance of a subclass


class _Comparison:
    """Compares one model with its rebuilt copy."""

    def __init__(self, converter: Converter) -> None:
        self._converter = converter
        self._ancestors: set[int] = set()  # a private attribute may refer to a model that contains it

    def values(self, sent: Any, built: Any, plain: Any, path: str, *, is_exact: bool = False) -> Repair:
        """Return the repair of the models in `built`. Raises `_Differs`, or `PayloadError` for a model."""
        if sent is built or id(sent) in self._ancestors:
            return {}
        if type(sent) not in _BUILT_IN and is_model_class(type(sent)):
            # A subclass arrives as the annotated class, and `Page(...)` may arrive as `Page[int]`.
            if _origin(built) is _origin(sent) or (is_model_class(type(built)) and isinstance(sent, _origin(built))):
                return self._model(sent, built, plain, path)
            if not is_exact and not is_model_class(type(built)) and _is_equal(flatten(built), flatten(sent)):
                return self._unannotated_model(sent, plain, path)
        elif isinstance(sent, Set) and isinstance(built, Set):
            return self._set(sent, built, path, is_exact)
        elif isinstance(sent, Mapping) and isinstance(built, Mapping):
            if len(sent) == len(built):
                for sent_key, built_key in zip(sent, built, strict=True):
                    self._scalar(sent_key, built_key, path, is_exact, is_key=True)
                return self._items(sent, built, plain, path, is_exact)
        elif isinstance(sent, _COLLECTIONS) and isinstance(built, _COLLECTIONS):
            if isinstance(sent, Set) or isinstance(built, Set):
                if not is_exact and sorted(map(member_position, sent)) == sorted(map(member_position, built)):
                    return {}
            elif len(sent) == len(built) and not (is_exact and isinstance(sent, list) != isinstance(built, list)):
                return self._items(sent, built, plain, path, is_exact)
        elif not is_exact and isinstance(sent, Mapping) and is_model_class(type(built)):
            return {}  # a dict in a field that is annotated with a model is converted like JSON
        else:
            self._scalar(sent, built, path, is_exact)
            return {}
        raise _Differs(f"{path} would arrive as another value")

    def _items(self, sent: Any, built: Any, plain: Any, path: str, is_exact: bool) -> Repair:
        parts = dict(enumerate(items_of(plain)))
        return repair_of_items(
            (index, self.values(one, other, parts.get(index, ABSENT), f"{path}[{index}]", is_exact=is_exact))
            for index, (one, other) in enumerate(zip(items_of(sent), items_of(built), strict=True))
            if one is not other
        )

    def _set(self, sent: Set[Any], built: Set[Any], path: str, is_exact: bool) -> Repair:
        members = {member: member for member in built}
        if len(sent) == len(built) and all(member in members for member in sent):
            repairs = [(members[one], self.values(one, members[one], ABSENT, path, is_exact=is_exact)) for one in sent]
            needed = {member: repair for member, repair in repairs if repair}
            order = ordered_members(sent, flatten) if needed else ()
            return repair_of_items((member_position(members[one]), needed[one]) for one, _ in order if one in needed)
        if is_exact or sorted(map(member_position, sent)) != sorted(map(member_position, built)):
            raise _Differs(f"{path} would arrive with other members")
        return {}

    def _scalar(self, sent: Any, built: Any, path: str, is_exact: bool, *, is_key: bool = False) -> None:
        if _is_equal(sent, built) and (type(sent) is type(built) or not is_exact):
            return
        if not is_exact and type(sent) is not type(built):
            with suppress(PayloadError):
                plain = flatten(sent)
                if type(built) in _BUILT_IN and _is_equal(str(plain) if is_key else plain, built):
                    return  # the annotation does not name the value's type
                if _is_equal(plain, built) or _is_equal(convert_scalar(plain, type(built), path), built):
                    return  # the annotation names another type
        raise _Differs(f"{path} would arrive as another value")

    def _unannotated_model(self, sent: Any, plain: Any, path: str) -> Repair:
        """Return the repair of a model that was rebuilt as a dict. The receiver may bind a type variable to its class."""
        try:
            return self._model(sent, self._converter.convert(plain_copy(plain), type(sent), path), plain, path)
        except Unresolved:
            return {}
        except PayloadError as error:
            return _lost(sent, str(error))

    def _model(self, sent: Any, built: Any, plain: Any, path: str) -> Repair:
        self._ancestors.add(id(sent))
        try:
            repair: Repair = {}
            sent_fields, built_fields = field_values(sent), field_values(built)
            is_same_class = _origin(sent) is _origin(built)
            if not is_same_class and (names := sent_fields.keys() - built_fields.keys()):
                raise PayloadError(f"{path}: {type(built).__name__} has no field {min(names)!r}")
            if names := _added_attributes(sent) - _other_attributes(built).keys():
                raise PayloadError(f"{path}.{min(names)} is not a field, and would be lost")
            if is_same_class and (names := sent_fields.keys() ^ built_fields.keys()):
                raise PayloadError(f"{path} would arrive with different extra fields, such as {min(names)!r}")
            for name, built_value in built_fields.items():
                if (value := sent_fields.get(name, ABSENT)) is not built_value:
                    self._field(sent, built, name, (value, built_value, plain_field(built, plain, name)), repair, path)
            # `__post_init__` derives the other attributes of a dataclass again, which is wrong only for wrong input.
            if not dataclasses.is_dataclass(built) or "restore" in repair or _has_other_input(built):
                self._require_same_attributes(sent, built, plain, path)
            given = getattr(sent, "__pydantic_fields_set__", None)
            if given is not None and given & built_fields.keys() != built.__pydantic_fields_set__:
                repair["given"] = sorted(given)
            return repair
        finally:
            self._ancestors.discard(id(sent))

    def _field(self, sent: Any, built: Any, name: str, forms: tuple[Any, Any, Any], repair: Repair, path: str) -> None:
        """Add the corrections for one field to `repair`. `forms` has the field's sent, built and plain value."""
        value, built_value, plain = forms
        path, restored, failure = f"{path}.{name}", ABSENT, None
        for is_exact, is_restored in ((True, False), (True, True), (False, False), (False, True)):
            try:
                if is_restored and restored is ABSENT:
                    if plain is ABSENT:
                        continue
                    converted = self._converter.attribute(built, name, plain, _class_names(value), path)
                    set_attribute(built, name, converted)
                    restored = field_values(built)[name]  # a descriptor may have changed it again
                inner = self.values(value, restored if is_restored else built_value, plain, path, is_exact=is_exact)
            except _Differs:
                continue
            except PayloadError as error:
                if not is_restored:  # from a nested model, which has tried everything
                    raise
                failure = failure or error
                continue
            if is_restored:
                repair.setdefault("restore", {})[name] = _class_names(value)
            if inner:
                repair.setdefault("inside", {})[name] = inner
            return
        if plain is not ABSENT:
            raise failure or PayloadError(f"{path} cannot be restored from its serialized form")
        if name in getattr(sent, "__pydantic_fields_set__", ()) or not _are_resources(value, built_value):
            raise PayloadError(f"{path} is excluded from serialization, and does not have its default value")

    def _require_same_attributes(self, sent: Any, built: Any, plain: Any, path: str) -> None:
        """Raise `PayloadError` if an attribute that is not a field differs. It may be a secret, so it is never sent."""
        built_values, declared = _other_attributes(built), getattr(built, "__private_attributes__", ())
        for name, value in _other_attributes(sent).items():
            built_value = built_values.get(name, ABSENT)
            if (built_value is ABSENT and name not in declared) or self._is_same(value, built_value):
                continue
            again = _other_attributes(self._converter.convert(plain_copy(plain), type(built), path)).get(name, ABSENT)
            if self._is_same(built_value, again):  # otherwise each instance has its own, such as a lock or a timestamp
                raise PayloadError(f"{path}.{name} is not a field, and would arrive with another value")

    def _is_same(self, one: object, other: object) -> bool:
        try:
            return not self.values(one, other, ABSENT, "", is_exact=True)
        except (_Differs, PayloadError):
            return False


def _other_attributes(model: object) -> dict[str, Any]:
    """Return the attributes of a model that are not fields, such as those that `__post_init__` adds."""
    if hasattr(model, "__pydantic_fields_set__"):
        return getattr(model, "__pydantic_private__", None) or {}
    fields = field_names(type(model))
    return {name: value for name, value in getattr(model, "__dict__", {}).items() if name not in fields}


def _origin(model: object) -> Any:
    """Return the class of a model without pydantic's type arguments."""
    return getattr(type(model), "__pydantic_generic_metadata__", {}).get("origin") or type(model)


def _added_attributes(model: object) -> set[str]:
    """Return the names of a model's public attributes that are neither fields nor cached properties."""
    public = (name for name in _other_attributes(model) if not name.startswith("_"))
    return {name for name in public if not hasattr(getattr(type(model), name, None), "__get__")}


def _has_other_input(model: Any) -> bool:
    """Return whether a dataclass may take more than its fields: `InitVar`s, or parameters of an undecorated subclass."""
    has_own_init = "__init__" in vars(type(model)) and "__dataclass_fields__" not in vars(type(model))
    return has_own_init or len(model.__dataclass_fields__) > len(dataclasses.fields(model))


def _is_equal(one: Any, other: Any) -> bool:
    """Compare like `==`, except that NaN equals NaN, and that datetimes are also equal in an ambiguous hour."""
    if isinstance(one, datetime) and isinstance(other, datetime) and one.isoformat() == other.isoformat():
        return True
    try:
        may_hold_nan = type(one) is type(other) and isinstance(one, float | Decimal | list | dict)
        return (may_hold_nan and repr(one) == repr(other)) or bool(one == other)
    except Exception:
        return False


def _are_resources(one: object, other: object) -> bool:
    """Return whether both are objects of one class that cannot be compared, such as locks. Each process has its own."""
    if type(one) is not type(other) or isinstance(one, Enum) or callable(one) or is_model_class(type(one)):
        return False
    try:
        return type(one).__eq__ is object.__eq__ or type(one == other) is not bool
    except Exception:
        return True
