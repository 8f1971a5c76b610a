"""Decorators that give a command a client for the cluster, and report its errors in one line."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from inspect import Parameter, signature
from pathlib import Path
from typing import Any

from quorate.cluster.cli.derived_options import Command, with_parameters
from quorate.cluster.cli.outcome import ApiOption, DirOption, client_for, reporting_errors
from quorate.cluster.client.call_parts import KEYS_BLOCK
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.task_ids import Alias, unknown_task
from quorate.executor.internal_api import utf8_safe

CLUSTER_PARAMETERS = (
    Parameter("api", Parameter.KEYWORD_ONLY, default=None, annotation=ApiOption),
    Parameter("directory", Parameter.KEYWORD_ONLY, default=None, annotation=DirOption),
)


def with_client(command: Command) -> Command:
    """Turn `command(client, ...)` into a command with the options --api and --dir."""
    return with_client_reserving(KEYS_BLOCK)(command)


def with_client_reserving(keys_block: int) -> Callable[[Command], Command]:
    """Like `with_client`, with a client that reserves `keys_block` task IDs from the cluster at a time."""
    return partial(_add_client, keys_block)


def _add_client(keys_block: int, command: Command) -> Command:
    """Wrap `command`, and show Typer a signature that has --api and --dir instead of the `client` parameter."""

    @wraps(command)
    def wrapper(*, api: str | None, directory: Path | None, **options: Any) -> None:
        with reporting_errors(), client_for(api, directory, keys_block=keys_block) as client:
            try:
                command(client, **{name: _with_keys(client, value) for name, value in options.items()})
            except Unavailable as error:  # a command that asks every node learns only that none has responded
                causes = [cause for address, cause in client.failures.items() if address not in str(error)]
                raise Unavailable("; ".join([str(error), *causes])) from None

    _client_parameter, *own_parameters = signature(command, eval_str=True).parameters.values()
    return with_parameters(wrapper, [*own_parameters, *CLUSTER_PARAMETERS])


def _with_keys(client: Client, value: Any) -> Any:
    """Return the value of a parameter with each `Alias` replaced by its task's key. Raises `Refused`."""
    if isinstance(value, list):
        return [_with_keys(client, each) for each in value]
    if not isinstance(value, Alias):
        return value
    if not (key := client.find_alias(utf8_safe(value))):
        raise Refused(unknown_task(value))
    return key
