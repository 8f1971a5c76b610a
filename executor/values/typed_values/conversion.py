"""Converts plain values (dicts, lists and scalars) to the types that an annotation names, such as dataclasses.

The input is either the plain form of a model that was sent, or other data such as JSON, in which dates, decimals and
UUIDs are text.

The value and the annotation are walked together. At each level, `target` is the annotation without its type arguments,
such as `list` for `list[int]`. Only classes that the annotation names are built; the data cannot name another one.
"""

from __future__ import annotations

import dataclasses
from collections import Counter, OrderedDict, abc, defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    LiteralString,
    NotRequired,
    Required,
    Self,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    overload,
)

from quorate.executor.errors import PayloadError
from quorate.executor.values.encoding.plain_values import require_bounded
from quorate.executor.values.typed_values import pydantic_types
from quorate.executor.values.typed_values.flattening import contains_model, field_names, is_model_class
from quorate.executor.values.typed_values.mismatch import Mismatch, Unresolved, errors_as_mismatch, expected, name_of
from quorate.executor.values.typed_values.repairs import (
    Repair,
    Repairable,
    apply_repair,
    damage_as_payload_error,
    has_repairs,
    plain_copy,
)
from quorate.executor.values.typed_values.scalars import convert_choice, convert_scalar

T = TypeVar("T")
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
    Counter: lambda items: Counter(dict(items)),
    defaultdict: dict,  # `_mapping` adds the factory
}
_DEFAULT_FACTORIES = (list, dict, set, int, float, str, bool)  # the value types that give a `defaultdict` its factory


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
    require_bounded(value, "value")
    try:
        return convert_at("value", value, annotation, Converter())
    except Mismatch as error:
        raise PayloadError(str(error)) from None


