"""The parsed content of a text file that may be replaced while the program runs, such as a file of tokens."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Generic, TypeVar

from quorate.executor.values.text.text_files import UnreadableFile, read_text_file

# File systems round timestamps, so a file that is younger than this can change again without a new timestamp.
TIMESTAMP_STEP_NS = 2_000_000_000

T = TypeVar("T")

_log = logging.getLogger(__name__)


class ReloadedFile(Generic[T]):
    """Parses a file again when it changes, and keeps the previous value while it is unreadable or invalid.

    Any thread may call `current`. There is no lock, so the object also works after a fork.

    Args:
        path: The file.
        parse: Converts the text. It raises `error` if the text is invalid.
        error: The exception that the constructor raises if the file cannot be used.
    """

    def __init__(self, path: Path, parse: Callable[[str], T], error: type[Exception]) -> None:
        self._name = str(path)
        self._path = path.absolute()  # the program may change its working directory
        self._parse = parse
        self._error = error
        self._problem = ""
        self._state: tuple[tuple[int, ...] | None, T] = None, self._load()

    def current(self) -> T:
        """Return the value of the latest valid content. For an unchanged file, this costs one `stat` call."""
        loaded_version, value = self._state
        version = self._version()
        if version is not None and version == loaded_version:
            return value
        try:
            loaded = self._load()
        except self._error as error:
            if str(error) != self._problem:
                _log.warning("file_not_reloaded: %s; the previous content stays in use", error)
            self._problem = str(error)
            return self._state[1]
        if loaded != value:
            _log.info("file_reloaded %s", self._name)
        self._problem, self._state = "", (version, loaded)
        return loaded

    def _load(self) -> T:
        try:
            return self._parse(read_text_file(self._path))
        except UnreadableFile as error:
            raise self._error(f"{self._name} {error}") from None

    def _version(self) -> tuple[int, ...] | None:
        """Return a value that changes with the file's content, or `None` if only reading the file can show that."""
        try:
            status = self._path.stat()
        except OSError:
            return None
        if abs(time.time_ns() - status.st_ctime_ns) < TIMESTAMP_STEP_NS:
            return None
        return status.st_ino, status.st_size, status.st_ctime_ns
