"""The witness of a user's own handler: a place that the user names, with the number of the submit in a line or row for each effect (shell).

    /srv/sent.txt                                  a file
    https://mail.example/sent                      what a service answers
    postgresql://ann@db/shop#mails.number          a column of a table; sqlite:///srv/shop.db#mails.number

Numbers begin at 1 in each run, so what was there before is subtracted.
"""

from __future__ import annotations

import re
import urllib.request
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from quorate.cluster.chaos.bank import SCHEMES, connect, shown
from quorate.cluster.values.errors import SettingsError, Unavailable

ANSWER_S = 30.0
SQLITE = "sqlite://"
_COLUMN = re.compile(r"(?P<table>\w+(\.\w+)?)\.(?P<column>\w+)")


class Witness:
    """Made before the run. Raises `SettingsError` when it cannot be asked."""

    def __init__(self, place: str) -> None:
        self._place = place
        try:
            self._before = _read(place)
        except Unavailable as error:
            raise SettingsError(str(error)) from None

    def effects(self) -> Counter[int]:
        """How many each submit has had since. Raises `Unavailable`."""
        return _read(self._place) - self._before


def _read(place: str) -> Counter[int]:
    try:
        if place.startswith((*SCHEMES, SQLITE)):
            return Counter(_column(place))
        if place.startswith(("http://", "https://")):
            with urllib.request.urlopen(place, timeout=ANSWER_S) as answer:
                return Counter(_numbers(answer.read().decode().splitlines()))
        file = Path(place)
        return Counter(_numbers(file.read_text(encoding="utf-8").splitlines())) if file.exists() else Counter()
    except SettingsError:
        raise
    except Exception as error:  # of the file, the service, or the driver of the data base
        raise Unavailable(f"--witness {shown(place)} cannot be read: {' '.join(str(error).split())}") from None


def _numbers(lines: Iterable[str]) -> Iterable[int]:
    for number, line in enumerate(lines, 1):
        if not line.strip().isdecimal():
            raise ValueError(f"line {number} is {line[:80]!r}, but must be the sequence number of a submit")
        yield int(line)


def _column(place: str) -> list[int]:
    url, _, name = place.partition("#")
    named = _COLUMN.fullmatch(name)
    if named is None:
        raise SettingsError(f"--witness {shown(place)} names no column: end it with #TABLE.COLUMN")
    address = f"{Path(url.removeprefix(SQLITE)).as_uri()}?mode=ro" if url.startswith(SQLITE) else url
    with closing(connect(address)) as connection:
        rows = connection.execute(f"SELECT {named['column']} FROM {named['table']}").fetchall()
    return [int(number) for (number,) in rows]
