"""Derives a command's options and environment variables from the fields of a settings class.

A field without `help` gets no option. Tuples are given as comma-separated text, as in an environment variable. A field
whose name ends in `_s` takes a duration.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import MISSING, Field, fields
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, cast, get_type_hints

import typer

from quorate.cluster.cli.outcome import duration_option

Command = Callable[..., None]


def expanding(name: str, parameters: Collection[Parameter], build: Callable[..., Any]) -> Callable[[Command], Command]:
    """Replace a command's parameter `name` with `parameters`. The command receives `build(**their_values)`."""

    def derive(command: Command) -> Command:
        @wraps(command)
        def derived(*args: Any, **options: Any) -> None:
            values = {one.name: options.pop(one.name) for one in parameters}
            command(*args, **{name: build(**values)}, **options)

        own = signature(command, eval_str=True).parameters.values()
        expanded = [new for old in own for new in (parameters if old.name == name else [old])]
        return with_parameters(derived, expanded)

    return derive


def with_options_of(settings: type) -> Callable[[Command], Command]:
    """Turn `command(settings, ...)` into a command with an option per field, followed by its own parameters."""
    option_fields = [field for field in fields(settings) if "help" in field.metadata]

    def build(**options: Any) -> Any:
        return settings(**{field.name: _value(field, options[field.name]) for field in option_fields})

    return expanding("settings", list(_parameters(option_fields, get_type_hints(settings))), build)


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


def with_parameters(wrapper: Any, parameters: Iterable[Parameter]) -> Command:
    """Make Typer see these parameters instead of those of the function that `wrapper` wraps."""
    del wrapper.__wrapped__
    wrapper.__annotations__ = {}
    wrapper.__signature__ = Signature([one.replace(kind=Parameter.KEYWORD_ONLY) for one in parameters])
    return cast(Command, wrapper)
