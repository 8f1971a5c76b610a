"""Keeps a node with an empty data directory from founding a second cluster beside the one that it belongs to.

The first node of a cluster that has grown still has the `--peers` with which it once founded that cluster alone. Only
the owner record in Kafka shows that there are more voters now.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.node.recovery.owner_upkeep import host_if_loopback
from quorate.cluster.node.recovery.takeover import is_minority, is_same_deployment, token_of, voters_of
from quorate.cluster.values.settings import NodeSettings

_log = logging.getLogger(__name__)


def voters_to_join(settings: NodeSettings) -> Sequence[str]:
    """Return the recorded voters if this node must join them instead of founding a cluster. Raises `Unavailable`."""
    owner = TopicOwner(settings.kafka_access, settings.prefix).read(create=False)
    founders = {settings.listen, *settings.peers}
    if owner is None or settings.take_over_topics == token_of(owner):
        return ()
    if not (is_same_deployment(owner, founders, host_if_loopback(founders)) and is_minority(owner, founders)):
        return ()
    _log.warning(
        "waits_for_voters voters=%s: this node will copy the ledger from them. If a quorum of their disks is lost, use "
        "`quorate ledger restore`; if no ledger is left, start this node with --take-over-topics %s",
        ",".join(voters_of(owner)),
        token_of(owner),
    )
    return voters_of(owner)
