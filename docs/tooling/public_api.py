"""Find the public Python API in the source: the exported names, and the types that their signatures mention."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from pathlib import Path

import griffe
from griffe import Attribute, Class, Expr, ExprCall, ExprName, Function, Module, Object

ROOT = Path(__file__).parents[2]
MODULES = ("quorate", "quorate.testing", "quorate.checks", "quorate.outbox")
# These contribute their exceptions, and the types that appear in a documented signature.
PACKAGES = ("quorate.client", "quorate.views", "quorate.cluster", "quorate.consensus", "quorate.executor")
# A member whose docstring has one of these phrases keeps working, but is left out of the reference.
HIDING_PHRASES = ("For internal use",)
# Clients accept or return the types in these modules. A test fails until a new one has a short import path.
CLIENT_TYPES = (
    "quorate.cluster.client.async_client",
    "quorate.cluster.client.client",
    "quorate.cluster.client.submitting.new_tasks",
    "quorate.cluster.client.schedule_calls",
    "quorate.cluster.outbox.outbox",
    "quorate.cluster.values.schedule",
    "quorate.cluster.values.task",
    "quorate.cluster.values.views",
)


@cache
def package() -> Module:
    """Parse the source of `quorate`, without importing it."""
    loaded = griffe.load("quorate", search_paths=[ROOT], allow_inspection=False)
    assert isinstance(loaded, Module)
    return loaded


def find(path: str) -> Object | None:
    """Return the definition of a dotted name, or `None` if it is defined outside Quorate."""
    try:
        found = package().modules_collection[path]
        target: Object = found.final_target if found.is_alias else found
    except (KeyError, griffe.AliasResolutionError):
        return None
    return target


def docstring_of(path: str) -> str:
    """Return the docstring of a dotted name, which may be private or a member of an enum."""
    found = find(path)
    if found is None or found.docstring is None:
        raise ValueError(f"{path} needs a docstring, because the reference shows it")
    return found.docstring.value


@cache
def exports(modules: tuple[str, ...]) -> dict[Object, str]:
    """Map each exported object to its import path in the first of the modules that exports it."""
    found: dict[Object, str] = {}
    for path in modules:
        module = find(path)
        assert isinstance(module, Module)
        for name in module.exports or ():
            target = find(f"{module.path}.{name}")
            assert target is not None, f"{path}.{name} is in __all__, but is not imported"
            if not target.is_module:
                found.setdefault(target, f"{path}.{name}")
    return found


@cache
def public_api() -> dict[Object, str]:
    """Map each documented class, function and type alias to its import path."""
    names = exports(MODULES + PACKAGES)
    pending = [*exports(MODULES), *filter(is_exception, names)]
    found: dict[Object, str] = {}
    while pending:
        obj = pending.pop()
        if obj not in found:
            found[obj] = names.get(obj, obj.path)
            with_aliases = obj.is_attribute or obj in exports(MODULES)
            pending += [
                each
                for each in _mentioned(obj)
                if each in names or each.module.path in CLIENT_TYPES or (each.is_attribute and with_aliases)
            ]
    return dict(sorted(found.items(), key=lambda item: (item[1].rpartition(".")[2].lower(), item[1])))


def is_exception(obj: Object) -> bool:
    """Return whether the object is an exception class or a warning category."""
    return isinstance(obj, Class) and any(
        str(base).endswith(("Exception", "Error", "Warning")) for each in (obj, *obj.mro()) for base in each.bases
    )


def members(owner: Class) -> list[Object]:
    """Return the public members of a class, except internal ones and those inherited from an exported class."""
    exported = [base for base in owner.mro() if base in exports(MODULES + PACKAGES)]
    listed_elsewhere = {each for base in exported for each in (base, *base.mro())}
    found: dict[str, Object] = {}
    for each in (owner, *(base for base in owner.mro() if base not in listed_elsewhere)):
        for name, member in each.members.items():
            if isinstance(member, Object) and not name.startswith("_"):
                found.setdefault(name, member)
    return [member for member in found.values() if not _is_hidden(member)]


def _is_hidden(member: Object) -> bool:
    text = " ".join(member.docstring.value.split()) if member.docstring else ""
    return any(phrase in text for phrase in HIDING_PHRASES)


def is_callable_or_property(member: Object) -> bool:
    """Return whether a member of a class is defined with `def`, and so needs a docstring."""
    return member.is_function or "property" in member.labels


def constructor(owner: Class) -> Function | None:
    """Return the `__init__` method that the class defines or inherits from another class of Quorate."""
    candidates = (each.members.get("__init__") for each in (owner, *owner.mro()))
    return next((obj for obj in candidates if isinstance(obj, Function)), None)


def _mentioned(obj: Object) -> Iterator[Object]:
    """Yield Quorate's classes and type aliases that appear in the object's signatures."""
    for expression in _annotations(obj):
        for part in expression.iterate(flat=True) if isinstance(expression, Expr) else ():
            target = find(part.canonical_path) if isinstance(part, ExprName) else None
            if target is None or target.name.startswith("_"):
                continue
            is_alias = isinstance(target, Attribute) and not isinstance(target.value, ExprCall)  # A call is a TypeVar.
            if target.is_class or is_alias:
                yield target


def documented_overloads(function: Function) -> list[Function]:
    """Return the overloads, unless they select by the type of `self`, which a signature in the manual does not show.

    Those that only let type checkers verify a task's arguments are left out too.
    """
    overloads = [each for each in function.overloads or () if not _verifies_arguments(each)]
    by_self = any("self" in each.parameters and each.parameters["self"].annotation for each in overloads)
    return [] if by_self or len(overloads) < 2 else overloads


def _verifies_arguments(overload: Function) -> bool:
    annotations = [each.annotation for each in overload.parameters if isinstance(each.annotation, Expr)]
    names = [part for each in annotations for part in each.iterate(flat=True) if isinstance(part, ExprName)]
    return any(".handler_types." in name.canonical_path for name in names)


def _annotations(obj: Object) -> Iterator[str | Expr | None]:
    if isinstance(obj, Function):
        for variant in (obj, *documented_overloads(obj)):
            yield variant.returns
            yield from (parameter.annotation for parameter in variant.parameters if not parameter.name.startswith("_"))
    elif isinstance(obj, Attribute):
        if obj.parent is not None and obj.parent.is_module:
            yield obj.value
        elif obj.annotation is None and isinstance(obj.value, ExprCall):
            yield obj.value.function  # The type of `self.schedules = ScheduleCalls(...)`
        else:
            yield obj.annotation
    elif isinstance(obj, Class):
        yield from obj.bases
        for member in (*members(obj), constructor(obj)):
            if member is not None:
                yield from _annotations(member)
