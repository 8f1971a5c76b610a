"""Field metadata that makes a dataclass field the single definition of an option or a setting."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, fields
from typing import Any, TypeVar

Value = TypeVar("Value")


def about(help: str, **more: Any) -> Mapping[str, Any]:
    """Return a field's metadata: its help text and further rules.

    `one_of` lists the allowed values, and `between` gives inclusive bounds. `is_address` requires one or more
    `host:port` addresses. `env` names the environment variable, if it is not derived from the field's name.
    """
    return {"help": help, **more}


def option(default: Value, help: str, **rules: Any) -> Value:
    """Return a dataclass field with this default. See `about` for the other arguments."""
    return field(default=default, metadata=about(help, **rules))


def help_of(kind: type, name: str) -> str:
    """Return the help text of a dataclass field."""
    [found] = [one.metadata["help"] for one in fields(kind) if one.name == name]
    return str(found)
