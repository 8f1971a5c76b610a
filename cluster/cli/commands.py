"""Lists the subcommands and imports each on demand, because importing all of them takes half a second."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from importlib import import_module
from typing import Any

import typer
from typer.core import TyperGroup
from typer.main import get_command, get_group

# The commands in each panel of `quorate --help`, in order, as {(package, panel title): command names}.
_PANELS = {
    ("local", "Try it locally"): ("demo", "up", "down"),
    ("submitting", "Submit and follow tasks"): (
        "submit",
        "status",
        "wait",
        "result",
        "output",
        "cancel",
        "schedule",
        "unique",
        "outbox",
    ),
    ("failures", "Investigate failures"): ("search", "tasks", "explain", "dead", "doubt"),
    ("monitoring", "Monitor the cluster"): ("top", "queue", "nodes", "workers", "lanes", "labels", "doctor"),
    ("workload", "Control the workload"): ("limit", "pause", "resume", "purge", "handlers"),
    ("deployment", "Deploy and maintain"): ("node", "worker", "member", "topics", "certs", "ledger", "chaos"),
}
_PANEL_OF = {name: panel for panel, names in _PANELS.items() for name in names}
# Each command is defined in a module of the same name, except for these, which are in `limit.py`.
_MODULES = dict.fromkeys(("pause", "resume", "purge"), "limit")


class Commands(Mapping[str, Any]):
    """A lazy replacement for a Typer group's dictionary of commands by name."""

    def __getitem__(self, name: str) -> Any:
        return _load(name, *_PANEL_OF[name])

    def __iter__(self) -> Iterator[str]:
        return iter(_PANEL_OF)

    def __len__(self) -> int:
        return len(_PANEL_OF)


@cache
def _load(name: str, package: str, panel: str) -> Any:
    """Import the function or Typer group called `name`, and convert it to a Click command in the help `panel`."""
    found = getattr(import_module(f"quorate.cluster.cli.{package}.{_MODULES.get(name, name)}"), name)
    if isinstance(found, typer.Typer):
        found.info.name = name
        command: Any = get_group(found)
    else:
        single = typer.Typer(add_completion=False)
        single.command(name)(found)
        command = get_command(single)
    command.rich_help_panel = panel
    _tidy_help(command)
    return command


def _tidy_help(command: Any) -> None:
    """Join the lines of each paragraph, so that the help is wrapped to the terminal and not to the source file."""
    command.help = "\n\n".join(" ".join(paragraph.split()) for paragraph in (command.help or "").split("\n\n"))
    _hide_flag_types(command.get_params(typer.Context(command)))
    for child in getattr(command, "commands", {}).values():
        _tidy_help(child)


def _hide_flag_types(parameters: list[Any]) -> list[Any]:
    """Keep recent versions of Typer from showing `<bool>` after a flag, as if it took a value."""
    for parameter in parameters:
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
    return parameters


class CommandGroup(TyperGroup):
    """The top-level `quorate` group, whose subcommands are imported when they are first used."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.commands = Commands()  # type: ignore[assignment]  # nothing is added to it

    def get_params(self, ctx: Any) -> list[Any]:
        return _hide_flag_types(super().get_params(ctx))
