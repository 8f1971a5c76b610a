"""The features that nodes of the previous release cannot handle, each with the link protocol that it needs.

The first use of a feature waits until `OtherNodes.older_than(feature)` names no node. The ledger table that stores it
then has that protocol as its `protocol_min`, which refuses older nodes.

A rolling upgrade starts from the previous release, so each release deletes the entries of the one before it.
"""

_0_8 = 7

KEY_SKIPS = _0_8
LEGACY_MIGRATION = _0_8  # a node of 0.7 reads the legacy topics, and could run a task while its copy runs
UNIQUE_FINGERPRINTS = _0_8
SCHEDULE_REWINDS = _0_8
SCHEDULE_TENANTS = _0_8  # and tags
SCAN_PAUSES = _0_8  # a node of 0.7 does not say when it writes to another node's partitions
