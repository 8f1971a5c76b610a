"""Audits a finished workload for lost tasks and for missing or duplicate effects.

It compares three independent sources: the keys of the records in Kafka, the keys that the ledger has marked as
executed, and the keys of the recorded effects. It uses none of the nodes' own counters.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditResult:
    """The result of an audit. `effects` and `doubled_effects` count effects, and the other fields count keys."""

    submitted: int  # distinct keys that Kafka holds: a record written twice is one task
    executed: int  # distinct keys that the ledger has marked as executed
    lost: int  # submitted, and neither executed nor still queued
    effects: int  # all effects, repeated ones too
    doubled_effects: int  # effects after the first one of their key: allowed under at-least-once
    missing_effects: int  # marked as executed, but neither dead nor with an effect
    unfinished: int = 0  # not executed, but still queued

    @property
    def nothing_lost(self) -> bool:
        return self.lost == 0 and self.missing_effects == 0


def audit_tasks(
    *,
    submitted: Iterable[int],
    executed: Iterable[int],
    effects: Iterable[int],
    dead: Iterable[int] = (),
    queued: Iterable[int] = (),
) -> AuditResult:
    """Compare the sources. `effects` has one entry per effect.

    `dead` tasks failed permanently and need no effect. Kafka would still deliver the `queued` ones.
    """
    submitted_keys, executed_keys = set(submitted), set(executed)
    unexecuted = submitted_keys - executed_keys
    lost = unexecuted.difference(queued)
    effect_list = list(effects)
    effect_keys = set(effect_list)
    return AuditResult(
        submitted=len(submitted_keys),
        executed=len(executed_keys),
        lost=len(lost),
        unfinished=len(unexecuted) - len(lost),
        effects=len(effect_list),
        doubled_effects=len(effect_list) - len(effect_keys),
        missing_effects=len(executed_keys - effect_keys - set(dead)),
    )
