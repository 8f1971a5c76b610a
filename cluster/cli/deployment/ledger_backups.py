"""A directory of ledger backups, each named by the UTC time at which it was saved. Other files in it are ignored."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path

from quorate.cluster.values.errors import SettingsError

_NAME = re.compile(r"\d{8}T\d{6}Z\.ledger")


def new_backup(directory: Path) -> Path:
    """Return the path for a backup that is saved now."""
    return directory / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}.ledger"


def backups_in(directory: Path) -> list[Path]:
    """Return the backups, newest first. Raises `SettingsError`."""
    try:
        return sorted((path for path in directory.iterdir() if _NAME.fullmatch(path.name)), reverse=True)
    except OSError as error:
        raise SettingsError(f"{directory} cannot be read: {error.strerror}") from None


def prune(saved: Path, keep: int) -> None:
    """Leave `keep` backups: `saved`, even if its clock was behind, and the newest others. Raises `SettingsError`."""
    others = [path for path in backups_in(saved.parent) if path != saved]
    for path in others[keep - 1 :]:
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise SettingsError(f"{saved} was saved, but {path} cannot be deleted: {error.strerror}") from None
