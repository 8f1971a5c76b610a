"""Limits over all nodes together: how many tasks of a handler run at once, in sum or for each tenant, and how many start a minute (pure).

They stand in the replicated limits as the limit of a handler that cannot exist, `total:charge` as `handler:charge (all nodes)`. Nodes of
version 0.1 keep the same table so, and pass over it, as with renames (docs/decisions/0027-renames-are-pauses.md).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any

from quorate.cluster.engine.tables.limits import (
    COMMAND_VERSION,
    LARGE_MAX,
    RUNNING,
    LimitsState,
    Verb,
    command,
    large_command,
)
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.executor import Limits

TOTAL, RATE, TENANT, HANDLER = "total:", "rate:", "tenant:", "handler:"
RATE_UNITS = 1000  # of one start a minute, so that three nodes can share one
STORED = {TOTAL: " (all nodes)", RATE: " (a minute, all nodes)", TENANT: " (each tenant)"}


def is_over_all(subject: str) -> bool:
    return subject.startswith((TOTAL, RATE, TENANT))


def stored_subject(subject: str) -> str:
    """In the table of limits; another subject is itself."""
    for sort, ending in STORED.items():
        if subject.startswith(sort):
            return HANDLER + subject.removeprefix(sort) + ending
    return subject


def set_command(subject: str, value: int, who: str, versions: Mapping[str, int | None]) -> list[Any]:
    """Return the ledger command that sets a cluster-wide limit. Raises `Refused` or `Unavailable`.

    `versions` has the newest version of the command that each other node knows, or None if the node has not reported it.
    An older node would refuse a newer command, and its ledger would differ from then on.
    """
    least, greatest = RUNNING[0], LARGE_MAX if subject.startswith(RATE) else RUNNING[1]
    if not least <= value <= greatest:
        unit = "starts per minute" if subject.startswith(RATE) else "concurrent tasks"
        raise Refused(f"{subject} is {value}: use {least} to {greatest} {unit}")
    if value <= RUNNING[1]:
        return command(Verb.SET, stored_subject(subject), value, who)
    needs = f"a rate limit above {RUNNING[1]} per minute needs Quorate 0.3 or later on every node"
    if older := [node for node, version in versions.items() if version is not None and version < COMMAND_VERSION]:
        raise Refused(f"{needs}: upgrade {', '.join(older)} first")
    if silent := [node for node, version in versions.items() if version is None]:
        raise Unavailable(
            f"nothing was changed: {needs}, and the version of {', '.join(silent)} is not known; try again when all are up"
        )
    return large_command(stored_subject(subject), value, who)


def shown_subject(subject: str) -> str:
    """For people."""
    for sort, ending in STORED.items():
        if subject.startswith(HANDLER) and subject.endswith(ending):
            return sort + subject.removeprefix(HANDLER).removesuffix(ending)
    return subject


def totals_of(state: LimitsState) -> Mapping[str, int]:
    """Those of whole handlers, by subject, as people know it."""
    return {subject: value for subject, value in _shown(state) if subject.startswith((TOTAL, RATE))}


def tenants_of(state: LimitsState) -> Mapping[str, int]:
    """By handler: so many of its tasks run at once for each tenant."""
    return {subject.removeprefix(TENANT): value for subject, value in _shown(state) if subject.startswith(TENANT)}


def _shown(state: LimitsState) -> Iterator[tuple[str, int]]:
    return ((shown_subject(subject), change.value or 1) for subject, change in state.numbers.items())


def within(limits: Limits, totals: Collection[str], shares: Mapping[str, int]) -> Limits:
    """What an executor may do with `shares` of the totals, in thousandths of a start a minute for rates; of one that it has no share of
    nothing."""
    handlers, rates = dict(limits.handlers or {}), {}
    for subject in totals:
        _, _, name = subject.partition(":")
        share = shares.get(subject, 0)
        if subject.startswith(RATE):
            rates[name] = share / RATE_UNITS / 60
        else:
            handlers[name] = min(handlers.get(name, share), share)
    return replace(limits, handlers=handlers, rates=rates or None)
