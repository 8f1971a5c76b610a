"""The caller's identity and time zone, as this machine reports them. The identity is not authenticated."""

from __future__ import annotations

import getpass
import socket
from datetime import datetime

NO_NAME = (KeyError, OSError, ImportError)  # some containers have no passwd entry for the user; Windows has no `pwd`


def utc_offset_s() -> int:
    """Return the UTC offset of the local time zone."""
    offset = datetime.now().astimezone().utcoffset()
    return 0 if offset is None else int(offset.total_seconds())


def caller() -> str:
    """Return `user@host`, which is recorded with an operator's changes."""
    try:
        user = getpass.getuser()
    except NO_NAME:
        user = "unknown"
    return f"{user}@{socket.gethostname()}"
