"""Decides which arguments of a handler are masked in the descriptions of its tasks.

The *hidden arguments* of a handler are names of parameters and of fields at any depth, positions written as digits, or
`ALL_ARGUMENTS`. A name that `is_secret_name` recognizes is always masked, and need not be listed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any, get_args, get_origin

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.annotated_parameters import AnnotatedParameters
from quorate.executor.handlers.parameters import positional_names
from quorate.executor.values.annotations import resolve, signature_of
from quorate.executor.values.secret_names import ALL_ARGUMENTS, is_secret_name

_PYDANTIC_SECRET = re.compile(r"pydantic\.types\.(_SecretBase|Secret\w*)")


def hidden_arguments(
    handler: str, function: Callable[..., Any], hide: object, *, with_types: bool = True
) -> tuple[str, ...]:
    """Return the hidden arguments of a function. `hide` is the option `hide_arguments`. Raises `HandlerError`.

    `with_types` also examines its annotations, which may name classes that exist only once its module has loaded.
    """
    if hide is True:
        return (ALL_ARGUMENTS,)
    given = () if hide is False else hide
    if not isinstance(given, list | tuple | set | frozenset) or not all(type(name) is str for name in given):
        raise HandlerError(f"handler {handler!r}: hide_arguments is {hide!r:.100}; expected True or a list of names")
    module = getattr(function, "__module__", None) or ""
    annotated, names = AnnotatedParameters(signature_of(function), module, has_context=True), set(given)
    for parameter in annotated.all if with_types else ():
        with suppress(Exception):  # an annotation that only a type checker can evaluate
            is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
            name = ALL_ARGUMENTS if is_variadic else parameter.name
            if parameter.annotation is not parameter.empty:
                names.update(_secret_fields(name, resolve(parameter.annotation, module), set()))
    for position, parameter in enumerate(annotated.all):
        if parameter.name in names or is_secret_name(parameter.name):
            if parameter.kind is parameter.VAR_POSITIONAL or parameter.kind is parameter.VAR_KEYWORD:
                return (ALL_ARGUMENTS,)
            if parameter.kind is not parameter.KEYWORD_ONLY:
                names.add(str(position))
    return tuple(sorted(name for name in names if not is_secret_name(name)))


@lru_cache(maxsize=4096)
def secret_positions(parameters: str | None) -> frozenset[str]:
    """Return the positions of the parameters whose names suggest a secret. This needs no Python function."""
    return frozenset(str(at) for at, name in enumerate(positional_names(parameters)) if is_secret_name(name))


def _secret_fields(name: str, annotation: Any, seen: set[object]) -> Iterator[str]:
    """Yield `name` if its annotation has one of pydantic's secret types, and likewise the fields of its models."""
    kind = get_origin(annotation) or annotation
    target = getattr(kind, "__supertype__", None) or getattr(kind, "__value__", None)  # of a `NewType` or an alias
    if (target or isinstance(kind, type)) and (name, kind) not in seen:
        seen.add((name, kind))
        yield from _secret_fields(name, target, seen) if target else _secret_fields_of_class(name, kind, seen)
    for part in get_args(annotation):
        yield from _secret_fields(name, part, seen)


def _secret_fields_of_class(name: str, kind: type, seen: set[object]) -> Iterator[str]:
    if any(_PYDANTIC_SECRET.fullmatch(f"{base.__module__}.{base.__name__}") for base in kind.__mro__):
        yield name
    for field, annotation in _annotated_fields(kind):
        # The fields of a root model and of a named tuple are sent without their names.
        is_unnamed = field == "root" or issubclass(kind, tuple)
        if is_unnamed and is_secret_name(field):
            yield name
        yield from _secret_fields(name if is_unnamed else field, annotation, seen)


def _annotated_fields(kind: type) -> Iterable[tuple[str, Any]]:
    """Return the fields of a model, `TypedDict` or `NamedTuple`, under each name by which a caller may send them."""
    if (declared := getattr(kind, "__pydantic_fields__", None)) is not None:
        return [
            (each, info.annotation)
            for name, info in declared.items()
            for each in (name, info.alias, *getattr(info.validation_alias, "choices", [info.validation_alias]))
            if isinstance(each, str)
        ]
    if is_dataclass(kind):
        return [(field.name, resolve(field.type, kind.__module__)) for field in fields(kind)]
    annotations = getattr(kind, "__annotations__", {}) if issubclass(kind, dict | tuple) else {}
    return [(name, resolve(annotation, kind.__module__)) for name, annotation in annotations.items()]
