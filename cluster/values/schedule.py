"""A schedule: a task that comes again, and what is done about fire times that were missed or find the last run still at work.

It is one plain value from the client to the ledger. `checked` is asked by the node that takes it, before the ledger hears of it; so what
a cron expression or a time zone is may change with a library, and the replicas still agree.
"""

from __future__ import annotations

import enum
import re
from dataclasses import dataclass

# Of each cron field: its unit, the period after which its count restarts, and how many values it has
_CRON_FIELDS = (
    ("minute", "hour", 60),
    ("hour", "day", 24),
    ("day", "month", 31),
    ("month", "year", 12),
    ("day", "week", 7),
)


class Misfire(enum.StrEnum):
    """What becomes of fire times that nobody could fire within a minute: no leader, no Kafka, the whole cluster down."""

    SKIP = "skip"
    ONCE = "once"  # the newest of them is run
    ALL = "all"  # each, the newest thousand at most


class Overlap(enum.StrEnum):
    """What becomes of a fire time that finds the task of the last one not yet executed."""

    ALLOW = "allow"
    SKIP = "skip"
    QUEUE = "queue"  # its turn comes when the last was executed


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


def cron_warnings(cron: str) -> list[str]:
    """Return a warning for each step that reads like an interval but is not one, such as `*/90` or `*/45` minutes."""
    warnings = []
    for text, (unit, period, size) in zip(cron.split(), _CRON_FIELDS, strict=False):
        for found in re.finditer(r"(?:^|,)((\*|\w+-\w+|\w+)/(\d{1,9}))", text):
            step = int(found[3])
            is_uneven = found[2] == "*" and unit != "day" and step and size % step  # months differ in length anyway
            if step > size or is_uneven:
                effect = f"it matches only once per {period}" if step > size else "the last gap is shorter"
                warnings.append(
                    f"{found[1]!r} does not mean every {step} {unit}s: cron restarts the count each {period}, so "
                    f"{effect}. For a fixed interval use --every (every_s in Python)"
                )
    return warnings
