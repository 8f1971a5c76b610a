"""Builds the import graph of the source. Names that a package re-exports are traced to the file that defines them."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[3]
PACKAGES = ("consensus", "executor", "cluster")
FILES = sorted(
    str(path.relative_to(ROOT))
    for package in PACKAGES
    for path in (ROOT / package).rglob("*.py")
    if "_pb2" not in path.name
)
PACKAGE_INIT = "__init__.py"
INTERNAL_API = "executor/internal_api.py"  # only re-exports names, like a package


@cache
def imported(file: str) -> frozenset[tuple[str, str]]:
    """Return the (module, name) of every import in the file. The name is "" for `import module`."""
    return frozenset(imports_of((ROOT / file).read_text(encoding="utf-8")))


def imports_of(source: str) -> Iterator[tuple[str, str]]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from ((alias.name, "") for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
            yield from ((node.module, alias.name) for alias in node.names)


def libraries(file: str) -> set[str]:
    return {module.split(".")[0] for module, _ in imported(file)}


@cache
def own_imports(file: str) -> frozenset[str]:
    """Return the project files that define the names this file imports."""
    names = [(module, name) for module, name in imported(file) if module.startswith("quorate")]
    homes = {_home(module, name) for module, name in names if "_pb2" not in name}  # generated code is in no layer
    return frozenset(home for home in homes if home is not None and home != file)


def _home(module: str, name: str) -> str | None:
    file = _file(f"{module}.{name}") or _file(module)
    if file is None or not file.endswith((PACKAGE_INIT, INTERNAL_API)):
        return file
    reexported = [_home(*one) for one in imported(file) if one[1] == name and one[0] != module]
    return reexported[0] if reexported else file


def _file(module: str) -> str | None:
    path = module.removeprefix("quorate.").replace(".", "/")
    return next((each for each in (f"{path}.py", f"{path}/{PACKAGE_INIT}") if each in FILES), None)


def cycles() -> list[list[str]]:
    """Return the groups of files that import each other (Tarjan's strongly connected components)."""
    index: dict[str, int] = {}
    low: dict[str, int] = {}
    path: list[str] = []
    found: list[list[str]] = []

    def visit(file: str) -> None:
        index[file] = low[file] = len(index)
        path.append(file)
        for other in own_imports(file):
            if other not in index:
                visit(other)
            if other in path:
                low[file] = min(low[file], low[other])
        if low[file] == index[file]:
            at = path.index(file)
            found.append(sorted(path[at:]))
            del path[at:]

    for file in FILES:
        if file not in index:
            visit(file)
    return [each for each in found if len(each) > 1]
