"""Decides whether a cluster may take over Kafka topics that have been used before.

An *owner record* in Kafka says which cluster uses the topics with a given prefix. A cluster's identity is stored in its
ledger, so a cluster that has lost its ledger no longer matches the record.

A takeover is allowed in two cases:

- The nodes have the same addresses as the recorded owner's. This is how a cluster recovers from a lost ledger: it
  starts again with empty data directories. `--strict-takeover` limits this case to a ledger that was restored.
- The operator passes `--take-over-topics` with a token that names the current owner record. The takeover writes a new
  record, so a token that is left in a configuration file cannot cause a second takeover.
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
    """Return whether every address in `members`, this cluster's Raft voters, belonged to a node of `owner`.

    The owner may have had more nodes, because a cluster that is restored from a backup starts with one voter.

    Loopback addresses are the same on every machine, so the host names must match too. `host` is this machine's name if
    `members` has a loopback address, and "" otherwise.
    """
    if not owner.nodes:
        # Version 0.2 recorded no addresses, only one node's name. The default name of "host:port" is "host-port".
        return owner.node in {member.replace(":", "-") for member in members}
    return bool(members) and set(members) <= set(owner.nodes) and host == owner.host


def takeover_refusal(
    prefix: str, owner: Owner | None, members: Collection[str], host: str, token: str, *, is_strict: bool = False
) -> str:
    """Return why this cluster may not take over used topics, or "" if it may.

    `token` is `--take-over-topics`. With `is_strict`, matching addresses are not sufficient.
    """
    is_matching = owner is not None and is_same_deployment(owner, members, host)
    if token == token_of(owner) or (is_matching and not is_strict):
        return ""
    strict = " Its addresses match this cluster's, but --strict-takeover is set." if is_matching else ""
    outdated = f" The given --take-over-topics {token} does not name the current owner." if token else ""
    return (
        f"{_owner_text(prefix, owner)}.{strict}{outdated} Give this cluster a different --prefix. To run the other cluster's "
        f"tasks here instead, stop it permanently and start every node with --take-over-topics {token_of(owner)}"
    )


def owner_is_running(prefix: str, owner: Owner | None) -> str:
    """Return the error message for topics that another cluster is still consuming."""
    return f"{_owner_text(prefix, owner)}, which is running. Give this cluster a different --prefix"


def _owner_text(prefix: str, owner: Owner | None) -> str:
    if owner is None:
        details = "they contain tasks that this ledger does not know, and no owner is recorded"
    else:
        since = f"{datetime.fromtimestamp(owner.at_ms / 1000, UTC):%Y-%m-%d %H:%M}"
        more = ", ..." if len(owner.nodes) > NODES_SHOWN else ""
        nodes = f"nodes {', '.join(owner.nodes[:NODES_SHOWN])}{more}" if owner.nodes else "addresses not recorded"
        host = f" on {owner.host}" if owner.host else ""
        details = f"{nodes}{host}; its node {owner.node} took them on {since} UTC"
    return f"the topics {prefix}.* belong to another cluster ({details})"
