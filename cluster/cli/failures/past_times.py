"""Parses options that name a time in the past."""

from __future__ import annotations

from datetime import datetime
from typing import Any

import typer

from quorate.cluster.values import query_text


def past_option(flag: str, selection: str) -> Any:
    """Return an option for `past_ms`. `selection` starts its help, as in "Only runs that ended since"."""
    help = f"{selection} this time: 90s, 15m, 2h or 3d ago, or 2026-01-31T12:00 (local time)."
    return typer.Option(flag, metavar="AGO|TIME", help=help)


def past_ms(option: str, text: str) -> int:
    """Convert "2h" (ago) or "2026-01-31T12:00" to Unix milliseconds, and "" to 0. Raises `Refused`."""
    return query_text.past_ms(option, text, datetime.now())
