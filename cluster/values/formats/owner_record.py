"""Encodes and reads the Kafka records that say which cluster owns a set of topics.

A cluster's topics share a name prefix. One of them, `<prefix>.cluster`, holds the owner records. A cluster writes one
when it takes over the topics, when its nodes change, and to raise the key ceiling.

The records work like a compare-and-swap. Each has a field `after`, with the offset of the latest valid record that its
writer saw. A record is valid only if no other valid record was written in between. So when two clusters take over at
the same time, the first record wins, and all readers ignore the second.

Kafka may have deleted the oldest records. A record that follows a deleted one then continues the chain.

If the ledger is lost, the nodes start a new one. This counts as a new cluster, which must take over the topics.

A record is a msgpack map. Version 0.2 wrote only `cluster`, `node`, `at_ms` and `after`, and ignores all other fields.
Version 0.7 added `voters`, `ceiling` and `progress`, and version 0.8 the `due` of a loss.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence, Set
from typing import NamedTuple

import msgpack
from msgspec import Struct
from msgspec.msgpack import Decoder
from msgspec.structs import astuple

from quorate.cluster.values.formats.ledger_progress import NO_PROGRESS, LedgerProgress
from quorate.cluster.values.formats.unpacking import DECODE_ERRORS

NOBODY = -1  # the `after` of the first record


class LedgerLoss(NamedTuple):
    """What is known about the tasks of a lost ledger.

    Attributes:
        at_ms: When the new ledger took over the topics.
        below: All keys less than this may have been issued by an earlier ledger.
        queued: The bounds of half-open key ranges, in ascending order: `(3, 5, 9, 10)` means the keys 3, 4 and 9. The
            ranges cover every task that was still queued, and possibly more.
        due: Ranges like `queued`, but without the tasks that were delayed beyond the takeover.
    """

    at_ms: int
    below: int
    queued: tuple[int, ...] = ()
    due: tuple[int, ...] = ()

    def had_ended(self, key: int) -> bool:
        """Return whether the key came from an earlier ledger and was not queued at the takeover."""
        # An even number of bounds at or below the key means that it is outside all ranges.
        return key < self.below and bisect_right(self.queued, key) % 2 == 0

    def may_have_started(self, key: int) -> bool:
        """Return whether the earlier ledger may have granted a claim on this unfinished task."""
        return bisect_right(self.due, key) % 2 == 1


NO_LOSS = LedgerLoss(0, 0)


class Owner(NamedTuple):
    """The cluster that owns the topics."""

    cluster: str  # its identity, which is stored in its ledger
    node: str  # the name of the node that took the topics
    at_ms: int
    offset: int  # of the record in the owner topic
    nodes: tuple[str, ...] = ()  # the addresses of its nodes; empty if version 0.2 wrote the record
    host: str = ""  # the machine that they are on, if they are loopback addresses
    loss: LedgerLoss | None = None
    # The time of the last takeover by version 0.2, or 0. That version could issue old keys again, so in task history
    # from before this time, the same key may refer to a different task.
    unique_since_ms: int = 0
    voters: tuple[str, ...] = ()  # empty if a version before 0.7 wrote the record
    ceiling: int = 0  # the highest key ceiling that any owner has recorded
    progress: LedgerProgress = NO_PROGRESS


class _Link(Struct):
    """The fields that every version writes. They alone decide whether a record is valid."""

    cluster: str
    node: str
    at_ms: int
    after: int


class _Loss(Struct, array_like=True):
    """A `LedgerLoss`. Unlike a named tuple, it ignores the fields that a later version appends."""

    at_ms: int
    below: int
    queued: tuple[int, ...]
    due: tuple[int, ...] = ()


class _Details(Struct):
    """The other fields of a record, with the values for a version that did not write them."""

    nodes: tuple[str, ...] = ()
    host: str = ""
    loss: _Loss | None = None
    voters: tuple[str, ...] = ()
    ceiling: int = 0
    progress: tuple[int, ...] = ()  # a later version may append counters


_LINK, _DETAILS = Decoder(_Link), Decoder(_Details)


def encode_owner(
    cluster: str,
    node: str,
    at_ms: int,
    after: int,
    *,
    nodes: Sequence[str] = (),
    host: str = "",
    loss: LedgerLoss | None = None,
    voters: Sequence[str] = (),
    ceiling: int = 0,
    progress: LedgerProgress = NO_PROGRESS,
) -> bytes:
    """Return a record. `after` is the `offset` of the previous owner, or `NOBODY`.

    Only the first record of a cluster needs `loss`; its later records inherit it.
    """
    fields = {"cluster": cluster, "node": node, "at_ms": at_ms, "after": after, "nodes": list(nodes), "host": host}
    fields |= {"voters": list(voters), "ceiling": ceiling, "progress": list(progress)}
    return bytes(msgpack.packb(fields if loss is None else {**fields, "loss": list(loss)}))


def owner_of(records: Iterable[tuple[int, bytes]]) -> Owner | None:
    """Return the current owner, or None, given the `(offset, value)` of each record in the order of the topic."""
    owner: Owner | None = None
    first_offset, deleted_predecessors = None, set[int]()
    for offset, value in records:
        try:
            link = _LINK.decode(value)
        except DECODE_ERRORS:
            continue
        first_offset = offset if first_offset is None else first_offset
        if link.after < first_offset and _continues_chain(link.after, deleted_predecessors):
            deleted_predecessors.add(link.after)
        elif owner is None or link.after != owner.offset:
            continue
        owner = _inheriting(_read_owner(link, offset, value), owner)
    return owner


def _continues_chain(after: int, earlier: Set[int]) -> bool:
    """Return whether a record without a stored predecessor is valid. `earlier` has `after` of the valid ones before it.

    A later predecessor shows that those records had lost a race. Version 0.7 ignored them, and started a new chain.
    """
    return after not in earlier and (after == NOBODY or all(after > each for each in earlier))


def _read_owner(link: _Link, offset: int, value: bytes) -> Owner:
    try:
        details = _DETAILS.decode(value)
    except DECODE_ERRORS:
        details = _Details()
    return Owner(
        link.cluster,
        link.node,
        link.at_ms,
        offset,
        nodes=details.nodes,
        host=details.host,
        loss=None if details.loss is None else LedgerLoss(*astuple(details.loss)),
        voters=details.voters,
        ceiling=details.ceiling,
        progress=LedgerProgress(*details.progress[: len(NO_PROGRESS)]),
    )


def _inheriting(owner: Owner, before: Owner | None) -> Owner:
    """Return `owner` with what it inherits from the previous owner, `before`."""
    if before is None:
        return owner
    is_takeover = before.cluster != owner.cluster
    is_version_0_2 = not owner.nodes  # later versions always list their nodes
    return owner._replace(
        loss=owner.loss or (None if is_takeover else before.loss),
        ceiling=max(owner.ceiling, before.ceiling),
        progress=owner.progress if is_takeover else owner.progress.merged(before.progress),
        unique_since_ms=owner.at_ms if is_takeover and is_version_0_2 else before.unique_since_ms,
    )
