"""Generate the command-line reference from the Typer application.

Commands and parameters are typed as `Any`, because Typer does not export the Click classes that it creates.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from enum import Enum
from typing import Any

from typer.main import get_command

from docs.tooling import markdown
from quorate.cluster.cli.main import app

COMMON_USES_MIN = 10  # An option that is identical in this many commands is described only once.


def commands(path: str = "quorate", command: Any = None) -> Iterator[tuple[str, Any]]:
    """Yield the full name and the definition of each visible command, in the order of `--help`."""
    command = command or get_command(app)
    yield path, command
    for name, child in getattr(command, "commands", {}).items():
        if not child.hidden:
            yield from commands(f"{path} {name}", child)


def parameters(command: Any) -> list[Any]:
    """Return the command's visible arguments and options."""
    return [parameter for parameter in command.params if not parameter.hidden]


def default_of(value: object) -> str:
    """Return a default value as a user would type it, or an empty string if it means "not set"."""
    if value is None or value is False or callable(value):
        return ""
    if isinstance(value, list | tuple):
        return ",".join(map(default_of, value))
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value.value if isinstance(value, Enum) else value)


def cli_page() -> str:
    """Return the text of the page."""
    (_, root), *others = commands()
    uses = Counter(_describe(parameter) for _, command in others for parameter in parameters(command))
    common = [text for text, count in uses.items() if count >= COMMON_USES_MIN and text.startswith("`--")]
    blocks = [*_command("quorate", root, []), "## Common options", "Each command lists those that it accepts."]
    blocks.append(markdown.bullets(common))
    panel = None
    for path, command in others:
        depth = path.count(" ")
        if depth == 1 and command.rich_help_panel != panel:
            panel = command.rich_help_panel
            blocks.append(f"## {panel}")
        blocks += [f"{'#' * (depth + 2)} `{path}`", *_command(path, command, common)]
    return markdown.page("Command-line (CLI) reference", blocks)


def _command(path: str, command: Any, common: list[str]) -> Iterator[str]:
    shown = parameters(command)
    arguments = [
        _syntax(parameter) if parameter.required else f"[{_syntax(parameter)}]"
        for parameter in shown
        if _is_argument(parameter)
    ]
    usage = [path, *(["[OPTIONS]"] if len(arguments) < len(shown) else []), *arguments]
    if hasattr(command, "commands"):
        usage.append("[COMMAND]" if command.invoke_without_command else "COMMAND")
    yield markdown.code(" ".join(usage), "text")
    for text in f"{command.help or ''}\n\n{command.epilog or ''}".split("\n\n"):
        yield markdown.paragraph(markdown.inline(text))
    items = [_describe(parameter) for parameter in shown if _describe(parameter) not in common]
    if shared := [f"`{parameter.opts[0]}`" for parameter in shown if _describe(parameter) in common]:
        items.append(f"[Common options](#common-options): {', '.join(shared)}.")
    yield markdown.bullets(items)


def _is_argument(parameter: Any) -> bool:
    return bool(parameter.param_type_name == "argument")


def _syntax(parameter: Any) -> str:
    if _is_argument(parameter):
        return str(parameter.metavar or parameter.name.upper() + ("..." if parameter.nargs == -1 else "")).strip("[]")
    flags = ", ".join([*parameter.opts, *parameter.secondary_opts])
    if parameter.is_flag or parameter.count:
        return flags
    return f"{flags} {parameter.display_type_rich(None)}"


def _describe(parameter: Any) -> str:
    sentences = [f"`{_syntax(parameter)}`:", markdown.inline(parameter.help or "")]
    if parameter.required and not _is_argument(parameter):
        sentences.append("Required.")
    elif isinstance(parameter.show_default, str):
        sentences.append(f"Default: {markdown.inline(parameter.show_default)}.")
    elif parameter.show_default and (default := default_of(parameter.default)):
        sentences.append(f"Default: `{default}`{' seconds' if parameter.metavar == 'DURATION' else ''}.")
    if getattr(parameter, "multiple", False):
        sentences.append("Repeatable.")
    if parameter.envvar:
        sentences.append(f"Environment: `{parameter.envvar}`.")
    return " ".join(filter(None, sentences))
