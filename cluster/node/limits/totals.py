"""Reads the handlers' cluster-wide limits from the limits table, and applies a node's shares to its executor.

A *total* is such a limit, and a *share* is the part of it that one node holds in the ledger.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.executor import Limits

RATE = "rate:"  # nodes hold shares in the ledger under names that start with this, or with "total:"
RATE_UNITS = 1000  # a rate of one start per minute is this many units, so that several nodes can divide it


def totals_of(state: LimitsState) -> Mapping[str, int]:
    """Return the concurrency and rate limits that nodes divide among themselves, by `total:NAME` or `rate:NAME`."""
    return {str(one): change.value or 1 for one, change in state.limits.items() if one.kind in (Kind.TOTAL, Kind.RATE)}


def tenants_of(state: LimitsState) -> Mapping[str, int]:
    """Return, by handler, how many tasks of each tenant may run concurrently."""
    return state.values(Kind.TENANT)


def restrict_to_shares(limits: Limits, totals: Collection[str], shares: Mapping[str, int]) -> Limits:
    """Restrict `limits` to this node's `shares` of the `totals`. A total without a share allows nothing."""
    handlers, rates = dict(limits.handlers or {}), {}
    for subject in totals:
        _, _, name = subject.partition(":")
        share = shares.get(subject, 0)
        if subject.startswith(RATE):
            rates[name] = share / RATE_UNITS / 60  # starts per second
        else:
            handlers[name] = min(handlers.get(name, share), share)
    return replace(limits, handlers=handlers, rates=rates or None)
