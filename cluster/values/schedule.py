"""The definition of a schedule, and its policies for missed and overlapping firings.

The same plain value travels from the client into the ledger. The receiving node validates it with `checked`
(`node/schedules/schedule_check.py`) before it proposes it, and replicas do not validate it again. They therefore agree
even if their libraries accept different cron expressions or time zones.
"""

from __future__ import annotations

import enum
import re
from dataclasses import dataclass

# For each cron field: its unit, the period after which its count restarts, and its number of values.
_CRON_FIELDS = (
    ("minute", "hour", 60),
    ("hour", "day", 24),
    ("day", "month", 31),
    ("month", "year", 12),
    ("day", "week", 7),
)


class Misfire(enum.StrEnum):
    """The policy for fire times that were missed by more than a minute, such as during an outage."""

    SKIP = "skip"
    ONCE = "once"  # run the latest
    ALL = "all"  # run each, up to the latest 1,000


class Overlap(enum.StrEnum):
    """The policy for a firing whose previous task has not finished."""

    ALLOW = "allow"
    SKIP = "skip"
    QUEUE = "queue"  # run after the previous task has finished


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """The definition of a schedule. Exactly one of `cron`, `every_ms` and `at_ms` is set.

    Attributes:
        name: The schedule's unique name.
        handler: The handler's name.
        arguments: The encoded arguments, as in `NewTask`.
        cron: A cron expression, evaluated in `zone`.
        every_ms: An interval, counted from when the schedule was added.
        at_ms: A single fire time, in milliseconds since the Unix epoch.
        zone: An IANA time zone name.
        kind: The `kind` option of each task.
        priority: The `priority` option of each task.
        guarantee: The `guarantee` option of each task, or empty for the handler's guarantee.
        misfire: The policy for missed firings: `"once"`, `"skip"` or `"all"`.
        overlap: The policy while the previous task is unfinished: `"allow"`, `"skip"` or `"queue"`.
        jitter_ms: The maximum delay that is added to each firing. Every node computes the same delay.
        time_argument: The keyword argument in which the handler receives the fire time, or empty for none.
        expires_ms: How long after its due time a task may still start. 0 means no expiry.
        tenant: The `tenant` option of each task.
        tags: The `tags` option of each task.
    """

    name: str
    handler: str
    arguments: bytes
    cron: str = ""
    every_ms: int = 0
    at_ms: int = 0
    zone: str = "UTC"
    kind: str = ""
    priority: str = "normal"
    guarantee: str = ""
    misfire: str = Misfire.ONCE.value
    overlap: str = Overlap.ALLOW.value
    jitter_ms: int = 0
    time_argument: str = ""
    expires_ms: int = 0
    tenant: str = ""
    tags: tuple[str, ...] = ()


def cron_warnings(cron: str) -> list[str]:
    """Return a warning for each step that reads like an interval but is not one, such as `*/90` or `*/45` minutes."""
    warnings = []
    for text, (unit, period, size) in zip(cron.split(), _CRON_FIELDS, strict=False):
        for found in re.finditer(r"(?:^|,)((\*|\w+-\w+|\w+)/(\d{1,9}))", text):
            expression, span, step = found[1], found[2], int(found[3])  # such as "*/45", "*" and 45
            # A step that does not divide the period leaves a shorter gap. Days are exempt, as months differ in length.
            is_uneven = span == "*" and unit != "day" and step and size % step
            if step > size or is_uneven:
                effect = f"it matches only once per {period}" if step > size else "the last gap is shorter"
                warnings.append(
                    f"{expression!r} does not mean every {step} {unit}s: cron restarts the count each {period}, so "
                    f"{effect}. For a fixed interval use --every (every_s in Python)"
                )
    return warnings
