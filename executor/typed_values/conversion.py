"""Converts plain values (dicts, lists and scalars) to the types that an annotation names, such as dataclasses.

A *model* is an instance of a dataclass or pydantic class. A client sends each model in a task's arguments as a dict,
and this module rebuilds it in the worker. The input may also be JSON, in which dates, decimals and UUIDs are text.

The value and the annotation are walked together. At each level, `target` is the annotation without its type arguments,
such as `list` for `list[int]`. Only the annotation chooses a class; the data never does. A pydantic model validates its
own fields, and pydantic is never imported.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import OrderedDict, abc
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from pathlib import PurePath
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    Required,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    overload,
)
from uuid import UUID

from quorate.executor.errors import PayloadError
from quorate.executor.typed_values.flattening import contains_model, flatten, is_model_class

T = TypeVar("T")
ERRORS_SHOWN_MAX = 5
CLASSES_CACHED_MAX = 1024

# The type that is built for each annotation of a collection.
_COLLECTIONS: dict[object, Callable[[Any], object]] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
}
_MAPPINGS: dict[object, Callable[[Any], object]] = {
    **dict.fromkeys((dict, abc.Mapping, abc.MutableMapping), dict),
    OrderedDict: OrderedDict,
}
# How a scalar is built from a plain value of another type, by (scalar type, plain type).
_PARSERS: dict[tuple[type, type], Callable[[Any], object]] = {
    (float, int): float,
    (Decimal, str): Decimal,
    (Decimal, int): Decimal,
    (Decimal, float): lambda number: Decimal(repr(number)),
    (UUID, str): UUID,
    (datetime, str): datetime.fromisoformat,
    (date, str): date.fromisoformat,
    (time, str): time.fromisoformat,
    (timedelta, int): lambda seconds: timedelta(seconds=seconds),
    (timedelta, float): lambda seconds: timedelta(seconds=seconds),
}


class _Mismatch(PayloadError):
    """The value does not fit one type. Unlike other errors, this lets a union try its next member."""


@overload
def convert(value: object, annotation: type[T], /) -> T: ...
@overload
def convert(value: object, annotation: object, /) -> Any: ...
def convert(value: object, annotation: object, /) -> Any:
    """Convert a plain value, such as a task's result, to a dataclass, a pydantic model or another annotated type.

    The rules are the same as for the typed arguments of a handler.

    ```python
    receipt = convert(client.submit(charge, order).result(), Receipt)
    ```

    Args:
        value: A value as it arrives from a task, or parsed JSON.
        annotation: The type to build, such as `Receipt` or `list[Receipt] | None`.

    Returns:
        The converted value.

    Raises:
        PayloadError: The value does not fit the annotation. The message names the position of the wrong part.
    """
    return convert_at("value", value, annotation, by_alias=True)


def convert_at(path: str, value: object, annotation: object, *, by_alias: bool) -> Any:
    """Like `convert`, with `path` as the value's name in errors. `by_alias` also accepts pydantic's field aliases."""
    try:
        return _Converter(by_alias, {}).convert(value, annotation, path)
    except _Mismatch as mismatch:
        raise PayloadError(str(mismatch)) from None
    except RecursionError:
        raise PayloadError(f"{path} is nested too deeply; flatten it") from None


@dataclasses.dataclass(frozen=True, slots=True)
class _Converter:
    """Converts values, and knows what the type variables in their annotations stand for.

    For the fields of `Page[Order]`, where `Page` is generic in `T`, `variables` maps `T` to `Order`. The type argument
    may itself mention type variables of an outer class, so it is stored with the converter that can resolve those.
    """

    by_alias: bool
    variables: Mapping[object, tuple[_Converter, object]]

    def convert(self, value: Any, annotation: Any, path: str) -> Any:
        """Convert `value` to `annotation`, or raise `_Mismatch`. `path` locates the value in error messages."""
        if annotation is type(value) or annotation is Any or annotation is object:
            return value
        target, type_args = get_origin(annotation) or annotation, get_args(annotation)
        if isinstance(target, TypeVar):
            outer, type_arg = self.variables.get(target, (self, target.__bound__ or Any))
            return outer.convert(value, type_arg, path)
        if target in (Annotated, Final, Required, NotRequired):
            return self.convert(value, type_args[0] if type_args else Any, path)
        if target is Union or target is UnionType:
            return self._union(value, type_args, path)
        if target is Literal:
            return _choice(value, type_args, path)
        if hasattr(target, "__supertype__"):  # a NewType
            return self.convert(value, target.__supertype__, path)
        if type(target).__name__ == "TypeAliasType":
            return self._converter_for(target, type_args).convert(value, target.__value__, path)
        if not isinstance(target, type):
            raise PayloadError(f"{path}: the annotation {annotation!r} is not supported; use a class, or Any")
        if hasattr(target, "__pydantic_validator__"):
            return self._pydantic_model(value, target, path)
        if dataclasses.is_dataclass(target) or _is_typed_dict(target) or _is_named_tuple(target):
            return self._converter_for(target, type_args)._class_with_fields(value, target, path)
        if target in _MAPPINGS:
            return self._mapping(value, target, type_args, path)
        if target in _COLLECTIONS or target is tuple:
            return self._collection(value, target, type_args, path)
        return _scalar(value, target, path)

    def _converter_for(self, generic: Any, arguments: tuple[Any, ...]) -> _Converter:
        """Return the converter for the fields of a class, with its type variables and those of its bases bound."""
        parameters = getattr(generic, "__parameters__", ())
        variables = {parameter: (self, type_arg) for parameter, type_arg in zip(parameters, arguments, strict=False)}
        # The arguments of a base, such as `T` in `class Page(Base[T])`, refer to the variables of the subclass.
        subclass_converter = _Converter(self.by_alias, variables)
        for base in getattr(generic, "__orig_bases__", ()):
            base_converter = subclass_converter._converter_for(get_origin(base), get_args(base))
            variables = {**base_converter.variables, **variables}
        return _Converter(self.by_alias, variables)

    def _union(self, value: object, members: tuple[Any, ...], path: str) -> Any:
        """Use the member that fits. Two models that fit are an error, because a guess could pick the wrong class."""
        if type(value) in members and type(value) not in (dict, list):
            return value
        members = tuple(member for member in members if member is not NoneType)
        if len(members) == 1:
            return self.convert(value, members[0], path)
        # If some models have exactly the dict's keys as their fields, try only those.
        exact_matches = [member for member in members if type(value) is dict and _field_names(member) == value.keys()]
        fits, reasons = [], []
        for member in exact_matches or members:
            try:
                fits.append((member, self.convert(value, member, path)))
            except _Mismatch as mismatch:
                reasons.append(str(mismatch))
        if not fits:
            raise _Mismatch(f"{path} fits no member of its union ({'; '.join(reasons):.1000})")
        models = [(member, result) for member, result in fits if contains_model(result)]
        if len(models) > 1:
            names = " and ".join(_name(member) for member, _ in models)
            raise PayloadError(f"{path} fits both {names}; tell them apart with a field that is a Literal")
        _, converted = (models or fits)[0]  # prefer the model, and otherwise the first member that fits
        return converted

    def _pydantic_model(self, value: object, target: Any, path: str) -> Any:
        with _errors_as_mismatch(target, path):  # not strict, because tuples, sets and enums arrive in their plain form
            return target.__pydantic_validator__.validate_python(
                value, strict=False, by_name=True, by_alias=self.by_alias
            )

    def _class_with_fields(self, value: Any, target: Any, path: str) -> Any:
        """Build a dataclass, `TypedDict` or named tuple from a dict. A named tuple also accepts a list."""
        annotations = _annotations(target)
        if _is_named_tuple(target) and type(value) is list and len(value) <= len(target._fields):
            value = dict(zip(target._fields, value, strict=False))
        if type(value) is not dict:
            raise _expected(target, value, path)
        if unknown := [name for name in value if name not in annotations]:
            raise _Mismatch(f"{path}: {_name(target)} has no field {unknown[0]!r:.100}")
        for name in sorted(getattr(target, "__required_keys__", set()) - value.keys()):
            # With postponed annotations, a TypedDict lists its `NotRequired` keys as required too.
            if get_origin(annotations[name]) is not NotRequired:
                raise _Mismatch(f"{path}: the field {name!r} of {_name(target)} is missing")
        init_values = {
            name: self.convert(value[name], hint, f"{path}.{name}")
            for name, hint in annotations.items()
            if name in value
        }
        fields = dataclasses.fields(target) if dataclasses.is_dataclass(target) else ()
        non_init_values = {
            field.name: init_values.pop(field.name) for field in fields if not field.init and field.name in init_values
        }
        with _errors_as_mismatch(target, path):
            built = target(**init_values)
            for name, field_value in non_init_values.items():
                object.__setattr__(built, name, field_value)  # also works for a frozen dataclass
        return built

    def _mapping(self, value: object, target: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not dict:
            raise _expected(target, value, path)
        key_type, item_type = type_args or (Any, Any)
        return _MAPPINGS[target](
            (self._key(name, key_type, path), self.convert(item, item_type, f"{path}[{name!r}]"))
            for name, item in value.items()
        )

    def _key(self, name: object, annotation: object, path: str) -> Any:
        try:
            return self.convert(name, annotation, f"{path} key")
        except _Mismatch:
            if isinstance(name, str):  # JSON has only text keys
                with suppress(ValueError, _Mismatch):
                    return self.convert(int(name), annotation, path)
            raise

    def _collection(self, value: object, target: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not list:
            raise _expected(target, value, path)
        # Get one annotation per item. Only a fixed-length tuple has them already.
        if target is not tuple or not type_args or type_args[-1] is Ellipsis:
            type_args = (type_args[0] if type_args else Any,) * len(value)
        elif len(type_args) != len(value):
            raise _Mismatch(f"{path}: expected {len(type_args)} items, but got {len(value)}")
        items = [self.convert(item, type_args[index], f"{path}[{index}]") for index, item in enumerate(value)]
        with _errors_as_mismatch(target, path):
            return _COLLECTIONS.get(target, tuple)(items)


def _scalar(value: Any, target: type, path: str) -> Any:
    """Convert a value to an enum, or to a class that has neither fields nor items."""
    if issubclass(target, Enum):
        with suppress(ValueError, TypeError):
            return target(value)
        return _choice(value, tuple(target), path)
    # `datetime` is a subclass of `date`, but is not accepted as one because the two cannot be compared.
    is_datetime_for_date = type(value) is datetime and target is date
    if getattr(target, "_is_protocol", False) or (isinstance(value, target) and not is_datetime_for_date):
        return value
    parser = _PARSERS.get((target, type(value)))
    # Subclasses of the basic types, paths and IP addresses are built by calling the class with the value.
    is_subclass = type(value) in (str, bytes, int, float) and issubclass(target, type(value)) and target is not bool
    if is_subclass or (type(value) is str and (issubclass(target, PurePath) or target.__module__ == "ipaddress")):
        parser = target
    if parser is None:
        raise _expected(target, value, path)
    try:
        parsed = parser(value)
    except (ValueError, TypeError, ArithmeticError):
        raise _expected(target, value, path) from None
    if isinstance(parsed, datetime) and parsed.utcoffset() is None:
        raise _Mismatch(f"{path}: {value!r} has no time zone; add an offset, such as Z or +01:00")
    return parsed


def _choice(value: object, choices: tuple[object, ...], path: str) -> object:
    """Return the literal or enum member whose plain form is `value`."""
    plain = [flatten(choice) for choice in choices]
    for choice, plain_choice in zip(choices, plain, strict=True):
        if type(plain_choice) is type(value) and plain_choice == value:
            return choice
    raise _Mismatch(f"{path}: expected one of {plain!r:.200}, but got {value!r:.60}")


@contextmanager
def _errors_as_mismatch(target: type, path: str) -> Iterator[None]:
    """Report an exception from a constructor or validator as a value that does not fit."""
    try:
        yield
    except (MemoryError, RecursionError):
        raise
    except Exception as error:
        if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
            errors = error.errors()[:ERRORS_SHOWN_MAX]
            text = "; ".join(f"{'.'.join(map(str, (path, *one['loc'])))}: {one['msg']}" for one in errors)
            raise _Mismatch(text) from None
        raise _Mismatch(f"{path}: cannot create a {_name(target)}: {type(error).__name__}: {error}") from None


@lru_cache(maxsize=CLASSES_CACHED_MAX)
def _annotations(target: type) -> dict[str, Any]:
    """Return the annotations of a class's fields. Literals come first, so that a union rejects a wrong member early."""
    try:
        hints = get_type_hints(target, include_extras=True)
    except Exception as error:
        raise unresolved(_name(target), error) from None
    if dataclasses.is_dataclass(target):
        hints = {field.name: with_default(hints[field.name], field.default) for field in dataclasses.fields(target)}
    elif _is_named_tuple(target):
        hints = {name: hints.get(name, Any) for name in target._fields}  # type: ignore[attr-defined]
    return dict(sorted(hints.items(), key=lambda hint: get_origin(hint[1]) is not Literal))


