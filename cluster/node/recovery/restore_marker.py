"""The file by which `quorate ledger restore` exempts a node from `--strict-takeover` until it owns the topics."""

from __future__ import annotations

import logging
import os
from pathlib import Path

from quorate.cluster.values.settings import NodeSettings

MARKER_NAME = "restored"

_log = logging.getLogger(__name__)


def mark_restored(data_dir: Path) -> None:
    """Create the marker. Raises `OSError`."""
    (data_dir / MARKER_NAME).touch()


def is_takeover_strict(settings: NodeSettings) -> bool:
    """Return whether this node needs a token even if its addresses match those of the topics' owner."""
    return settings.strict_takeover and not os.path.exists(settings.data_dir / MARKER_NAME)


def remove_marker(data_dir: Path) -> None:
    """Remove the marker if there is one."""
    try:
        (data_dir / MARKER_NAME).unlink(missing_ok=True)
    except OSError as error:
        _log.warning("restore_marker_not_removed path=%s why=%s", data_dir / MARKER_NAME, error.strerror)
