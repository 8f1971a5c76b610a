"""The caller's identity and time zone, as this machine reports them. The identity is not authenticated."""

from __future__ import annotations

import getpass
import socket
from datetime import datetime

# Some containers have no passwd entry for the user, and Windows has no `pwd` module.
NO_USER_ERRORS = (KeyError, OSError, ImportError)


def utc_offset_s() -> int:
    """Return the UTC offset of the local time zone."""
    offset = datetime.now().astimezone().utcoffset()
    return 0 if offset is None else int(offset.total_seconds())


def caller() -> str:
    """Return `user@host`, which is recorded with an operator's changes."""
    try:
        user = getpass.getuser()
    except NO_USER_ERRORS:
        user = "unknown"
    return f"{user}@{socket.gethostname()}"
