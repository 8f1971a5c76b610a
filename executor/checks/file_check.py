"""`checks.file`: a fencing check that is based on one file per task.

`write` and `open` write a temporary file, flush it to disk and hard-link it to its final name. The file is therefore
complete or absent, and the link fails for a second attempt, however late that arrives.

Before the effect, `once` exclusively creates a marker, named like the task's file plus `.begun`. Afterward, it renames
the marker to the task's file. This also excludes a late attempt. While only the marker exists, the answer is unknown.

The directory is never created here, because a missing directory may be a disk that is not mounted.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from quorate.executor.checks.identity import identity, require_scope
from quorate.executor.checks.unknown_answer import unknown
from quorate.executor.errors import AlreadyMarked, HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult

ATTEMPTS_CLEANED_MAX = 100  # how many earlier attempts `open` removes leftover temporary files for


class FileCheck:
    """A fencing check that is based on one file per task.

    If the task's effect is a file, create it with `write` or `open`. For an action that cannot be verified afterward,
    such as printing a label, use `once`.

    The directory must already exist, be shared by all nodes, and be on a file system that supports hard links.

    Args:
        path: Absolute path with `{key}` in the file name, such as `"/srv/reports/{key}.pdf"`.
        scope: Name that separates clusters which share the directory: up to 64 letters, digits, dots and underscores.
            With a scope, `{key}` is replaced by `SCOPE-KEY`.

    Raises:
        HandlerError: `path` is relative, `{key}` is missing from the file name or appears in the directory, or `scope`
            is invalid.
    """

    is_fencing = True
    settle_s = 0.0  # a fencing check need not wait for a late effect

    def __init__(self, path: str | os.PathLike[str], *, scope: str = "") -> None:
        template = Path(path)
        if not template.is_absolute():
            raise HandlerError(
                f"checks.file({str(path)!r}): use an absolute path, so that every worker refers to the same file"
            )
        if "{key}" not in template.name or "{key}" in str(template.parent):
            raise HandlerError(
                f"checks.file({str(path)!r}): the file name must contain {{key}}, so that each task has its own file, "
                "and the directory must not contain it"
            )
        self._template = template
        self._scope = require_scope(scope)

    def __repr__(self) -> str:
        return f"checks.file({str(self._template)!r}, scope={self._scope!r})"

    def path(self, context: Context) -> Path:
        """Return the path of a task's file.

        Args:
            context: The context of the task.

        Returns:
            The path with `{key}` replaced. The file may not exist yet.
        """
        return self._template.with_name(self._template.name.replace("{key}", identity(context, self._scope)))

    def write(self, context: Context, data: bytes) -> Path:
        """Create the task's file atomically, and flush it to disk.

        Args:
            context: The context of the task.
            data: The complete contents.

        Returns:
            The path of the file.

        Raises:
            AlreadyMarked: Another attempt has already created the file. Let the exception propagate.
            OSError: The file cannot be written.
        """
        with self.open(context) as file:
            file.write(data)
        return self.path(context)

    @contextmanager
    def open(self, context: Context) -> Iterator[BinaryIO]:
        """Open a temporary file that atomically becomes the task's file when the `with` block ends.

        If the block raises, the temporary file is deleted.

        Args:
            context: The context of the task.

        Yields:
            A binary file that is open for writing.

        Raises:
            AlreadyMarked: Another attempt created the file, before or during the block. Let the exception propagate.
            OSError: The file cannot be written.
        """
        final = self.path(context)
        if final.exists():
            raise AlreadyMarked(f"{final} already exists")
        with _new_file(final, context.attempt) as file:
            yield file
        # Remove the temporary files that crashed earlier attempts have left behind.
        for attempt in range(max(1, context.attempt - ATTEMPTS_CLEANED_MAX), context.attempt):
            _temporary_path(final, attempt).unlink(missing_ok=True)

    @contextmanager
    def once(self, context: Context) -> Iterator[None]:
        """Allow at most one attempt to enter a `with` block.

        The marker file `NAME.begun` is created before the block, and renamed to `NAME` after it. If the block raises or
        the process crashes, the marker stays and the check answers unknown, because the effect may have happened. Call
        `withdraw` if you know that it did not.

        Args:
            context: The context of the task.

        Yields:
            `None`.

        Raises:
            AlreadyMarked: Another attempt has already entered the block. Let the exception propagate.
            OSError: The marker file cannot be written.
        """
        final = self.path(context)
        marker = _marker_path(final)
        # An attempt that has completed has renamed its marker, so a new marker alone does not prove that this attempt
        # is the first. The final file must be missing too.
        self._create_exclusively(context, marker)
        if final.exists():
            marker.unlink(missing_ok=True)
            raise AlreadyMarked(f"{final} already exists")
        yield
        try:
            marker.rename(final)
            _sync_folder(final)
        except FileNotFoundError:  # the marker was withdrawn or deleted, but the effect did happen
            self._create_exclusively(context, final)

    def withdraw(self, context: Context) -> None:
        """Remove the marker that this attempt created with `once`, so that another attempt can enter the block.

        Call this only if the effect certainly did not happen. The marker of another attempt is never removed.

        Args:
            context: The context of the task.

        Raises:
            OSError: The marker file cannot be read or removed.
        """
        marker = _marker_path(self.path(context))
        if marker.exists() and marker.read_text() == _marker_text(context):
            marker.unlink()
            _sync_folder(marker)

    def __call__(self, context: Context, /, *args: object, **kwargs: object) -> CheckResult:
        """Look for the task's file.

        Args:
            context: The context of the task.
            *args: Ignored.
            **kwargs: Ignored.

        Returns:
            Done if the file exists. Unknown if only the `.begun` marker exists, or if the directory is missing or
            unreadable. Otherwise not done.
        """
        final = self.path(context)
        marker = _marker_path(final)
        try:
            os.stat(final.parent)
            # Look for the marker first. In the other order, a rename between the two lookups would hide both.
            has_marker = _exists(marker)
            is_done = _exists(final)
        except OSError as error:
            return unknown(f"the directory {final.parent} cannot be read (check that it exists and is mounted)", error)
        if is_done:
            return CheckResult(Answer.DONE, f"{final} exists")
        if has_marker:
            return CheckResult(
                Answer.UNKNOWN,
                f"an attempt started but did not finish; if its effect did not happen, delete {marker} and retry the task",
            )
        return CheckResult(Answer.NOT_DONE, f"{final} does not exist")

    def _create_exclusively(self, context: Context, target: Path) -> None:
        """Create `target` with this attempt's number in it, or raise `AlreadyMarked` if it exists."""
        with _new_file(target, context.attempt) as file:
            file.write(_marker_text(context).encode())


