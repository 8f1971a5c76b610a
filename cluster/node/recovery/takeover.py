"""Decides whether a cluster may take over Kafka topics that have been used before.

An *owner record* in Kafka says which cluster uses the topics with a given prefix. A cluster's identity is stored in its
ledger, so a cluster that has lost its ledger no longer matches the record.

A takeover is allowed in three cases:

- The voters have addresses of the recorded owner, and include a quorum of its voters. This is how a cluster recovers
  from a lost ledger: it starts again with empty data directories. `--strict-takeover` disables this case.
- The operator has restored a ledger at an address of the recorded owner.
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
STRICT = " Its addresses match this cluster's, but --strict-takeover is set."
MINORITY = (
    " Its addresses match this cluster's, but this cluster lacks a quorum of its voters: to rejoin them, restart this "
    "node with an empty data directory."
)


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


def voters_of(owner: Owner) -> tuple[str, ...]:
    """Return the owner's voters. A record from before version 0.7 does not name them, so all of its nodes count."""
    return owner.voters or owner.nodes


def is_minority(owner: Owner, members: Collection[str]) -> bool:
    """Return whether `members` lacks a quorum of the owner's voters, so that the others may still have its ledger."""
    voters = set(voters_of(owner))
    return bool(voters) and 2 * len(voters.intersection(members)) <= len(voters)


def takeover_refusal(
    prefix: str,
    owner: Owner | None,
    members: Collection[str],
    host: str,
    token: str,
    *,
    is_strict: bool = False,
    is_restored: bool = False,
) -> str:
    """Return why this cluster may not take over used topics, or "" if it may.

    `token` is `--take-over-topics`, and `is_strict` is `--strict-takeover`.
    """
    if token == token_of(owner):
        return ""
    despite_addresses = ""
    if owner is not None and is_same_deployment(owner, members, host):
        if is_restored or not (is_strict or is_minority(owner, members)):
            return ""
        despite_addresses = STRICT if is_strict else MINORITY
    outdated = f" The given --take-over-topics {token} does not name the current owner." if token else ""
    return (
        f"{_owner_text(prefix, owner)}.{despite_addresses}{outdated} Give this cluster a different --prefix. "
        "To run the other cluster's tasks here instead, stop it permanently and start every node with "
        f"--take-over-topics {token_of(owner)}"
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
