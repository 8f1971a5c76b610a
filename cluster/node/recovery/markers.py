"""The files in a data directory that tell a node's next start what has happened.

- `restored` is left by `quorate ledger restore`, as the operator's decision that this node may take over the topics.
- `ledger/outdated` says why the ledger was refused. Each start adds log entries, so a node that is restarted again and
  again would otherwise catch up with the reported entry number. A restore moves the file away with the ledger.
- `remote-leases` says that remote workers may still be running the node's claimed tasks. Local workers die with their
  node, but a remote worker continues until its lease expires, so a node that restarts after a crash must leave its
  claims alone until then. The file needs no `fsync`, because a reboot outlasts a lease.
"""

from __future__ import annotations

import contextlib
import logging
import os
from pathlib import Path

RESTORED = "restored"
OUTDATED = "ledger/outdated"
REMOTE_LEASES = "remote-leases"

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


class RemoteLeaseMarker:
    """Set from before the first remote worker can connect until the executor has stopped."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / REMOTE_LEASES

    @property
    def is_set(self) -> bool:
        return os.path.exists(self._path)

    def set(self) -> None:
        self._path.touch()

    def clear(self) -> None:
        with contextlib.suppress(OSError):  # a leftover marker only delays the next start
            self._path.unlink()
