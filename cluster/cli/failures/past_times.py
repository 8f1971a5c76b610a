"""Parses options that name a time in the past."""

from __future__ import annotations

import time
from datetime import datetime
from typing import Any

import typer

from quorate.cluster.values.configuration.durations import duration_with_units
from quorate.cluster.values.errors import Refused


def past_option(flag: str, selection: str) -> Any:
    """Return an option for `past_ms`. `selection` starts its help, as in "Only runs that ended since"."""
    help = f"{selection} this time: 90s, 15m, 2h or 3d ago, or 2026-01-31T12:00 (local time)."
    return typer.Option(flag, metavar="AGO|TIME", help=help)


def past_ms(option: str, text: str) -> int:
    """Convert "2h" (ago) or "2026-01-31T12:00" to Unix milliseconds, and "" to 0. Raises `Refused`."""
    if not text:
        return 0
    if (ago_s := duration_with_units(text)) is not None:  # a bare number could be a year or a Unix time
        return int(max(0.0, time.time() - ago_s) * 1000)
    try:
        return max(0, int(datetime.fromisoformat(text).timestamp() * 1000))
    except (ValueError, OverflowError):
        raise Refused(f"{option} is {text[:40]!r}: give 90s, 15m, 2h, 3d, or a time such as 2026-01-31T12:00") from None
