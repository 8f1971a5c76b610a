"""Decorators that give a command a client for the cluster, and report its errors in one line."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from inspect import Parameter, Signature, signature
from pathlib import Path
from typing import Any

from quorate.cluster.cli.outcome import ApiOption, DirOption, client_for, one_sentence
from quorate.cluster.client.call_parts import KEYS_BLOCK

Command = Callable[..., None]
WHERE = (("api", ApiOption), ("directory", DirOption))


def asks(command: Command) -> Command:
    """Turn `command(client, ...)` into a command with the options --api and --dir."""
    return asks_with(KEYS_BLOCK)(command)


def asks_with(keys_block: int) -> Callable[[Command], Command]:
    """Like `asks`, with a client that reserves `keys_block` keys at a time."""
    return partial(_asking, keys_block)


def _asking(keys_block: int, command: Command) -> Command:
    @wraps(command)
    def asking(*, api: str | None, directory: Path | None, **given: Any) -> None:
        with one_sentence(), client_for(api, directory, keys_block=keys_block) as client:
            command(client, **given)

    own = [one.replace(kind=Parameter.KEYWORD_ONLY) for one in signature(command, eval_str=True).parameters.values()]
    where = [Parameter(name, Parameter.KEYWORD_ONLY, default=None, annotation=kind) for name, kind in WHERE]
    del asking.__wrapped__  # otherwise Typer would read the wrapped function's type hints
    asking.__annotations__ = {}
    asking.__signature__ = Signature([*own[1:], *where])  # type: ignore[attr-defined]
    return asking
