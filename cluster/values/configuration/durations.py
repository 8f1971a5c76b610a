"""The duration syntax of command-line options, settings and task files."""

from __future__ import annotations

import re

from quorate.cluster.values.errors import Refused

EXAMPLES = "90, 500ms, 30s, 5m, 1h30m or 2d"
_UNITS_S = {
    "ms": 0.001,
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("w", "week", "weeks"), 604_800.0),
}
_PART = re.compile(r"\s*(\d+(?:\.\d*)?|\.\d+)\s*([a-zA-Z]+)\s*")


def parse_duration(text: str, name: str) -> float:
    """Return the seconds in "90", "1.5h" or "1h30m". Raises `Refused`, which calls the value by `name`."""
    try:
        value_s: float | None = float(text)
    except ValueError:
        value_s = duration_with_units(text)
    if value_s is None or not value_s >= 0:  # also NaN
        raise Refused(f"{name} is {text[:40]!r}, which is not a duration: write {EXAMPLES} (a bare number is seconds)")
    return value_s


def duration_with_units(text: str) -> float | None:
    """Return the seconds in "1.5h" or "1h30m", or None for any other text, including a bare number."""
    total_s, position = 0.0, 0
    while part := _PART.match(text, position):
        number, unit = part.groups()
        if unit == "M" or unit.lower() not in _UNITS_S:  # "M" means months in many other tools
            return None
        total_s, position = total_s + float(number) * _UNITS_S[unit.lower()], part.end()
    return total_s if 0 < position == len(text) else None