def with_default(annotation: Any, default: object) -> Any:
    """Return `annotation`, made optional if the default of its field or parameter is `None`, as in `x: int = None`."""
    return Union[annotation, None] if default is None else annotation  # noqa: UP007 - `|` rejects some annotations


def resolve(annotation: object, module: str) -> Any:
    """Evaluate the postponed parts of an annotation that is written in `module`. Raises any error that it causes."""
    # `get_type_hints` cannot evaluate a bare annotation, so attach it to a throwaway class.
    holder: Any = type("Holder", (), {"__annotations__": {"it": annotation}})
    names = vars(sys.modules[module]) if module in sys.modules else {}
    return get_type_hints(holder, names, {})["it"]


def unresolved(owner: str, error: Exception) -> PayloadError:
    """Return the error for an annotation that cannot be evaluated."""
    return PayloadError(
        f"an annotation of {owner} cannot be resolved ({type(error).__name__}: {error}); define or import its types at "
        "the top level of the module, outside `if TYPE_CHECKING`"
    )


def _field_names(annotation: Any) -> abc.Set[str] | None:
    """Return the field names of a model class, or `None` for any other annotation."""
    target = get_origin(annotation) or annotation
    if not is_model_class(target):
        return None
    return (
        {field.name for field in dataclasses.fields(target)}
        if dataclasses.is_dataclass(target)
        else set(target.model_fields)
    )


def _is_typed_dict(target: type) -> bool:
    return issubclass(target, dict) and hasattr(target, "__required_keys__")  # also the one of typing_extensions


def _is_named_tuple(target: type) -> bool:
    return issubclass(target, tuple) and hasattr(target, "_fields")


def _expected(target: type, value: object, path: str) -> _Mismatch:
    return _Mismatch(f"{path}: expected {_name(target)}, but got {value!r:.60}")


def _name(annotation: object) -> str:
    return annotation.__name__ if isinstance(annotation, type) else repr(annotation)
