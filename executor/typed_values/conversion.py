"""Converts plain values (dicts, lists and scalars) to the types that an annotation names, such as dataclasses.

Only the annotation chooses a class; the data never does. The input is either a task argument in which each
*model* (an instance of a dataclass or pydantic class) was replaced by a dict, or JSON, in which dates, decimals and
UUIDs are text. A pydantic model validates its own fields, and pydantic is never imported.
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
    """Converts values within one scope of type variables.

    `variables` maps each type variable of the enclosing generic class or alias to its argument, together with the
    converter in whose scope that argument was written.
    """

    by_alias: bool
    variables: Mapping[object, tuple[_Converter, object]]

    def convert(self, value: Any, annotation: Any, path: str) -> Any:
        """Convert `value` to `annotation`, or raise `_Mismatch`. `path` locates the value in error messages."""
        if annotation is type(value) or annotation is Any or annotation is object:
            return value
        kind, type_args = get_origin(annotation) or annotation, get_args(annotation)
        if isinstance(kind, TypeVar):
            scope, actual = self.variables.get(kind, (self, kind.__bound__ or Any))
            return scope.convert(value, actual, path)
        if kind in (Annotated, Final, Required, NotRequired):
            return self.convert(value, type_args[0] if type_args else Any, path)
        if kind is Union or kind is UnionType:
            return self._union(value, type_args, path)
        if kind is Literal:
            return _choice(value, type_args, path)
        if hasattr(kind, "__supertype__"):  # a NewType
            return self.convert(value, kind.__supertype__, path)
        if type(kind).__name__ == "TypeAliasType":
            return self._scope_of(kind, type_args).convert(value, kind.__value__, path)
        if not isinstance(kind, type):
            raise PayloadError(f"{path}: the annotation {annotation!r} is not supported; use a class, or Any")
        if hasattr(kind, "__pydantic_validator__"):
            return self._pydantic_model(value, kind, path)
        if dataclasses.is_dataclass(kind) or _is_typed_dict(kind) or _is_named_tuple(kind):
            return self._scope_of(kind, type_args)._class_with_fields(value, kind, path)
        if kind in _MAPPINGS:
            return self._mapping(value, kind, type_args, path)
        if kind in _COLLECTIONS or kind is tuple:
            return self._collection(value, kind, type_args, path)
        return _scalar(value, kind, path)

    def _scope_of(self, generic: Any, arguments: tuple[Any, ...]) -> _Converter:
        """Return the converter for the fields of a class, with its type variables and those of its bases bound."""
        names = getattr(generic, "__parameters__", ())
        variables = {name: (self, actual) for name, actual in zip(names, arguments, strict=False)}
        scope = _Converter(self.by_alias, variables)
        for base in getattr(generic, "__orig_bases__", ()):
            variables = {**scope._scope_of(get_origin(base), get_args(base)).variables, **variables}
        return _Converter(self.by_alias, variables)

    def _union(self, value: object, members: tuple[Any, ...], path: str) -> Any:
        """Use the member that fits. Two models that fit are an error, because a guess could pick the wrong class."""
        if type(value) in members and type(value) not in (dict, list):
            return value
        members = tuple(one for one in members if one is not NoneType)
        if len(members) == 1:
            return self.convert(value, members[0], path)
        # If some models have exactly the dict's keys as their fields, try only those.
        same_fields = [one for one in members if type(value) is dict and _field_names(one) == value.keys()]
        fits, reasons = [], []
        for member in same_fields or members:
            try:
                fits.append((member, self.convert(value, member, path)))
            except _Mismatch as mismatch:
                reasons.append(str(mismatch))
        if not fits:
            raise _Mismatch(f"{path} fits no member of its union ({'; '.join(reasons):.1000})")
        models = [(member, one) for member, one in fits if contains_model(one)]
        if len(models) > 1:
            names = " and ".join(_name(member) for member, _ in models)
            raise PayloadError(f"{path} fits both {names}; tell them apart with a field that is a Literal")
        _, converted = (models or fits)[0]  # prefer the model, and otherwise the first member that fits
        return converted

    def _pydantic_model(self, value: object, kind: Any, path: str) -> Any:
        with _errors_as_mismatch(kind, path):  # not strict, because tuples, sets and enums arrive in their plain form
            return kind.__pydantic_validator__.validate_python(
                value, strict=False, by_name=True, by_alias=self.by_alias
            )

    def _class_with_fields(self, value: Any, kind: Any, path: str) -> Any:
        """Build a dataclass, `TypedDict` or named tuple from a dict. A named tuple also accepts a list."""
        annotations = _annotations(kind)
        if _is_named_tuple(kind) and type(value) is list and len(value) <= len(kind._fields):
            value = dict(zip(kind._fields, value, strict=False))
        if type(value) is not dict:
            raise _expected(kind, value, path)
        if unknown := [name for name in value if name not in annotations]:
            raise _Mismatch(f"{path}: {_name(kind)} has no field {unknown[0]!r:.100}")
        for name in sorted(getattr(kind, "__required_keys__", set()) - value.keys()):
            # With postponed annotations, a TypedDict lists its `NotRequired` keys as required too.
            if get_origin(annotations[name]) is not NotRequired:
                raise _Mismatch(f"{path}: the field {name!r} of {_name(kind)} is missing")
        init_values = {
            name: self.convert(value[name], one, f"{path}.{name}") for name, one in annotations.items() if name in value
        }
        fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
        non_init_values = {
            one.name: init_values.pop(one.name) for one in fields if not one.init and one.name in init_values
        }
        with _errors_as_mismatch(kind, path):
            built = kind(**init_values)
            for name, one in non_init_values.items():
                object.__setattr__(built, name, one)  # also works for a frozen dataclass
        return built

    def _mapping(self, value: object, kind: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not dict:
            raise _expected(kind, value, path)
        keys, items = type_args or (Any, Any)
        return _MAPPINGS[kind](
            (self._key(name, keys, path), self.convert(one, items, f"{path}[{name!r}]")) for name, one in value.items()
        )

    def _key(self, name: object, annotation: object, path: str) -> Any:
        try:
            return self.convert(name, annotation, f"{path} key")
        except _Mismatch:
            if isinstance(name, str):  # JSON has only text keys
                with suppress(ValueError, _Mismatch):
                    return self.convert(int(name), annotation, path)
            raise

    def _collection(self, value: object, kind: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not list:
            raise _expected(kind, value, path)
        # Get one annotation per item. Only a fixed-length tuple has them already.
        if kind is not tuple or not type_args or type_args[-1] is Ellipsis:
            type_args = (type_args[0] if type_args else Any,) * len(value)
        elif len(type_args) != len(value):
            raise _Mismatch(f"{path}: expected {len(type_args)} items, but got {len(value)}")
        items = [self.convert(one, type_args[at], f"{path}[{at}]") for at, one in enumerate(value)]
        with _errors_as_mismatch(kind, path):
            return _COLLECTIONS.get(kind, tuple)(items)


def _scalar(value: Any, kind: type, path: str) -> Any:
    """Convert a value to an enum, or to a class that has neither fields nor items."""
    if issubclass(kind, Enum):
        with suppress(ValueError, TypeError):
            return kind(value)
        return _choice(value, tuple(kind), path)
    # `datetime` is a subclass of `date`, but is not accepted as one because the two cannot be compared.
    is_datetime_for_date = type(value) is datetime and kind is date
    if getattr(kind, "_is_protocol", False) or (isinstance(value, kind) and not is_datetime_for_date):
        return value
    parser = _PARSERS.get((kind, type(value)))
    # Subclasses of the basic types, paths and IP addresses are built by calling the class with the value.
    is_subclass = type(value) in (str, bytes, int, float) and issubclass(kind, type(value)) and kind is not bool
    if is_subclass or (type(value) is str and (issubclass(kind, PurePath) or kind.__module__ == "ipaddress")):
        parser = kind
    if parser is None:
        raise _expected(kind, value, path)
    try:
        parsed = parser(value)
    except (ValueError, TypeError, ArithmeticError):
        raise _expected(kind, value, path) from None
    if isinstance(parsed, datetime) and parsed.utcoffset() is None:
        raise _Mismatch(f"{path}: {value!r} has no time zone; add an offset, such as Z or +01:00")
    return parsed


def _choice(value: object, choices: tuple[object, ...], path: str) -> object:
    """Return the literal or enum member whose plain form is `value`."""
    plain = [flatten(one) for one in choices]
    for choice, one in zip(choices, plain, strict=True):
        if type(one) is type(value) and one == value:
            return choice
    raise _Mismatch(f"{path}: expected one of {plain!r:.200}, but got {value!r:.60}")


@contextmanager
def _errors_as_mismatch(kind: type, path: str) -> Iterator[None]:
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
        raise _Mismatch(f"{path}: cannot create a {_name(kind)}: {type(error).__name__}: {error}") from None


@lru_cache(maxsize=CLASSES_CACHED_MAX)
def _annotations(kind: type) -> dict[str, Any]:
    """Return the annotations of a class's fields. Literals come first, so that a union rejects a wrong member early."""
    try:
        hints = get_type_hints(kind, include_extras=True)
    except Exception as error:
        raise unresolved(_name(kind), error) from None
    if dataclasses.is_dataclass(kind):
        hints = {one.name: with_default(hints[one.name], one.default) for one in dataclasses.fields(kind)}
    elif _is_named_tuple(kind):
        hints = {name: hints.get(name, Any) for name in kind._fields}  # type: ignore[attr-defined]
    return dict(sorted(hints.items(), key=lambda hint: get_origin(hint[1]) is not Literal))


def with_default(annotation: Any, default: object) -> Any:
    """Return the annotation of a field or parameter. A default of `None` makes it optional, as in `x: int = None`."""
    return Union[annotation, None] if default is None else annotation  # noqa: UP007 - `|` rejects some annotations


def resolve(annotation: object, module: str) -> Any:
    """Evaluate the postponed parts of an annotation that is written in `module`. Raises any error that it causes."""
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
    kind = get_origin(annotation) or annotation
    if not is_model_class(kind):
        return None
    return {one.name for one in dataclasses.fields(kind)} if dataclasses.is_dataclass(kind) else set(kind.model_fields)


def _is_typed_dict(kind: type) -> bool:
    return issubclass(kind, dict) and hasattr(kind, "__required_keys__")  # also the one of typing_extensions


def _is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def _expected(kind: type, value: object, path: str) -> _Mismatch:
    return _Mismatch(f"{path}: expected {_name(kind)}, but got {value!r:.60}")


def _name(annotation: object) -> str:
    return annotation.__name__ if isinstance(annotation, type) else repr(annotation)
