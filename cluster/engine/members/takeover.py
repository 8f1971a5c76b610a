"""Decides whether a cluster may take over topics that another ledger has used.

The *ledger* is a cluster's Raft-replicated state. An *owner record* in Kafka says which cluster uses the topics with a
given prefix.

It may when it is evidently the same deployment, because starting again with empty data directories is how a cluster
recovers from a lost ledger. Anything else needs `--take-over-topics` with a token that names one owner record. A token
is useless after its takeover, so a setting that is left in a configuration file cannot cause a second one.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime

from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.formats.owner_record import Owner

UNOWNED = "unowned"  # the token for used topics without an owner record, as version 0.1 left them
NODES_SHOWN = 5


class ForeignTopics(SettingsError):
    """The topics of this prefix belong to another cluster."""


def token_of(owner: Owner | None) -> str:
    """Return the value of `--take-over-topics` that allows a takeover from this owner."""
    return UNOWNED if owner is None else f"{owner.cluster[-8:]}-{owner.offset}"


def is_same_deployment(owner: Owner, members: Collection[str], host: str) -> bool:
    """Return whether all of these voters were nodes of the owner. `host` is set only for loopback addresses.

    A subset is enough, because a restored ledger starts with one voter. A record of version 0.2 has only the name of
    one node, which shows the address if it is the default name.
    """
    if not owner.nodes:
        return owner.node in {member.replace(":", "-") for member in members}
    return bool(members) and set(members) <= set(owner.nodes) and host == owner.host


def takeover_refusal(prefix: str, owner: Owner | None, members: Collection[str], host: str, token: str) -> str:
    """Return why a ledger may not take over used topics, or "" if it may. `token` is `--take-over-topics`."""
    if token == token_of(owner) or (owner is not None and is_same_deployment(owner, members, host)):
        return ""
    outdated = f" The given --take-over-topics {token} does not name the current owner." if token else ""
    return (
        f"{_belong_to(prefix, owner)}.{outdated} Give this cluster a different --prefix. To run the other cluster's "
        f"tasks here instead, stop it permanently and start every node with --take-over-topics {token_of(owner)}"
    )


def owner_is_running(prefix: str, owner: Owner | None) -> str:
    """Return the error message for topics that another cluster is still consuming."""
    return f"{_belong_to(prefix, owner)}, which is running. Give this cluster a different --prefix"


def _belong_to(prefix: str, owner: Owner | None) -> str:
    if owner is None:
        details = "they contain tasks that this ledger does not know, and no owner is recorded"
    else:
        since = f"{datetime.fromtimestamp(owner.at_ms / 1000, UTC):%Y-%m-%d %H:%M}"
        more = ", ..." if len(owner.nodes) > NODES_SHOWN else ""
        nodes = f"nodes {', '.join(owner.nodes[:NODES_SHOWN])}{more}" if owner.nodes else "addresses not recorded"
        host = f" on {owner.host}" if owner.host else ""
        details = f"{nodes}{host}; its node {owner.node} took them on {since} UTC"
    return f"the topics {prefix}.* belong to another cluster ({details})"
