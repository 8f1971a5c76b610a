"""Loads the user's own handler and node settings for a chaos run.

Only settings that affect a node's behavior are used. Addresses, directories and secrets belong to a real cluster, which
the run must never reach.
"""

from __future__ import annotations

from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.load.workload import HANDLERS
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.refusals import no_handler
from quorate.cluster.values.settings import NodeSettings, read_settings
from quorate.executor import Executor, ExecutorError, Handler

# The type of each setting that is taken from the user's file
USED_SETTINGS = {
    "acks": str,
    "grace_s": float,
    "guarantee": str,
    "history_mb": int,
    "max_backlog_s": float,
    "result_ttl_s": float,
    "sync": str,
    "workers": int,
}
# Only the settings in `USED_SETTINGS` matter here. The run assigns each node its addresses and its directory.
DEFAULTS = NodeSettings(listen="localhost:1", kafka="localhost:1", data_dir=Path(), handlers=(HANDLERS,), workers=1)


def load_user_settings(file: Path) -> tuple[NodeSettings, list[str]]:
    """Return the settings to use from `file`, and the names of the ignored ones. Raises `SettingsError`."""
    known = [setting for setting in fields(NodeSettings) if "help" in setting.metadata]  # those that users can set
    boolean_names = {setting.name for setting in known if isinstance(setting.default, bool)}
    values = read_settings(file, {setting.name for setting in known}, boolean_names)
    used: dict[str, Any] = {}
    for name in values.keys() & USED_SETTINGS:
        value, kind = values[name], USED_SETTINGS[name]
        try:
            used[name] = parse_duration(value, name) if name.endswith("_s") else kind(value)
        except (ValueError, Refused):
            expected = "a whole number" if kind is int else "a number of seconds, or a duration such as 5m"
            raise SettingsError(f"--config {file}: {name} must be {expected}, not {value!r}") from None
    # The entries of a TOML table, such as "kafka.client.id", are reported under the table's name.
    ignored = {name.partition(".")[0] for name in values.keys() - USED_SETTINGS}
    return replace(DEFAULTS, **used).checked(), sorted(ignored)


def environment_of(settings: NodeSettings) -> dict[str, str]:
    """Return the environment variables that pass the used settings to a node."""
    values = {name: getattr(settings, name) for name in USED_SETTINGS}
    return {f"QUORATE_{name.upper()}": str(value) for name, value in values.items() if value is not None}


def load_user_handler(module: str, name: str) -> Handler:
    """Load `module` in a worker process and return its handler `name`. Raises `SettingsError`.

    `name` may be empty only if the module has a single handler. It is never guessed, because the run calls the handler
    thousands of times.
    """
    executor = Executor([module], workers=1)
    try:
        executor.start()
        declared = dict(executor.handlers)
    except ExecutorError as error:
        raise SettingsError(str(error)) from None
    finally:
        executor.stop(0.0)
    if not declared:
        raise SettingsError(f"--handlers {module} declares no handler: decorate a function with @handler")
    if not name and len(declared) > 1:
        raise SettingsError(
            f"--handlers {module} declares several handlers; choose one with --task: {', '.join(sorted(declared))}"
        )
    if name and name not in declared:
        raise SettingsError(no_handler(name, declared))
    return declared[name or next(iter(declared))]
