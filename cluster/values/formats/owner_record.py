"""The records of `<prefix>.cluster`, which say which cluster owns the topics of a prefix.

A record counts only if it names the offset of the record that counted before it. So when two clusters take the topics
at the same time, one wins and all readers agree which. A cluster also writes a record when its nodes change.

A cluster's *ledger* is the state that it replicates with Raft, which issues task keys (IDs) and records their outcomes.
If the ledger is lost, a new one takes the topics over.

A record is a msgpack map. Version 0.2 wrote `cluster`, `node`, `at_ms` and `after`, and ignores all other fields.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgpack

NOBODY = -1  # the `after` of the first record


class LedgerLoss(NamedTuple):
    """What a new ledger found when it took over used topics at `at_ms`.

    Keys under `below` came from an earlier ledger. `queued` lists ranges of keys as `first, stop, ...`, ascending. They
    cover every task that was still queued, and possibly more.
    """

    at_ms: int
    below: int
    queued: tuple[int, ...] = ()

    def had_ended(self, key: int) -> bool:
        """Return whether the key came from an earlier ledger and was certainly no longer queued."""
        # An even number of bounds at or below the key means that it is outside all ranges.
        return key < self.below and bisect_right(self.queued, key) % 2 == 0


class Owner(NamedTuple):
    """The cluster that owns the topics."""

    cluster: str  # its identity, which is stored in its ledger
    node: str  # the name of the node that took the topics
    at_ms: int
    offset: int  # of the record in the owner topic
    nodes: tuple[str, ...] = ()  # the addresses of its nodes; empty if version 0.2 wrote the record
    host: str = ""  # the machine that they are on, if they are loopback addresses
    loss: LedgerLoss | None = None
    unique_since_ms: int = 0  # older history may be about other tasks: a takeover by version 0.2 could reuse keys


def encode_owner(
    cluster: str,
    node: str,
    at_ms: int,
    after: int,
    *,
    nodes: Sequence[str] = (),
    host: str = "",
    loss: LedgerLoss | None = None,
) -> bytes:
    """Return a record. `after` is the `offset` of the previous owner, or `NOBODY`.

    Only the first record of a cluster needs `loss`; its later records inherit it.
    """
    fields = {"cluster": cluster, "node": node, "at_ms": at_ms, "after": after, "nodes": list(nodes), "host": host}
    return bytes(msgpack.packb(fields if loss is None else {**fields, "loss": list(loss)}))


def owner_of(records: Iterable[tuple[int, bytes]]) -> Owner | None:
    """Return the owner according to these offsets and values, in order, or None if the topics have no owner."""
    owner: Owner | None = None
    for offset, value in records:
        try:
            fields = msgpack.unpackb(value)
        except Exception:  # msgpack raises several unrelated classes
            continue
        match fields:
            case {"cluster": str(cluster), "node": str(node), "at_ms": int(at_ms), "after": int(after)} if after == (
                NOBODY if owner is None else owner.offset
            ):
                owner = _with_details(Owner(cluster, node, at_ms, offset), fields, owner)
    return owner


def _with_details(owner: Owner, fields: Mapping[str, Any], before: Owner | None) -> Owner:
    """Add the record's optional fields to `owner`, and what it inherits from the previous owner, `before`."""
    match fields:
        case {"nodes": list(nodes), "host": str(host)}:
            owner = owner._replace(nodes=tuple(map(str, nodes)), host=host)
    if before is not None:
        # Another cluster that lists no nodes runs version 0.2, so keys are unique only from its takeover on.
        is_same = before.cluster == owner.cluster
        owner = owner._replace(
            loss=before.loss if is_same else None,
            unique_since_ms=before.unique_since_ms if is_same or owner.nodes else owner.at_ms,
        )
    match fields:
        case {"loss": [int(at_ms), int(below), list(queued), *_]} if all(type(bound) is int for bound in queued):
            owner = owner._replace(loss=LedgerLoss(at_ms, below, tuple(queued)))
    return owner
