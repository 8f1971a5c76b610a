"""The features that older nodes cannot handle, each with the release that added it.

The first use of a feature waits until `OtherNodes.older_than(feature)` names no node. The ledger table that stores it
then has the release's `protocol` as its `protocol_min`, which refuses older nodes.
"""

from __future__ import annotations

from typing import NamedTuple


class Release(NamedTuple):
    """A version, the link protocol that its nodes speak, and the field of a node's status that lists older nodes."""

    version: str
    protocol: int
    status_field: str


RELEASES = (_0_4, _0_5, _0_6, _0_7, _0_8) = (
    Release("0.4", 3, "not_upgraded"),
    Release("0.5", 4, "before_0_5"),
    Release("0.6", 5, "before_0_6"),
    Release("0.7", 6, "before_0_7"),
    Release("0.8", 7, "before_0_8"),
)

NAMED_LIMITS = _0_4  # also the pauses and purges of tenants
DEBOUNCING = _0_4
DEPENDENCIES = _0_5
LIMIT_PAUSES = _0_5
PERMIT_REFUNDS = _0_5
BURST_REOPENING = _0_5
ALIASES = _0_6
LINKED_DUPLICATES = _0_6
ALIAS_CHANGES = _0_7
BROADCASTS = _0_7
WORKER_SESSIONS = _0_7
KEY_SKIPS = _0_8
UNIQUE_FINGERPRINTS = _0_8
SCHEDULE_REWINDS = _0_8
