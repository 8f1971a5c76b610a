"""Replaces a file so that a reader sees either all of the old contents or all of the new."""

from __future__ import annotations

from pathlib import Path


def replace_file(path: Path, contents: bytes) -> None:
    """Write and rename a temporary file, without a flush. On `OSError`, the old file is unchanged."""
    temporary = path.with_suffix(".new")
    try:
        temporary.write_bytes(contents)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
