"""Lists the names that the manual documents: those of Python, commands, flags, gRPC messages, HTTP routes and metrics.

Run it at a release, to record that release in place of the one before:

    python -m tests.released.manual_names > tests/released/manual_names.txt

Each line has an *owner*, such as a class or a command, and the names that it contains.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from typer.main import get_command

from docs.tooling.public_api import MODULES, PACKAGES, ROOT, find
from quorate import NodeSettings
from quorate.cluster.cli.main import app
from quorate.cluster.web.app import WebApp
from quorate.cluster.web.page_access import PageAccess
from tests.unit.cluster.web.sample_metrics import lanes, scraped

Names = dict[str, set[str]]  # by owner
WORD = re.compile(r"[\w-]+")
OTHER_MODULES = ("quorate.django_tasks", "quorate.executor.rpc", "quorate.cluster.local.local_cluster")


def python_names(path: str) -> set[str]:
    """Return the public members and the parameters of the object at an import path, or nothing if it is gone."""
    try:
        found = resolve_name(path)
    except (ImportError, AttributeError):
        return set()
    if inspect.ismodule(found):
        own = (name for name, value in vars(found).items() if getattr(value, "__module__", "") == path)
        return set(getattr(found, "__all__", own))
    names: set[str] = set()
    if inspect.isclass(found) or inspect.isfunction(found) or inspect.ismethod(found):
        with suppress(ValueError):  # a class that inherits a built-in constructor
            names |= set(inspect.signature(found).parameters) - {"self"}
    if inspect.isclass(found):
        foreign = [base for base in found.__mro__ if not base.__module__.startswith("quorate")]
        names |= set(dir(found)).difference(*map(dir, foreign)) | set(inspect.get_annotations(found))
        names |= set(getattr(found, "__members__", ()))
    return {name for name in names if not name.startswith("_")}


def other_names() -> Names:
    """Return the names outside Python. No owner starts with `quorate`."""
    settings = NodeSettings(listen="127.0.0.1:1", data_dir=Path("unused"))
    routes = WebApp(settings, None, PageAccess((), is_local=True)).app._app.routes
    found = dict(_commands(get_command(app), "CLI"))
    found["HTTP"] = {route.path for route in routes}
    for name, samples in scraped(lanes(3)).items():
        found.setdefault("metrics", set()).add(name)
        found[f"metrics {name}"] = set(samples[0].labels)
    for module in ("quorate.cluster.rpc.quorate_pb2", "quorate.executor.rpc.workers_pb2"):
        proto = import_module(module).DESCRIPTOR
        parts = {name: message.fields for name, message in proto.message_types_by_name.items()}
        parts |= {name: service.methods for name, service in proto.services_by_name.items()}
        found.setdefault("gRPC", set()).update(parts)
        found |= {f"gRPC {name}": {member.name for member in members} for name, members in parts.items()}
    return found


def _commands(command: Any, path: str) -> Iterator[tuple[str, set[str]]]:
    children = getattr(command, "commands", {})
    options = [one for one in command.params if one.param_type_name == "option"]
    yield path, {*children, *(flag for one in options for flag in (*one.opts, *one.secondary_opts))}
    for name, child in children.items():
        yield from _commands(child, f"{path} {name}")


def documented(modules: Iterable[str] = (*MODULES, *PACKAGES, *OTHER_MODULES)) -> Names:
    """Return the names that appear in the manual, without its pages for developers and about earlier versions."""
    pages = [
        page for page in (ROOT / "docs").rglob("*.md") if {"develop", "decisions", "upgrades.md"}.isdisjoint(page.parts)
    ]
    pages += [
        page
        for folder in ("cluster", "consensus", "executor", "examples")
        for page in (ROOT / folder).rglob("README.md")
    ]
    words = set(WORD.findall(" ".join(page.read_text() for page in pages)))
    found: Names = {}
    for owner, names in other_names().items():
        if words.issuperset(WORD.findall(owner)[1:]):
            found[owner] = {name for name in names if words.issuperset(WORD.findall(name))}
    pending, seen = list(modules), set()
    for path in pending:
        defined = find(path)
        if (defined or path) not in seen:  # a class is listed once, however many modules export it
            seen.add(defined or path)
            found[path] = python_names(path) & words
            if defined is None or not defined.is_function:
                pending += [f"{path}.{name}" for name in sorted(found[path])]
    return {owner: names for owner, names in found.items() if names}


if __name__ == "__main__":
    for owner, names in sorted(documented().items()):
        print(f"{owner}: {' '.join(sorted(names))}")
