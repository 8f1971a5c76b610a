"""Reads the links from keys that did not succeed to the tasks that take their places.

Two kinds of key have a link: a dead task that was retried, and the unused key of a duplicate, which is marked as
cancelled. A link is a confirmed binding in the ledger. An unconfirmed one may name a task that never reached Kafka.

The dead-letter topic records each retry for as long as its link lasts, so a lost ledger gets these links back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple, Protocol

from quorate.cluster.values.formats.dead_record import Settlement, Verb
from quorate.cluster.values.task import NewTask, Submitted
from quorate.consensus import KeySet, Outcome
from quorate.consensus.ledger.bindings import Binding

RETRY_LINK_MS = 30 * 86_400_000
DUPLICATE_LINK_MIN_MS = 3_600_000  # the link lasts for the deduplication window, if that is longer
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
    # A link of format 5 may be unconfirmed, but a task that has finished was certainly stored.
    return binding.key if binding is not None and (binding.confirmed or ledger.outcome(binding.key)) else 0


def original_of(key: int, ledger: Outcomes) -> int:
    """Return the task that `key` leads to if it is the unused key of a duplicate, otherwise 0."""
    return linked_key(key, ledger) if ledger.outcome(key) is Outcome.CANCELLED else 0


def answer_for_used_up_key(task: NewTask, ledger: Outcomes) -> Submitted | None:
    """Answer a submit under the cancelled key of a duplicate, which could never run. Return None for any other key."""
    if not (original := original_of(task.key, ledger)):
        return None
    if task.unique:  # the duplicate is being submitted again
        return Submitted(key=original, was_bound=True)
    error = f"key {task.key} was already submitted, as a duplicate of task {original}: reserve another key"
    return Submitted(key=task.key, error=error, code="invalid")


def replacements(keys: Iterable[int], ledger: Outcomes) -> Iterator[tuple[int, int]]:
    """Yield each of these unsuccessful keys that has a link, with the key at the end of its links."""
    for key in keys:
        last, seen = key, {key}
        while (following := linked_key(last, ledger)) and following not in seen:
            last = following
            seen.add(last)
            if ledger.outcome(last) not in UNSUCCESSFUL:
                following = 0
                break
        # Only a caller that reuses keys can make a cycle of links, which leads nowhere.
        if last != key and not following:
            yield key, last
