"""Reads the links from keys that did not succeed to the tasks that take their places.

Two kinds of key have a link: a dead task that was retried, and the unused key of a duplicate, which is marked as
cancelled. A link is a confirmed binding in the ledger. An unconfirmed one may name a task that never reached Kafka.

The dead-letter topic records each retry for as long as its link lasts, so a lost ledger gets these links back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple, Protocol

from quorate.cluster.values.formats.dead_record import Settlement, Verb
from quorate.consensus import KeySet, Outcome
from quorate.consensus.ledger.bindings import Binding

RETRY_LINK_MS = 30 * 86_400_000
DUPLICATE_LINK_MIN_MS = 86_400_000  # the link lasts for the deduplication window, if that is longer
DEAD = (Outcome.DEAD, Outcome.ABANDONED)
UNSUCCESSFUL = (*DEAD, Outcome.CANCELLED, Outcome.EXPIRED)


class Outcomes(Protocol):
    """The reads of the ledger that dependencies need."""

    def executed_in(self, keys: KeySet, outcomes: Collection[Outcome] = ...) -> KeySet: ...
    def outcome(self, key: int) -> Outcome | None: ...
    def binding(self, value: str) -> Binding | None: ...


class Keys(Protocol):
    """Any set of keys, including a bitmap."""

    def __contains__(self, key: int, /) -> bool: ...


class Link(NamedTuple):
    """The arguments with which the ledger binds a link."""

    value: str
    key: int
    until_ms: int


def link_value(key: int) -> str:
    """Return the unique value under which the link from `key` is bound."""
    return f"dead:{key}"


def retry_link(dead_key: int, new_key: int, at_ms: int) -> Link:
    return Link(link_value(dead_key), new_key, at_ms + RETRY_LINK_MS)


def duplicate_link(unused_key: int, original_key: int, unique_until_ms: int, now_ms: int) -> Link:
    return Link(link_value(unused_key), original_key, max(unique_until_ms, now_ms + DUPLICATE_LINK_MIN_MS))


def recorded_link(dead_key: int, settlement: Settlement) -> Link | None:
    """Return the link that a record of the dead-letter topic stands for, or None for a discard."""
    is_retry = settlement.verb is Verb.RETRY and dead_key > 0 and settlement.new_key > 0
    return retry_link(dead_key, settlement.new_key, settlement.at_ms) if is_retry else None


def linked_key(key: int, ledger: Outcomes) -> int:
    """Return the key of the task that directly takes the place of `key`, or 0."""
    binding = ledger.binding(link_value(key))
    return binding.key if binding is not None and binding.confirmed else 0


def lineage(key: int, ledger: Outcomes) -> Iterator[int]:
    """Yield the key, and then each key that takes the place of the one before it."""
    seen = set[int]()
    while key and key not in seen:
        yield key
        seen.add(key)
        key = linked_key(key, ledger) if ledger.outcome(key) in UNSUCCESSFUL else 0


def replacements(keys: Iterable[int], ledger: Outcomes) -> dict[int, int]:
    """Return the end of the lineage for each of these unsuccessful keys that has a link."""
    found: dict[int, int] = {}
    for key in keys:
        if linked_key(key, ledger):
            *earlier, last = lineage(key, ledger)
            # Only a caller that reuses keys can make a cycle of links, which leads nowhere.
            if earlier and linked_key(last, ledger) not in (*earlier, last):
                found[key] = last
    return found
