"""Identifies the application code that a process has loaded, so that workers with different code can be told apart.

The application's code is every loaded module that is not part of Python or of an installed library, and those in the
packages of its handlers. A worker appends a digest of these files to each handler's version, as in `1+code.9f2c41d7`.
"""

from __future__ import annotations

import hashlib
import sys
import sysconfig
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from quorate.executor.handlers.declaration import Handler

CODE = "+code."
DIGEST_CHARS = 8
_LIBRARY_FOLDERS = {"site-packages", "dist-packages"}
_NOT_APPLICATION = ("quorate", "celery", "__main__", "__mp_main__")  # which of these are loaded varies


def code_digest(handler_modules: Iterable[str]) -> str:
    """Return the digest of the application's code. It does not depend on where the files are."""
    packages, python = {module.partition(".")[0] for module in handler_modules}, sysconfig.get_path("stdlib")
    digest = hashlib.sha256()
    for name, module in sorted(sys.modules.copy().items()):
        package = name.partition(".")[0]
        with suppress(Exception):  # a module without a file, or an object that only poses as a module
            file = Path(object.__getattribute__(module, "__dict__")["__file__"])  # this does not load a lazy module
            is_library = file.is_relative_to(python) or not _LIBRARY_FOLDERS.isdisjoint(file.parts)
            if package not in _NOT_APPLICATION and (package in packages or not is_library):
                digest.update(name.encode() + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()[:DIGEST_CHARS]


def with_code(declaration: Handler, digest: str) -> Handler:
    return replace(declaration, version=f"{declaration.version}{CODE}{digest}") if digest else declaration


def code_of(declaration: Handler | None) -> str:
    """Return the digest of a handler's code, or "" if it does not run on a worker that reports one."""
    return "" if declaration is None else declaration.version.partition(CODE)[2][:DIGEST_CHARS]
