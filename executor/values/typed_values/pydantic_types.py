"""Lets pydantic validate its own types: models, classes such as `HttpUrl`, and the metadata of `Annotated`.

pydantic is never imported. A program that uses these types has imported it already.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache, reduce
from operator import getitem
from typing import Any, Literal, cast, get_args, get_origin, get_type_hints

from quorate.executor.values.typed_values.flattening import flatten, is_model_class
from quorate.executor.values.typed_values.mismatch import Mismatch, errors_as_mismatch, invalid
from quorate.executor.values.typed_values.repairs import field_values, items_of, plain_copy

VALIDATORS_CACHED_MAX = 1024
_SCHEMA_HOOK = "__get_pydantic_core_schema__"


def is_own_type(target: object) -> bool:
    """Return whether `target` tells pydantic how to validate it."""
    return "pydantic" in sys.modules and hasattr(target, _SCHEMA_HOOK)


def has_metadata(annotated: Any) -> bool:
    """Return whether an `Annotated` type has a constraint or validator for pydantic."""
    return sys.modules.get("pydantic") is not None and any(
        hasattr(one, _SCHEMA_HOOK) or type(one).__module__.partition(".")[0] in ("pydantic", "annotated_types")
        for one in annotated.__metadata__
    )


def require_all_fields(plain: object, built: object, path: str) -> None:
    """Raise `Mismatch` if pydantic has ignored a field of a sent model, such as one that a subclass has added."""
    for steps, kind in _unknown_fields(plain, built, ()):
        try:
            reduce(getitem, steps, cast(Any, flatten(built)))  # the class's own serializer may have added it
        except (LookupError, TypeError):
            raise Mismatch(
                f"{'.'.join(map(str, (path, *steps[:-1])))}: {kind} has no field {steps[-1]!r:.100}"
            ) from None


def _unknown_fields(plain: Any, built: Any, steps: tuple[Any, ...]) -> Iterator[tuple[tuple[Any, ...], str]]:
    """Yield the position of each key of `plain` that is no field of its model in `built`, and that model's name."""
    while getattr(type(built), "__pydantic_root_model__", False):
        built = built.root
    parts: Iterable[tuple[Any, Any]] = ()
    if type(plain) is dict and is_model_class(kind := type(built)):
        fields = field_values(built)
        for name in plain:
            if name not in fields and name not in getattr(kind, "__pydantic_computed_fields__", ()):
                yield (*steps, name), kind.__name__
        parts = ((name, field) for name, field in fields.items() if name in plain)
    elif type(plain) in (dict, list):
        parts = zip(plain if type(plain) is dict else range(len(plain)), items_of(built), strict=False)
    for step, part in parts:
        if type(plain[step]) in (dict, list):
            yield from _unknown_fields(plain[step], part, (*steps, step))


def is_supported(annotation: object) -> bool:
    """Return whether pydantic can validate the type. For example, it rejects `typing.TypedDict` on Python 3.11."""
    try:
        _validator(annotation)
    except Exception:
        return False
    return True


def validate(value: object, annotation: Any, path: str, *, is_sent_model: bool) -> Any:
    """Convert `value` with pydantic, or raise `Mismatch`. `is_sent_model` is explained in `Converter`."""
    try:
        return _validate(value, annotation, path, is_sent_model)
    except Mismatch:
        # pydantic does not accept the value of an enum member for `Literal[Kind.A]`, unless the two are equal.
        members = list(_literal_members(annotation, None, set()))
        if not members:
            raise
    return _validate(_with_members(value, None, members), annotation, path, is_sent_model)


def _validate(value: object, annotation: Any, path: str, is_sent_model: bool) -> Any:
    with errors_as_mismatch(annotation, path):
        validator = _validator(annotation)
        names = {"by_name": True, "by_alias": not is_sent_model}
        if not is_sent_model:
            try:
                return validator.validate_python(plain_copy(value), **names)
            except sys.modules["pydantic_core"].ValidationError as error:
                if errors := _errors_in_json_too(validator, value, error.errors()):
                    raise invalid(errors, path) from None
        return validator.validate_python(value, strict=False, **names)


def _errors_in_json_too(validator: Any, value: object, errors: list[Any]) -> list[Any]:
    """Return the `errors` of validating `value` as a Python object that also occur when it is validated as JSON.

    Plain values are a mix of both. Strict mode accepts a `datetime` only as an object and a list for a set only in
    JSON, but it rejects "7" for an `int` in either. JSON is used only for this test, because it loses time zones.
    """
    core = sys.modules["pydantic_core"]
    try:
        validator.validate_json(core.to_json(value, bytes_mode="base64"), by_name=True, by_alias=True)
    except core.ValidationError as error:
        # Seconds are the plain form of a `timedelta`, although strict JSON requires text.
        positions = {one["loc"] for one in error.errors() if one["type"] != "time_delta_type"}
        return [one for one in errors if one["loc"] in positions]
    except core.PydanticSerializationError:
        return errors
    return []


def _validator(annotation: Any) -> Any:
    if isinstance(annotation, type) and hasattr(annotation, "__pydantic_validator__"):
        return annotation.__pydantic_validator__
    with suppress(TypeError):  # metadata may be unhashable
        return _cached_adapter(annotation, repr(annotation))
    return sys.modules["pydantic"].TypeAdapter(annotation)


@lru_cache(maxsize=VALIDATORS_CACHED_MAX)
def _cached_adapter(annotation: Any, _text: str) -> Any:
    """Return the type's `TypeAdapter`. `_text` separates unions that are equal but list their members differently."""
    return sys.modules["pydantic"].TypeAdapter(annotation)


def _literal_members(annotation: Any, field: str | None, seen: set[type]) -> Iterator[tuple[str | None, Enum]]:
    """Yield each enum member that a `Literal` within `annotation` names, with the name of its field."""
    if get_origin(annotation) is Literal:
        yield from ((field, one) for one in get_args(annotation) if isinstance(one, Enum))
    elif isinstance(annotation, type) and annotation not in seen:
        seen.add(annotation)
        for name, info in getattr(annotation, "__pydantic_fields__", {}).items():
            is_root = getattr(annotation, "__pydantic_root_model__", False)
            for inner_field, member in _literal_members(info.annotation, field if is_root else name, seen):
                yield inner_field, member
                if inner_field == name and info.alias:
                    yield info.alias, member
        if not hasattr(annotation, "__pydantic_fields__"):  # a dataclass or `TypedDict` within a pydantic model
            with suppress(Exception):
                for name, hint in get_type_hints(annotation).items():
                    yield from _literal_members(hint, name, seen)
    else:
        for part in get_args(annotation):
            yield from _literal_members(part, field, seen)


def _with_members(value: object, field: object, members: list[tuple[str | None, Enum]]) -> object:
    """Replace the plain values of `members` in their fields with the members themselves."""
    if type(value) is dict:
        fields = {name for name, _ in members}  # any other key may belong to a mapping within `field`
        return {key: _with_members(item, key if key in fields else field, members) for key, item in value.items()}
    if type(value) is list:
        return [_with_members(item, field, members) for item in value]
    return next((member for name, member in members if name == field and flatten(member) == value), value)
