"""The caller's identity and time zone, as this machine reports them. The identity is not authenticated."""

from __future__ import annotations

import getpass
import socket
from datetime import datetime

from quorate.cluster.values.query_text import parse_query
from quorate.cluster.values.views import TaskQuery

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


def local_query(query: str | TaskQuery) -> TaskQuery:
    """Read a search with this machine's clock and time zone. Raises `Refused`."""
    return query if isinstance(query, TaskQuery) else parse_query(query, datetime.now())
