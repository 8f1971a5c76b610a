"""Reads the text of a search, such as `4711 tag:job-7 state:dead since:2h`, which every interface accepts."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Any

from quorate.cluster.values.configuration.durations import duration_with_units
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task_ids import parse_key
from quorate.cluster.values.views import TaskQuery

FIELDS = ("tag", "alias", "error", "handler", "tenant", "state", "parent", "since", "until")
_TERM = re.compile(rf'(?:({"|".join(FIELDS)}):)?(?:"([^"]*)"(?!\S)|(\S+))')


def parse_query(text: str, now: datetime) -> TaskQuery:
    """Return the query. A time without a UTC offset is in the zone of `now`. Raises `Refused`."""
    terms = [(field, quoted or word) for field, quoted, word in _TERM.findall(text)]
    values: dict[str, Any] = {}
    for field, value in terms:
        if field and not value:
            raise Refused(f"{field}: has no value")
        if field not in ("", "tag") and values.setdefault(field, value) != value:
            raise Refused(f"{field}: is given twice, but a task must match all terms: keep one")
    if "parent" in values and not parse_key(values["parent"]):
        raise Refused(f"parent: is {values['parent'][:40]!r}: give a task key")
    return TaskQuery(
        words=tuple(value for field, value in terms if value and not field),
        tags=tuple(value for field, value in terms if field == "tag"),
        parent=parse_key(values.pop("parent", "")) or 0,
        since_ms=past_ms("since:", values.pop("since", ""), now),
        until_ms=past_ms("until:", values.pop("until", ""), now),
        **values,
    )


def past_ms(option: str, text: str, now: datetime) -> int:
    """Convert "2h" (ago) or "2026-01-31T12:00" to Unix milliseconds, and "" to 0. Raises `Refused`."""
    if not text:
        return 0
    if (ago_s := duration_with_units(text)) is not None:  # a bare number could be a year or a Unix time
        return int(max(1.0, 1000 * (now.timestamp() - ago_s)))
    try:
        moment = datetime.fromisoformat(text)
        return max(1, int(1000 * moment.replace(tzinfo=moment.tzinfo or now.tzinfo).timestamp()))
    except (ValueError, OverflowError):
        raise Refused(f"{option} is {text[:40]!r}: give 90s, 15m, 2h, 3d, or a time such as 2026-01-31T12:00") from None