@contextmanager
def _new_file(target: Path, attempt: int) -> Iterator[BinaryIO]:
    """Yield a temporary file, then flush it and link it to `target`. Raises `AlreadyMarked` if `target` exists."""
    temporary = _temporary_path(target, attempt)  # attempt numbers are unique, so no other attempt writes to it
    try:
        with temporary.open("wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        _link(temporary, target)
    finally:
        temporary.unlink(missing_ok=True)


def _marker_text(context: Context) -> str:
    return f"attempt {context.attempt}\n"


def _marker_path(final: Path) -> Path:
    return final.with_name(final.name + ".begun")


def _temporary_path(final: Path, attempt: int) -> Path:
    return final.with_name(f".{final.name}.{attempt:d}.part")


def _link(temporary: Path, final: Path) -> None:
    """Link `temporary` to `final` durably, or raise `AlreadyMarked` if another attempt created `final`."""
    try:
        os.link(temporary, final)
    except FileExistsError:
        if not _is_same(temporary, final):  # on NFS, a retransmitted link can fail although it succeeded
            raise AlreadyMarked(f"{final} already exists: another attempt of this task created it first") from None
    except FileNotFoundError:
        if final.exists():  # a later attempt has deleted our temporary file
            raise AlreadyMarked(f"{final} already exists: another attempt of this task created it first") from None
        raise
    _sync_folder(final)


def _is_same(temporary: Path, final: Path) -> bool:
    try:
        return temporary.samefile(final)
    except FileNotFoundError:  # the marker has just been renamed to its final name
        return False


def _exists(path: Path) -> bool:
    """Return whether the path exists. Unlike `Path.exists`, raise for any error other than a missing file."""
    try:
        os.lstat(path)
    except FileNotFoundError:
        return False
    return True


def _sync_folder(path: Path) -> None:
    """Flush the directory that contains `path`, so that a change to its entries survives a power failure."""
    if sys.platform == "win32":  # Windows cannot open a directory, and runs only tests, not nodes
        return
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
