"""Counts the effects of the user's own handler at a location that the user names.

A chaos run can submit tasks of the user's own handler while it injects faults. `--witness` says where those tasks leave
their effects, so that lost and repeated ones can be found.

The location has one line or row per effect, which holds the sequence number of the submit. It is one of:

- a file: /srv/sent.txt
- an HTTP response: https://mail.example/sent
- a table column: postgresql://ann@db/shop#mails.number or sqlite:///srv/shop.db#mails.number

Numbers start at 1 in every run, so the entries from before the run are subtracted.
"""

from __future__ import annotations

import re
import urllib.request
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from quorate.cluster.chaos.load.bank import SCHEMES, connect, without_password
from quorate.cluster.values.errors import SettingsError, Unavailable

HTTP_TIMEOUT_S = 30.0
SQLITE = "sqlite://"
_COLUMN = re.compile(r"(?P<table>\w+(\.\w+)?)\.(?P<column>\w+)")


class Witness:
    """Counts effects at `location`. Create it before the run. Raises `SettingsError` if `location` cannot be read."""

    def __init__(self, location: str) -> None:
        self._location = location
        try:
            self._before = _read(location)
        except Unavailable as error:
            raise SettingsError(str(error)) from None

    def effects(self) -> Counter[int]:
        """Return the number of new effects by submit number. Raises `Unavailable`."""
        return _read(self._location) - self._before


def _read(location: str) -> Counter[int]:
    """Return how often each submit number occurs at `location`."""
    try:
        if location.startswith((*SCHEMES, SQLITE)):  # PostgreSQL or SQLite
            return Counter(_column(location))
        if location.startswith(("http://", "https://")):
            with urllib.request.urlopen(location, timeout=HTTP_TIMEOUT_S) as response:
                return Counter(_numbers(response.read().decode().splitlines()))
        file = Path(location)
        return Counter(_numbers(file.read_text(encoding="utf-8").splitlines())) if file.exists() else Counter()
    except SettingsError:
        raise
    except Exception as error:  # from the file, the service or the database driver
        raise Unavailable(
            f"--witness {without_password(location)} cannot be read: {' '.join(str(error).split())}"
        ) from None


def _numbers(lines: Iterable[str]) -> Iterable[int]:
    for line_number, line in enumerate(lines, 1):
        if not line.strip().isdecimal():
            raise ValueError(f"line {line_number} is {line[:80]!r}, but must be the sequence number of a submit")
        yield int(line)


def _column(location: str) -> list[int]:
    """Return the values of the column that `location` names in the form URL#TABLE.COLUMN."""
    url, _, name = location.partition("#")
    column_match = _COLUMN.fullmatch(name)
    if column_match is None:
        raise SettingsError(f"--witness {without_password(location)} names no column: end it with #TABLE.COLUMN")
    address = f"{Path(url.removeprefix(SQLITE)).as_uri()}?mode=ro" if url.startswith(SQLITE) else url
    with closing(connect(address)) as connection:
        rows = connection.execute(f"SELECT {column_match['column']} FROM {column_match['table']}").fetchall()
    return [int(number) for (number,) in rows]
