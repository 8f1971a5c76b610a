"""Derives a command's options and environment variables from the fields of a settings class.

A field without `help` gets no option. Tuples are given as comma-separated text, as in an environment variable. A field
whose name ends in `_s` takes a duration.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import MISSING, Field, fields
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, cast, get_type_hints

import typer

from quorate.cluster.cli.outcome import EXIT_REFUSED, duration_option, error_exit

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


def with_options_of(settings: type, removed: Mapping[str, str] | None = None) -> Callable[[Command], Command]:
    """Turn `command(settings, ...)` into a command with an option per field, followed by its own parameters.

    `removed` has the switches that no longer exist, with the reason. Giving one is an error that states the reason.
    """
    option_fields, reasons = [field for field in fields(settings) if "help" in field.metadata], removed or {}

    def build(**options: Any) -> Any:
        for name, why in reasons.items():
            if options[name] is not None:
                message = f"remove {_flag(name)}, {_variable(name)} or the setting {name}: {why}"
                raise error_exit(message, EXIT_REFUSED)
        return settings(**{field.name: _value(field, options[field.name]) for field in option_fields})

    parameters = [*_parameters(option_fields, get_type_hints(settings)), *map(_hidden_switch, reasons)]
    return expanding("settings", parameters, build)


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _variable(name: str) -> str:
    return f"QUORATE_{name.upper()}"


def _hidden_switch(name: str) -> Parameter:
    option = typer.Option(_flag(name), envvar=_variable(name), hidden=True, help="Removed.")
    return Parameter(name, Parameter.KEYWORD_ONLY, default=None, annotation=Annotated[bool | None, option])


def _parameters(option_fields: list[Field[Any]], hints: dict[str, Any]) -> Iterator[Parameter]:
    """Yield a keyword parameter for each field, annotated with its Typer option."""
    for field in option_fields:
        hint, default = hints[field.name], field.default
        if isinstance(default, tuple):
            hint, default = str, ",".join(default)
        variable, help = field.metadata.get("env", _variable(field.name)), field.metadata["help"]
        make_option: Callable[..., Any] = duration_option if field.name.endswith("_s") else typer.Option
        option = make_option(_flag(field.name), envvar=variable, help=help)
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
