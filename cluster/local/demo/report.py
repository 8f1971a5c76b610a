"""Counts the demo's results from the effects that its tasks have recorded."""

from __future__ import annotations

import statistics
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple

from quorate.cluster.local.audit import AuditResult


class Effect(NamedTuple):
    key: int
    waited_s: float  # from the submit call to the start of the run that had this effect


@dataclass(frozen=True, slots=True, kw_only=True)
class Tally:
    """What happened to the tasks of one handler. The waits are those of each task's first effect."""

    submitted: int
    done: int
    repeated: int
    median_wait_s: float
    longest_wait_s: float

    @property
    def missing(self) -> int:
        return self.submitted - self.done


def tally(keys: Collection[int], effects: Sequence[Effect]) -> Tally:
    """Count the effects of the tasks with these keys. `effects` is in the order of recording."""
    own = [effect for effect in effects if effect.key in keys]
    waits = list(dict(reversed(own)).values())
    return Tally(
        submitted=len(keys),
        done=len(waits),
        repeated=len(own) - len(waits),
        median_wait_s=round(statistics.median(waits or [0.0]), 4),
        longest_wait_s=round(max(waits, default=0.0), 4),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The results of the demo. `audit` compares the effects of all handlers with Kafka and the ledger."""

    audit: AuditResult
    dead: int
    seconds_without_leader: float
    elapsed_s: float
    broker: str
    payments: Tally
    reports: Tally
    notifications: Tally
    checks: int
    checks_found_paid: int

    @property
    def tallies(self) -> tuple[Tally, ...]:
        return self.payments, self.reports, self.notifications

    @property
    def tasks(self) -> int:
        return sum(each.submitted for each in self.tallies)

    @property
    def is_good(self) -> bool:
        faults = self.dead, self.audit.unfinished, self.payments.repeated, *(each.missing for each in self.tallies)
        return self.audit.nothing_lost and self.audit.submitted >= self.tasks and not any(faults)

    def as_json(self) -> dict[str, Any]:
        """Return the object that `--json` prints."""
        values = asdict(self)
        return {**values.pop("audit"), **values}
