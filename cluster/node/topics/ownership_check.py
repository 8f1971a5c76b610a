"""Predicts whether a node would refuse to start because its Kafka topics belong to another cluster.

This is the read-only version of the check in `topics_owner.py`, for a node that is not running.

The *owner* is the cluster whose identity is recorded in the owner topic. A cluster keeps its own identity in its
*ledger*, the state that Raft replicates, which is read here from the node's data directory.
"""

from __future__ import annotations

from pathlib import Path

from quorate.cluster.engine.members.takeover import takeover_refusal
from quorate.cluster.engine.tables.all_tables import new_tables
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.node.topics.topics_owner import IDENTITY, has_issued_keys, host_if_loopback
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import ConsensusError, StoredLedger


def ownership_error(settings: NodeSettings) -> str:
    """Return the error that the node would exit with, or "" if none is certain. Raises `Unavailable`."""
    topic = TopicOwner(settings.kafka_access, settings.prefix)
    owner, ledger = topic.read(create=False), _stored_ledger(settings.data_dir / "ledger")
    members = {settings.listen, *settings.peers} if ledger is None else set(ledger.members)
    if ledger is None:
        # A node with an empty directory may get the owner's ledger from its peers.
        if len(members) > 1 and (owner is None or not owner.nodes or not members.isdisjoint(owner.nodes)):
            return ""
    elif owner is None:
        # This ledger has been used for tasks, so topics without an owner may well be its own.
        if has_issued_keys(ledger.high_water):
            return ""
    # The identity is stored in the expiry field of a ledger entry.
    elif (identity := ledger.binding(IDENTITY)) is not None and f"{identity.until_ms:x}" == owner.cluster:
        return ""
    if owner is None and not topic.were_used():
        return ""
    return takeover_refusal(settings.prefix, owner, members, host_if_loopback(members), settings.take_over_topics)


def _stored_ledger(directory: Path) -> StoredLedger | None:
    try:
        return StoredLedger(directory, new_tables())
    except ConsensusError:
        return None
