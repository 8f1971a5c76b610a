"""Detects saved changes to the Python files of a local cluster's handlers, for `quorate up --reload`.

The files are polled, for the reasons in `docs/decisions/0018-plugins-are-looked-at.md`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from importlib.util import find_spec
from itertools import islice
from pathlib import Path

from quorate.cluster.values.errors import SettingsError

POLL_S = 0.25
SLEEP_PER_SCAN_TIME = 10  # a large project is polled less often, so that polling takes at most a tenth of a core
FILES_MAX = 50_000
SKIPPED = frozenset({"__pycache__", "node_modules", "site-packages"})

Snapshot = dict[str, tuple[int, int, int]]  # inode, size and modification time, by path


class SourceWatch:
    """Watches the `.py` files under `directory`, and the packages of `modules` if they are installed elsewhere.

    Hidden directories, virtual environments and `ignored` are skipped. Raises `SettingsError` for too many files.
    """

    def __init__(self, directory: Path, modules: Sequence[str], ignored: Path) -> None:
        elsewhere = {
            location
            for module in modules
            for location in _package_locations(module)
            if not location.is_relative_to(directory)
        }
        self.roots = [directory, *sorted(elsewhere)]
        self._ignored = str(ignored)
        self._reported = self._scan()

    def wait(self, is_wanted: Callable[[], bool]) -> list[str]:
        """Return the files that were saved, added or deleted since the last call, once they have stopped changing.

        Returns an empty list as soon as `is_wanted()` returns false, which is how the caller ends the wait.
        """
        last, scan_s = self._reported, 0.0
        while is_wanted():
            time.sleep(max(POLL_S, SLEEP_PER_SCAN_TIME * scan_s))
            began_s = time.monotonic()
            before, last = last, self._scan()
            scan_s = time.monotonic() - began_s
            # Two equal scans in a row show that the files have stopped changing.
            if last == before and last != self._reported:
                changed = sorted({path for path, _ in last.items() ^ self._reported.items()})
                self._reported = last
                return changed
        return []

    def _scan(self) -> Snapshot:
        paths = list(islice((path for root in self.roots for path in self._files(root)), FILES_MAX + 1))
        if len(paths) > FILES_MAX:
            raise SettingsError(
                f"--reload cannot watch more than {FILES_MAX} Python files in {self.roots[0]}: start the cluster in "
                "your project's directory"
            )
        found: Snapshot = {}
        for path in paths:
            with suppress(OSError):  # deleted meanwhile, or a dangling link
                status = os.stat(path)
                found[path] = status.st_ino, status.st_size, status.st_mtime_ns
        return found

    def _files(self, root: Path) -> Iterator[str]:
        if root.is_file():
            yield str(root)
        for folder, folders, files in os.walk(root):
            folders[:] = [name for name in folders if self._is_watched(folder, name)]
            yield from (os.path.join(folder, name) for name in files if name.endswith(".py") and name[0] != ".")

    def _is_watched(self, parent: str, name: str) -> bool:
        path = os.path.join(parent, name)
        is_skipped = name.startswith(".") or name in SKIPPED or path == self._ignored
        return not is_skipped and not os.path.exists(os.path.join(path, "pyvenv.cfg"))


def has_modules(directory: Path, modules: Sequence[str]) -> bool:
    """Return whether `directory` contains the source of any of the modules."""
    stems = [os.path.join(directory, *module.split(".")) for module in modules]
    return any(os.path.isfile(stem + suffix) for stem in stems for suffix in (".py", "/__init__.py"))


def _package_locations(module: str) -> list[Path]:
    """Return the directories or the file of a module's top-level package, without importing it."""
    top = module.partition(".")[0]
    spec = find_spec(top) if top else None
    if spec is None:
        return []
    return [Path(location).resolve() for location in spec.submodule_search_locations or filter(None, [spec.origin])]
