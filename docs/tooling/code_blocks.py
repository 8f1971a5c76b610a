"""Write the Python code blocks of the manual as modules into a folder, so that `make lint` can check their types.

A module is named after its page and line, and has the page's line numbers. A block may use names that it does not
define. Such a name comes from an earlier block of the page, from `CONVENTIONS` or from `quorate`, or else is `Any`.
"""

from __future__ import annotations

import ast
import builtins
import re
import shutil
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import quorate

ROOT = Path(__file__).parents[2]
FOLDERS_WITH_READMES = ("cluster", "consensus", "examples", "executor")
BLOCK = re.compile(r"^ *```python\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
CONVENTIONS = {
    "client": "import quorate; client: quorate.Client",
    "handle": "import quorate; handle: quorate.TaskHandle",
    "group": "import quorate; group: quorate.TaskGroup",
    "testing": "from quorate import testing",
    "dataclass": "from dataclasses import dataclass",
    "datetime": "from datetime import datetime",
}


def modules(page: str, text: str) -> Iterator[tuple[str, str]]:
    """Yield the name and source of a module for each Python block of a page."""
    known = {name: f"from quorate import {name}" for name in quorate.__all__} | CONVENTIONS
    for block in BLOCK.finditer(text):
        lines_before = text.count("\n", 0, block.start(1))
        module = re.sub(r"\W", "_", f"{page}_{lines_before}")
        source = "\n" * lines_before + textwrap.dedent(block[1])
        tree = ast.parse(source, page)
        defined = set(_defined(tree))
        used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
        missing = sorted(used - defined - vars(builtins).keys())
        yield (
            module,
            "; ".join(["import typing", *(known.get(name, f"{name}: typing.Any") for name in missing)]) + source,
        )
        known |= {name: f"from .{module} import {name}" for name in defined}


def _defined(node: ast.AST) -> Iterator[str]:
    """Yield the global names that the code binds."""
    match node:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
            yield name
        case ast.alias(name=name, asname=alias):
            yield alias or name.partition(".")[0]
        case ast.Name(id=name, ctx=ast.Store()):
            yield name
        case ast.ExceptHandler(name=str(name), body=body):
            yield from (name, *(each for statement in body for each in _defined(statement)))
        case ast.comprehension():
            pass
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _defined(child)


def write(folder: Path) -> None:
    """Replace `folder` with the modules of all hand-written pages."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    beside_code = [page for name in FOLDERS_WITH_READMES for page in (ROOT / name).rglob("README.md")]
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *beside_code):
        if page.parent.name != "reference":
            for module, source in modules(str(page.relative_to(ROOT)), page.read_text(encoding="utf-8")):
                (folder / f"{module}.py").write_text(source, encoding="utf-8")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
