"""Derives a command's options and environment variables from the fields of a settings class (pure).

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
        shown = [one for one in fields(settings) if "help" in one.metadata]
        own = list(signature(command, eval_str=True).parameters.values())[1:]

        @wraps(command)
        def derived(**given: Any) -> None:
            values = {one.name: _value(one, given.pop(one.name)) for one in shown}
            command(settings(**values), **given)

        del derived.__wrapped__  # otherwise Typer would read the wrapped function's type hints
        derived.__annotations__ = {}
        derived.__signature__ = Signature(  # type: ignore[attr-defined]
            [*_parameters(shown, hints), *(one.replace(kind=Parameter.KEYWORD_ONLY) for one in own)]
        )
        return derived

    return derive


def _parameters(shown: list[Field[Any]], hints: dict[str, Any]) -> Iterator[Parameter]:
    for one in shown:
        hint, default = hints[one.name], one.default
        if isinstance(default, tuple):
            hint, default = str, ",".join(default)
        flag = f"--{one.name.replace('_', '-')}"
        variable, help = one.metadata.get("env", f"QUORATE_{one.name.upper()}"), one.metadata["help"]
        make_option: Callable[..., Any] = duration_option if one.name.endswith("_s") else typer.Option
        option = make_option(flag, envvar=variable, help=help)
        yield Parameter(
            one.name,
            Parameter.KEYWORD_ONLY,
            default=Parameter.empty if default is MISSING else default,
            annotation=Annotated[hint, option],
        )


def _value(one: Field[Any], given: Any) -> Any:
    if not isinstance(one.default, tuple):
        return given
    if one.metadata.get("are_words"):
        return tuple(shlex.split(given))
    return tuple(part.strip() for part in given.split(",") if part.strip())
