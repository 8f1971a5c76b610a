"""Tells the next start of a node whether remote workers may still be running its claimed tasks.

Local workers die with their node, but a remote worker continues until its lease expires. A node that restarts after a
crash must therefore leave its claims alone until then. The marker file exists from before the first remote worker can
connect until the executor has stopped. It needs no `fsync`, because a reboot outlasts a lease.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

FILE_NAME = "remote-leases"


class RemoteLeaseMarker:
    """The marker file in a node's data directory."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE_NAME

    @property
    def is_set(self) -> bool:
        return os.path.exists(self._path)

    def set(self) -> None:
        self._path.touch()

    def clear(self) -> None:
        with contextlib.suppress(OSError):  # a leftover marker only delays the next start
            self._path.unlink()
