"""The files in a data directory that carry the state of a recovery across restarts.

- `restored` is left by `quorate ledger restore`, as the operator's decision that this node may take over the topics.
- `ledger/outdated` says why the ledger was refused. Each start adds log entries, so a node that is restarted again and
  again would otherwise catch up with the reported entry number. A restore moves the file away with the ledger.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

RESTORED = "restored"
OUTDATED = "ledger/outdated"

_log = logging.getLogger(__name__)


def mark_restored(data_dir: Path) -> None:
    """Create the marker of a restore. Raises `OSError`."""
    (data_dir / RESTORED).touch()


def is_restored(data_dir: Path) -> bool:
    return os.path.exists(data_dir / RESTORED)


def unmark_restored(data_dir: Path) -> None:
    try:
        (data_dir / RESTORED).unlink(missing_ok=True)
    except OSError as error:
        _log.warning("restore_marker_not_removed path=%s why=%s", data_dir / RESTORED, error.strerror)


def mark_outdated(data_dir: Path, evidence: str) -> None:
    try:
        (data_dir / OUTDATED).write_text(evidence)
    except OSError as error:
        _log.warning("outdated_marker_not_written path=%s why=%s", data_dir / OUTDATED, error.strerror)


def why_outdated(data_dir: Path) -> str:
    """Return the evidence with which an earlier start refused the ledger, or ""."""
    try:
        return (data_dir / OUTDATED).read_text(errors="replace")
    except OSError:
        return ""
