"""Lets a handler's own workers start with the code of their version after its files have changed.

Such a worker exits before that of the next version starts (`pools/own_pools.py`). If the new one fails to start, the
rollback needs the old code, which is no longer on disk. The first worker that starts successfully therefore saves the
application's modules in an in-memory file, which the node passes to each later worker of that handler and version.
"""

from __future__ import annotations

import fcntl
import os
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType

import msgpack

SAVED_BYTES_MAX = 32 << 20  # a larger application is not saved, and is always read from disk
LIBRARY_FOLDERS = frozenset({"site-packages", "dist-packages"})


class _SavedLoader(SourceFileLoader):
    def __init__(self, name: str, path: str, text: bytes) -> None:
        super().__init__(name, path)
        self._text = text

    def get_code(self, fullname: str) -> CodeType:
        return self.source_to_code(self._text, self.path)


class SavedModules:
    """An import finder for the modules that are saved in the file `fd`. Create it before importing the application."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._started_ns = time.time_ns()
        self._preloaded = set(sys.modules)
        self._saved: dict[str, tuple[str, bytes]] = {}  # the path and text, by module name
        os.set_inheritable(fd, False)
        with suppress(ValueError):  # nothing is saved yet, or only a part
            data = os.pread(fd, os.fstat(fd).st_size, 0)
            self._saved = msgpack.unpackb(data, use_list=False, unicode_errors="surrogateescape")
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Return the saved module if its file has changed. Otherwise, leave the import to the usual finders."""
        if name not in self._saved:
            return None
        file, text = self._saved[name]
        with suppress(OSError):
            if Path(file).read_bytes() == text:
                return None
        return spec_from_file_location(name, file, loader=_SavedLoader(name, file, text))

    def save(self, handler_modules: Sequence[str]) -> None:
        """Save the modules that this worker has imported, unless some are saved already, and close the file."""
        with suppress(OSError):
            if not self._saved and (modules := self._read_imported(handler_modules)):
                fcntl.lockf(self._fd, fcntl.LOCK_EX)  # several workers may start together
                os.ftruncate(self._fd, 0)
                os.pwrite(self._fd, msgpack.packb(modules, unicode_errors="surrogateescape"), 0)
        os.close(self._fd)

    def _read_imported(self, handler_modules: Sequence[str]) -> dict[str, tuple[str, bytes]]:
        """Read the modules of the handlers' packages, and all others that are not installed libraries."""
        packages = {name.partition(".")[0] for name in handler_modules}
        modules, size = dict[str, tuple[str, bytes]](), 0
        for name, module in sys.modules.copy().items():
            spec = vars(module).get("__spec__") if type(module) is ModuleType else None  # do not load a lazy module
            if name in self._preloaded or spec is None or not isinstance(spec.loader, SourceFileLoader):
                continue
            file, package = Path(spec.origin), name.partition(".")[0]
            is_library = package in sys.stdlib_module_names or not LIBRARY_FOLDERS.isdisjoint(file.parts)
            if spec.name == name and (package in packages or not is_library):
                text = file.read_bytes()
                size += len(text)
                if size > SAVED_BYTES_MAX or file.stat().st_ctime_ns > self._started_ns:  # not the text that ran
                    return {}
                modules[name] = str(file), text
        return modules
