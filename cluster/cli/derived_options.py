"""Derives a command's options and environment variables from the fields of a settings class.

A field without `help` gets no option. Tuples are given as comma-separated text, as in an environment variable. A field
whose name ends in `_s` takes a duration.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from dataclasses import MISSING, Field, fields
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, get_type_hints

import typer

from quorate.cluster.cli.outcome import duration_option


def with_options_of(settings: type) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Turn `command(settings, ...)` into a command with an option per field, followed by its own parameters."""

    def derive(command: Callable[..., None]) -> Callable[..., None]:
        hints = get_type_hints(settings)
        option_fields = [field for field in fields(settings) if "help" in field.metadata]
        # The command's first parameter receives the settings, so it is not an option.
        parameters = list(signature(command, eval_str=True).parameters.values())[1:]

        @wraps(command)
        def derived(**options: Any) -> None:
            values = {field.name: _value(field, options.pop(field.name)) for field in option_fields}
            command(settings(**values), **options)

        del derived.__wrapped__  # otherwise Typer would read the wrapped function's type hints
        derived.__annotations__ = {}
        derived.__signature__ = Signature(  # type: ignore[attr-defined]
            [*_parameters(option_fields, hints), *(param.replace(kind=Parameter.KEYWORD_ONLY) for param in parameters)]
        )
        return derived

    return derive


def _parameters(option_fields: list[Field[Any]], hints: dict[str, Any]) -> Iterator[Parameter]:
    """Yield a keyword parameter for each field, annotated with its Typer option."""
    for field in option_fields:
        hint, default = hints[field.name], field.default
        if isinstance(default, tuple):
            hint, default = str, ",".join(default)
        flag = f"--{field.name.replace('_', '-')}"
        variable, help = field.metadata.get("env", f"QUORATE_{field.name.upper()}"), field.metadata["help"]
        make_option: Callable[..., Any] = duration_option if field.name.endswith("_s") else typer.Option
        option = make_option(flag, envvar=variable, help=help)
        yield Parameter(
            field.name,
            Parameter.KEYWORD_ONLY,
            default=Parameter.empty if default is MISSING else default,
            annotation=Annotated[hint, option],
        )


def _value(field: Field[Any], value: Any) -> Any:
    """Convert an option's value for its field. A tuple is split at commas, or like a shell line if `are_words`."""
    if not isinstance(field.default, tuple):
        return value
    if field.metadata.get("are_words"):
        return tuple(shlex.split(value))
    return tuple(part.strip() for part in value.split(",") if part.strip())
