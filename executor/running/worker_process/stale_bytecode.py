"""Keeps a worker from importing the cached bytecode of an earlier save of a module.

Python validates a `.pyc` file by the source's size and its modification time in whole seconds. After two saves of equal
size in one second, it therefore keeps running the first one, in every new process, until the file changes again.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType


class _FreshPathFinder:
    """Finds modules as `PathFinder` does, and deletes bytecode that predates its source by less than a second."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and spec.origin and spec.cached:
            with suppress(OSError):  # no bytecode yet, or a read-only installation
                if 0 < os.stat(spec.origin).st_mtime_ns - os.stat(spec.cached).st_mtime_ns < 1_000_000_000:
                    os.unlink(spec.cached)
        return spec


def discard_stale_bytecode() -> None:
    """Make all later imports of this process check their bytecode."""
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _FreshPathFinder())
