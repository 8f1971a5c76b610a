"""Decides whether a cluster may take over Kafka topics that have been used before.

An *owner record* in Kafka says which cluster uses the topics with a given prefix. A cluster's identity is stored in its
ledger, so a cluster that has lost its ledger no longer matches the record.

A takeover runs paused tasks and forgets schedules and idempotency keys, and an empty data directory may only be a volume
that was not mounted. So it always needs an operator's decision, in one of two forms:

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
AT_SAME_ADDRESSES = (
    "That cluster had this node's address, but this node's data directory has another ledger. Check --data-dir and that "
    "its volume is mounted. If other voters still have the ledger, restart this node with an empty data directory; if a "
    "backup has it, use `quorate ledger restore`. If this is a new cluster, give it a different --prefix."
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
    prefix: str, owner: Owner | None, members: Collection[str], host: str, token: str, *, is_restored: bool
) -> str:
    """Return why this cluster may not take over used topics, or "" if it may. `token` is `--take-over-topics`."""
    has_same_addresses = owner is not None and is_same_deployment(owner, members, host)
    if token == token_of(owner) or (has_same_addresses and is_restored):
        return ""
    outdated = f" The given --take-over-topics {token} does not name the current owner." if token else ""
    advice = AT_SAME_ADDRESSES if has_same_addresses else "Give this cluster a different --prefix."
    return (
        f"{_owner_text(prefix, owner)}.{outdated} {advice} To run the other cluster's tasks here without its ledger, "
        f"stop it permanently and start every node with --take-over-topics {token_of(owner)}"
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
