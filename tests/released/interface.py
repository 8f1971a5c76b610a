"""Describes the public interface as data: names, arguments, commands, flags, gRPC messages, HTTP routes and metrics.

Run it at a release to record that release:

    python -m tests.released.interface > tests/released/NUMBER.json

`breaks` lists the parts of a recorded interface that a later version does not keep.
"""

from __future__ import annotations

import enum
import inspect
import json
import sys
from collections.abc import Iterable
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, get_origin, is_typeddict

from docs.tooling.public_api import find, public_api
from quorate import NodeSettings
from quorate.cluster.web.actions import ACTIONS
from quorate.cluster.web.app import WebApp
from quorate.cluster.web.lists import LISTS
from quorate.cluster.web.page_access import PageAccess
from tests.unit.cluster.web.sample_metrics import lanes, scraped

MODULES = (
    "cluster",
    "cluster.errors",
    "cluster.local.local_cluster",
    "cluster.settings",
    "cluster.views",
    "consensus",
    "executor",
    "executor.checks",
    "executor.rpc",
    "executor.testing",
    "quorate",
    "quorate.celery",
    "quorate.celery.exceptions",
    "quorate.django_tasks",
    "quorate.outbox",
    "quorate.testing",
)
PLAIN = (type(None), bool, int, float, str, bytes, tuple)
REQUIRED = "required"
ALIAS = "type alias"
GIVEN, OPTIONAL = "given", "optional"  # options of commands


def describe(documented: Iterable[str]) -> dict[str, Any]:
    """Describe today's interface. `documented` are the import paths that a release lists in `docs/reference`."""
    return {
        "modules": {name: _module(import_module(name)) for name in MODULES},
        "documented": _documented(documented),
        "commands": _commands(),
        "messages": {
            name: _messages(import_module(name)) for name in ("cluster.rpc.quorate_pb2", "executor.rpc.workers_pb2")
        },
        "routes": _routes(),
        "metrics": _metrics(),
    }


def breaks(old: Any, new: Any, path: str = "") -> list[str]:
    """Additions are none, but for an argument that everybody must give."""
    if isinstance(old, dict) and isinstance(new, dict):
        # A function may become a class that is called in the same way.
        classes = {name: new.get(name.removesuffix("()")) for name in old if name not in new}
        new = new | {name: kind["__init__()"] for name, kind in classes.items() if "__init__()" in (kind or ())}
        found = [f"{path}/{name} is gone" for name in old if name not in new]
        if path.endswith("()"):
            found += [
                f"{path}/{name} must be given" for name in new if name not in old and new[name].endswith(REQUIRED)
            ]
            by_place = [name for name in old if name in new and old[name].startswith("positional")]
            if by_place != [name for name in new if name in by_place]:
                found.append(f"{path} has its arguments in another order")
        return found + [each for name in old if name in new for each in breaks(old[name], new[name], f"{path}/{name}")]
    if old == new or (str(old).endswith(f": {REQUIRED}") and str(new).startswith(str(old).removesuffix(REQUIRED))):
        return []  # what had to be given may be left out
    if (old, new) == (GIVEN, OPTIONAL):
        return []  # the same of a command's options
    return [f"{path} was {old}, is {new}"]


def _documented(paths: Iterable[str]) -> dict[str, Any]:
    """Describe the object at each import path, and leave out the paths that can no longer be imported."""
    found = {}
    for path in paths:
        name = path.rpartition(".")[2]
        try:
            found[path] = dict([_named(name, resolve_name(path))])
        except (ImportError, AttributeError):
            if (defined := find(path)) is not None and defined.is_attribute:  # under `TYPE_CHECKING`
                found[path] = {name: ALIAS}
    return found


def _module(module: Any) -> dict[str, Any]:
    names = getattr(module, "__all__", None) or [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and str(getattr(value, "__module__", "")).endswith(module.__name__)
    ]
    return dict(_named(name, getattr(module, name)) for name in names)


def _named(name: str, value: Any) -> tuple[str, Any]:
    if inspect.isclass(value):
        return name, _members(value)
    if inspect.isroutine(value):
        return f"{name}()", _arguments(value)
    if get_origin(value):
        return name, ALIAS  # the class of an alias depends on the Python version
    return name, repr(value) if isinstance(value, PLAIN) else type(value).__name__


def _members(kind: type) -> dict[str, Any]:
    if issubclass(kind, enum.Enum):
        return {each.name: repr(each.value) for each in kind}
    if is_typeddict(kind):
        return dict.fromkeys(kind.__annotations__, "key")
    members: dict[str, Any] = {}
    for name in dir(kind):
        value = inspect.getattr_static(kind, name)
        inherited = any(hasattr(base, name) for base in (object, Exception, tuple, str))
        if name.startswith("_") or inherited or value is vars(dict).get(name, dict):
            continue
        if isinstance(value, (staticmethod, classmethod)):
            value = getattr(kind, name)
        if inspect.isroutine(value) and callable(value):  # a `cached_property` is not callable
            members[f"{name}()"] = _arguments(value)
        else:
            members[name] = "attribute"
    if kind.__init__ is not object.__init__ and not issubclass(kind, (Exception, tuple)):
        members["__init__()"] = _arguments(kind.__init__)
    return members


def _arguments(function: Any) -> dict[str, str]:
    """Name -> kind and default. The first argument of a method is left out."""
    found = {}
    for one in inspect.signature(function).parameters.values():
        if one.name in ("self", "cls"):
            continue
        if one.default is inspect.Parameter.empty:
            default = "" if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) else REQUIRED
        else:
            default = repr(one.default) if isinstance(one.default, PLAIN) else "an object"
        found[one.name] = f"{one.kind.description}: {default}"
    return found


def _commands() -> dict[str, Any]:
    from typer.main import get_command

    found: dict[str, Any] = {}

    def walk(command: Any, path: str) -> None:
        found[path] = {
            (word if one.param_type_name == "option" else f"<{one.name}>"): GIVEN if one.required else OPTIONAL
            for one in command.params
            for word in (*one.opts, *one.secondary_opts)
        }
        for name, child in getattr(command, "commands", {}).items():
            walk(child, f"{path} {name}")

    walk(get_command(import_module("cluster.cli.main").app), "quorate")
    return found


def _messages(module: Any) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, message in module.DESCRIPTOR.message_types_by_name.items():
        found[name] = {field.name: f"{field.number}: type {field.type}" for field in message.fields}
    for name, service in module.DESCRIPTOR.services_by_name.items():
        found[name] = {call.name: f"{call.input_type.name} -> {call.output_type.name}" for call in service.methods}
    return found


def _routes() -> dict[str, Any]:
    """Return the methods of each path on the web port, and the names that /list and /act accept."""
    settings = NodeSettings(listen="127.0.0.1:1", data_dir=Path("unused"))
    routes = WebApp(settings, None, PageAccess((), is_local=True)).app._app.routes
    paths = {route.path: dict.fromkeys(sorted(getattr(route, "methods", ["GET"])), "served") for route in routes}
    return {"paths": paths, "lists": dict.fromkeys(LISTS, "served"), "acts": dict.fromkeys(ACTIONS, "served")}


def _metrics() -> dict[str, Any]:
    """Return the labels of each of Quorate's metrics."""
    return {
        name: dict.fromkeys(sorted(samples[0].labels), "label")
        for name, samples in scraped(lanes(3)).items()
        if name.startswith("quorate_")
    }


if __name__ == "__main__":
    json.dump(describe(public_api().values()), sys.stdout, indent=1, sort_keys=False)
