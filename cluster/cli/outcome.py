"""Options, formatting and error reporting that the commands share.

An error prints one line to stderr. The exit status is 1 if the operation failed (a dead task, a failed node), 2 if the
request is invalid, and 3 if it should be retried later.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any, TypeVar

import typer

from quorate.cluster.cli.terminal import echo
from quorate.cluster.client.call_parts import KEYS_BLOCK
from quorate.cluster.client.client import Client
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Exhausted, QuorateError, Refused, SettingsError, Unavailable, WaitTimeout
from quorate.cluster.values.task_ids import Alias, key_or_alias

View = TypeVar("View")

EXIT_FAILED = 1
EXIT_REFUSED = 2
EXIT_UNAVAILABLE = 3
NO_NODE = "no node is responding: check the addresses, or start a local cluster with `quorate up`"


def duration_option(flag: str, help: str, *, least_s: float = 0.0, **more: Any) -> Any:
    """Return an option that takes a duration, such as `5m`, and yields seconds."""

    def parse(text: str | float) -> float:
        with reporting_errors():
            value_s = parse_duration(str(text), flag)
            if value_s < least_s:
                raise Refused(f"{flag} is {text}: use at least {least_s:g} s")
            return value_s

    return typer.Option(flag, parser=parse, metavar="DURATION", help=help, **more)


def key_argument(help: str) -> Any:
    """Return an argument that takes task keys or aliases. `with_client` replaces the aliases with their keys."""

    def key(text: str) -> int | Alias:
        return key_or_alias(str(text))

    return typer.Argument(parser=key, metavar="KEY", help=help, show_default=False)


ApiOption = Annotated[
    str | None,
    typer.Option("--api", metavar="HOST:PORT,...", help="API addresses of the nodes. Default: $QUORATE_API."),
]
DirOption = Annotated[
    Path | None, typer.Option("--dir", help="Directory of a cluster started by `quorate up`. Use instead of --api.")
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print the output as JSON.")]
TimeoutOption = Annotated[float, duration_option("--timeout", "How long to wait, such as 30s or 5m.")]
NodeArgument = Annotated[str, typer.Argument(metavar="HOST:PORT", help="The node's --listen address.")]
WhoOption = Annotated[str | None, typer.Option("--who", help="Name to record for this change. Default: USER@HOST.")]
KeyArgument = Annotated[int, key_argument("Key, alias or Celery ID of the task.")]
KeysArgument = Annotated[list[int], key_argument("Keys, aliases or Celery IDs of the tasks.")]
OptionalKeysArgument = Annotated[list[int] | None, key_argument("Keys, aliases or Celery IDs of the tasks.")]
YesOption = Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")]


@contextmanager
def reporting_errors() -> Generator[None, None, None]:
    """Turn Quorate's errors into a one-line message and an exit status. Others are bugs and keep their traceback."""
    try:
        yield
    except (Exhausted, Unavailable, WaitTimeout) as error:
        raise error_exit(str(error), EXIT_UNAVAILABLE) from None
    except (Refused, SettingsError) as error:
        raise error_exit(str(error), EXIT_REFUSED) from None
    except QuorateError as error:
        raise error_exit(str(error), EXIT_FAILED) from None
    except KeyboardInterrupt:
        raise error_exit("interrupted", EXIT_FAILED) from None


def error_exit(message: str, code: int) -> typer.Exit:
    """Print the first line of `message` to stderr, and return the exception for the caller to raise."""
    first_line = next(iter(message.strip().splitlines()), "")  # a dead task's error includes its traceback
    echo(f"quorate: {first_line}", err=True)
    return typer.Exit(code)


def client_for(api: str | None, directory: Path | None, *, keys_block: int = KEYS_BLOCK) -> Client:
    """Return a client for --api or --dir, or else $QUORATE_API. Raises `SettingsError` if no cluster is given.

    `keys_block` is the number of task keys that the client reserves from the cluster at a time.
    """
    return Client(addresses_for(api, directory), keys_block=keys_block)


def addresses_for(api: str | None, directory: Path | None) -> str:
    """Return the API addresses from --api or --dir, or else $QUORATE_API. Raises `SettingsError` if there are none."""
    if api and directory:
        raise SettingsError("--api and --dir were both given: use one")
    if directory:
        from quorate.cluster.local.cluster_file import api_addresses  # it imports psutil and the node's settings

        return api_addresses(directory)
    addresses = api or os.environ.get("QUORATE_API", "")
    if not addresses:
        raise SettingsError("no cluster given: use --api HOST:PORT or --dir DIRECTORY, or set QUORATE_API")
    return addresses


def answered(views: list[View]) -> list[View]:
    """Return the nodes' reports. Raises `Unavailable` if there is none."""
    if not views:
        raise Unavailable(NO_NODE)
    return views


def seconds(value_s: float) -> str:
    """Format a duration with a suitable unit, such as "12 s" or "3.5 h"."""
    if value_s <= 0:
        return "0"
    for unit, size_s in (("d", 86_400.0), ("h", 3600.0), ("min", 60.0), ("s", 1.0), ("ms", 1e-3)):
        # Minutes and larger units start at two, so that 90 seconds is "90 s" and not "1.5 min".
        if value_s >= 2 * size_s or (unit in ("s", "ms") and value_s >= size_s):
            return f"{value_s / size_s:.3g} {unit}"
    return f"{value_s * 1e6:.3g} µs"


def local_time(at_ms: int) -> str:
    """Format a Unix time in milliseconds as local time."""
    return f"{datetime.fromtimestamp(at_ms / 1000):%Y-%m-%d %H:%M:%S}"