def convert_at(path: str, value: object, annotation: object, converter: Converter) -> Any:
    """Like `convert`, with `path` as the value's name in errors. Raises `Mismatch` if the value does not fit."""
    try:
        return converter.convert(value, annotation, path)
    except Unresolved as error:
        raise PayloadError(str(error)) from None
    except RecursionError:
        raise PayloadError(f"{path} is nested too deeply; flatten it") from None


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Converter:
    """Converts values, and knows what the type variables in their annotations stand for.

    Attributes:
        is_sent_model: The value is the plain form of models. It uses field names instead of pydantic's aliases, and
            pydantic's strict mode does not apply, because tuples, sets and enums arrive in their plain form.
        checks_metadata: Whether pydantic's constraints and validators in `Annotated` apply.
        preferred: The names of the classes to choose in a union.
        variables: For the fields of `Page[Order]`, where `Page` is generic in `T`, this maps `T` to `Order`. The type
            argument may mention type variables of an outer class, so it is stored with the variables of that class.
    """

    is_sent_model: bool = False
    checks_metadata: bool = True
    preferred: Collection[str] = ()
    variables: Mapping[object, tuple[Mapping[Any, Any], object]] = dataclasses.field(default_factory=dict)

    def convert(self, value: Any, annotation: Any, path: str) -> Any:
        """Convert `value` to `annotation`, or raise `Mismatch`. `path` locates the value in error messages."""
        if annotation is type(value) or annotation is Any or annotation is object:
            return plain_copy(value) if self.is_sent_model and has_repairs(value) else value
        target, type_args = get_origin(annotation) or annotation, get_args(annotation)
        if isinstance(target, TypeVar) or target is Self:
            unbound = (self.variables, getattr(target, "__bound__", None) or Any)
            variables, type_arg = self.variables.get(target, unbound)
            return replace(self, variables=variables).convert(value, type_arg, path)
        if target is Annotated and self.checks_metadata and pydantic_types.has_metadata(annotation):
            return self._constrained(value, annotation, path)
        if _is_qualifier(target):
            return self.convert(value, type_args[0] if type_args else Any, path)
        if target is Union or target is UnionType:
            return self._union(value, type_args, path)
        if hasattr(target, "__supertype__") or target is LiteralString:  # a NewType has a supertype
            return self.convert(value, getattr(target, "__supertype__", str), path)
        if type(target).__name__ == "TypeAliasType":
            return self._converter_for(target, type_args).convert(value, target.__value__, path)
        if isinstance(value, Repairable):
            plain, repair = value.take()
            if repair is not None and is_model_class(target):
                with damage_as_payload_error(path):
                    return self.repaired_model(plain, annotation, repair, path)
            return self.convert(plain, annotation, path)
        if target is Literal:
            return convert_choice(value, type_args, path)
        if not isinstance(target, type):
            raise PayloadError(f"{path}: the annotation {annotation!r} is not supported; use a class, or Any")
        return self._instance(value, annotation, path)

    def _instance(self, value: Any, annotation: Any, path: str) -> Any:
        """Convert `value` to a class, which may have type arguments."""
        target, type_args = get_origin(annotation) or annotation, get_args(annotation)
        if hasattr(target, "__pydantic_validator__"):
            built = pydantic_types.validate(value, target, path, is_sent_model=self.is_sent_model)
            if self.is_sent_model:
                pydantic_types.require_all_fields(value, built, path)
            return built
        if dataclasses.is_dataclass(target) or _is_typed_dict(target) or _is_named_tuple(target):
            return self._converter_for(target, type_args)._class_with_fields(value, target, path)
        if target in _MAPPINGS:
            return self._mapping(value, target, type_args, path)
        if target in _COLLECTIONS or target is tuple:
            return self._collection(value, target, type_args, path)
        if pydantic_types.is_own_type(target):
            return pydantic_types.validate(value, annotation, path, is_sent_model=self.is_sent_model)
        return convert_scalar(value, target, path)

    def repaired_model(self, plain: Any, annotation: Any, repair: Repair, path: str) -> Any:
        """Build a model from the plain form of one that was sent, and apply its repair."""
        target = get_origin(annotation) or annotation
        converter = Converter(is_sent_model=True, checks_metadata=False, variables=self.variables)
        fields = repair.get("fields", plain)
        if "by_alias" in repair and hasattr(target, "__pydantic_validator__"):
            built = pydantic_types.validate(plain_copy(repair["by_alias"]), target, path, is_sent_model=False)
            pydantic_types.require_all_fields(fields, built, path)
        else:
            built = converter.convert(plain_copy(fields), annotation, path)  # a validator may change its input
        apply_repair(built, repair, fields, converter._converter_for(target, get_args(annotation)).attribute, path)
        return built

    def attribute(self, model: Any, name: str, plain: object, preferred: Collection[str], path: str) -> Any:
        """Convert a value for one field of a model, without the validators of that field."""
        kind: Any = type(model)
        if name in getattr(kind, "__pydantic_fields__", ()):
            annotation = kind.__pydantic_fields__[name].annotation
        elif name in field_names(kind):
            annotation = _annotations(kind)[name]
        else:  # an extra field of a pydantic model
            annotation = Any
        if plain is None:
            return None
        variables = {**self.variables, Self: ({}, kind)}
        return replace(self, preferred=preferred, variables=variables).convert(plain_copy(plain), annotation, path)

    def _converter_for(self, generic: Any, arguments: tuple[Any, ...]) -> Converter:
        """Return the converter for the fields of a class, with its type variables and those of its bases bound."""
        variables = _bound_variables(generic, arguments, self.variables)
        if isinstance(generic, type):
            variables[Self] = (self.variables, generic[arguments] if arguments else generic)  # type: ignore[index]
        # The fields of a dataclass that was sent must arrive unchanged, and its class has not validated them either.
        is_sent_dataclass = self.is_sent_model and dataclasses.is_dataclass(generic)
        return replace(self, variables=variables, checks_metadata=self.checks_metadata and not is_sent_dataclass)

    def _constrained(self, value: object, annotation: Any, path: str) -> Any:
        """Let pydantic apply the constraints and validators of an `Annotated` type."""
        bare, *metadata = get_args(annotation)
        # pydantic would neither apply repairs nor know the type variables, so it gets the converted value in that case.
        is_generic = bool(getattr(annotation, "__parameters__", ()))
        if self.is_sent_model or has_repairs(value) or is_generic or not pydantic_types.is_supported(annotation):
            value = self.convert(value, bare, path)
            if not pydantic_types.is_supported(annotation):
                annotation = Annotated[(Any, *metadata)]
        return pydantic_types.validate(value, annotation, path, is_sent_model=self.is_sent_model)

    def _union(self, value: object, members: tuple[Any, ...], path: str) -> Any:
        """Use the member that fits. Two models that fit are an error, because a guess could pick the wrong class."""
        if preferred := [member for member in members if name_of(get_origin(member) or member) in self.preferred]:
            with suppress(Mismatch):
                return replace(self, preferred=()).convert(value, Union[tuple(preferred)], path)  # noqa: UP007
        if type(value) in members and type(value) not in (dict, list):
            return value
        members = tuple(member for member in members if member is not NoneType)
        if len(members) == 1:
            return self.convert(value, members[0], path)
        # If some models have exactly the dict's keys as their fields, try only those.
        keys = value.keys() if isinstance(value, dict) else ()
        exact_matches = [member for member in members if _field_names(member) == keys]
        fits, reasons = [], []
        for member in exact_matches or members:
            try:
                fits.append((member, self.convert(value, member, path)))
            except Mismatch as mismatch:
                reasons.append(str(mismatch))
        if not fits:
            raise Mismatch(f"{path} fits no member of its union ({'; '.join(reasons):.1000})")
        models = [(member, result) for member, result in fits if contains_model(result)]
        if len(models) > 1:
            names = " and ".join(name_of(member) for member, _ in models)
            raise PayloadError(f"{path} fits both {names}; tell them apart with a field that is a Literal")
        _, converted = (models or fits)[0]  # prefer the model, and otherwise the first member that fits
        return converted

    def _class_with_fields(self, value: Any, target: Any, path: str) -> Any:
        """Build a dataclass, `TypedDict` or named tuple from a dict. A named tuple also accepts a list."""
        annotations = _annotations(target)
        if _is_named_tuple(target) and type(value) is list and len(value) <= len(target._fields):
            value = dict(zip(target._fields, value, strict=False))
        if type(value) is not dict:
            raise expected(target, value, path)
        if unknown := [name for name in value if name not in annotations]:
            raise Mismatch(f"{path}: {name_of(target)} has no field {unknown[0]!r:.100}")
        for name in sorted(getattr(target, "__required_keys__", set()) - value.keys()):
            # With postponed annotations, a TypedDict lists its `NotRequired` keys as required too.
            if not _is_not_required(annotations[name]):
                raise Mismatch(f"{path}: the field {name!r} of {name_of(target)} is missing")
        init_values = {
            name: self.convert(value[name], hint, f"{path}.{name}")
            for name, hint in annotations.items()
            if name in value
        }
        fields = dataclasses.fields(target) if dataclasses.is_dataclass(target) else ()
        non_init_values = {
            field.name: init_values.pop(field.name) for field in fields if not field.init and field.name in init_values
        }
        with errors_as_mismatch(target, path):
            built = target(**init_values)
            for name, field_value in non_init_values.items():
                object.__setattr__(built, name, field_value)  # also works for a frozen dataclass
        return built

    def _mapping(self, value: object, target: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not dict:
            raise expected(target, value, path)
        key_type, item_type = (*type_args, Any, Any)[:2]
        built: Any = _MAPPINGS[target](
            (self._key(name, key_type, path), self.convert(item, item_type, f"{path}[{name!r}]"))
            for name, item in value.items()
        )
        if target is defaultdict:
            factory = get_origin(item_type) or item_type
            return defaultdict(factory if factory in _DEFAULT_FACTORIES else None, built)
        return built

    def _key(self, name: object, annotation: object, path: str) -> Any:
        try:
            return self.convert(name, annotation, f"{path} key")
        except Mismatch:
            if isinstance(name, str):  # JSON has only text keys
                with suppress(ValueError, Mismatch):
                    return self.convert(int(name), annotation, path)
            raise

    def _collection(self, value: object, target: type, type_args: tuple[Any, ...], path: str) -> Any:
        if type(value) is not list:
            raise expected(target, value, path)
        # Get one annotation per item. Only a fixed-length tuple has them already.
        if target is not tuple or not type_args or type_args[-1] is Ellipsis:
            type_args = (type_args[0] if type_args else Any,) * len(value)
        elif len(type_args) != len(value):
            raise Mismatch(f"{path}: expected {len(type_args)} items, but got {len(value)}")
        items = [self.convert(item, type_args[index], f"{path}[{index}]") for index, item in enumerate(value)]
        with errors_as_mismatch(target, path):
            return _COLLECTIONS.get(target, tuple)(items)


def _bound_variables(generic: Any, arguments: tuple[Any, ...], outer: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return `Converter.variables` for a class or alias. `outer` has the variables that `arguments` may mention."""
    parameters = getattr(generic, "__parameters__", ())
    own = {parameter: (outer, type_arg) for parameter, type_arg in zip(parameters, arguments, strict=False)}
    variables = dict(own)
    # The arguments of a base, such as `T` in `class Page(Base[T])`, refer to the variables of the subclass.
    for base in getattr(generic, "__orig_bases__", ()):
        variables = {**_bound_variables(get_origin(base), get_args(base), own), **variables}
    return variables


@lru_cache(maxsize=CLASSES_CACHED_MAX)
def _annotations(target: type) -> dict[str, Any]:
    """Return the annotations of a class's fields. Literals come first, so that a union rejects a wrong member early."""
    try:
        hints = get_type_hints(target, include_extras=True)
    except Exception as error:
        raise Unresolved(name_of(target), error) from None
    if dataclasses.is_dataclass(target):
        hints = {field.name: with_default(hints[field.name], field.default) for field in dataclasses.fields(target)}
    elif _is_named_tuple(target):
        hints = {name: hints.get(name, Any) for name in target._fields}  # type: ignore[attr-defined]
    return dict(sorted(hints.items(), key=lambda hint: get_origin(hint[1]) is not Literal))


def with_default(annotation: Any, default: object) -> Any:
    """Return `annotation`, made optional if the default of its field or parameter is `None`, as in `x: int = None`."""
    return Union[annotation, None] if default is None else annotation  # noqa: UP007 - `|` rejects some annotations


def _field_names(annotation: Any) -> abc.Set[str] | None:
    """Return the field names of a model class, or `None` for any other annotation."""
    target = get_origin(annotation) or annotation
    if target is Annotated:
        return _field_names(get_args(annotation)[0])
    return set(field_names(target)) if is_model_class(target) else None


def _is_qualifier(target: object) -> bool:
    """Return whether `target` only wraps another annotation. `ReadOnly` may come from typing_extensions."""
    return target in (Annotated, Final, Required, NotRequired) or getattr(target, "_name", None) == "ReadOnly"


def _is_not_required(annotation: object) -> bool:
    origin = get_origin(annotation)
    return origin is NotRequired or (_is_qualifier(origin) and _is_not_required(get_args(annotation)[0]))


def _is_typed_dict(target: type) -> bool:
    return issubclass(target, dict) and hasattr(target, "__required_keys__")  # also the one of typing_extensions


def _is_named_tuple(target: type) -> bool:
    return issubclass(target, tuple) and hasattr(target, "_fields")
