"""Deduplicates submits: binds a unique value in the ledger, stores the record in Kafka, and confirms it (shell).

The ledger binds a value to the first key that asks for it. A submit that finds the value bound but unconfirmed stores
the record again under the winning key, because the first submitter may have died and two records with one key are one
task. A crash or leader change at any point therefore neither loses an acknowledged task nor creates a second one.
Schedule firings use the same steps, but get their keys from the schedules table (`engine/schedules/`).

These records always use `acks=all`, whatever `--acks` is. If a failover lost the record of a confirmed value, its key
would never be executed, and the value would stay taken forever.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from typing import Any, NamedTuple, TypeVar

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.envelope import encode_key
from quorate.consensus import BindAnswer, ConsensusError, KeyService

CONFIRM_S = 2.0  # a lost confirmation is harmless: the next submit of the value stores the record again
DEAD_VALUE = "dead:"  # prefix of the value that binds a dead key to its retry
UNIQUE_VALUE = "unique:"  # prefix of submitted values, so that they cannot collide with internal ones

Answer = TypeVar("Answer")


class ToStore(NamedTuple):
    """A record to store in `topic` under the key that is bound to `value`, which is `key` if the value is free."""

    value: str
    key: int
    until_ms: int
    topic: str
    record: bytes


class Stored(NamedTuple):
    """The result for one record.

    Attributes:
        key: The key that is bound to the value.
        was_bound: Whether the value was already bound to another key.
        is_again: Whether that binding was unconfirmed, so the record was stored again.
        error: Why the record was not stored. The caller should retry.
    """

    key: int
    was_bound: bool = False
    is_again: bool = False
    error: str | None = None


def store_bound(
    keys: KeyService, producer: TaskProducer, wanted: Sequence[ToStore], *, timeout_s: float
) -> list[Stored]:
    """Bind, store and confirm records, and return their results in order. `producer` must use `acks=all`."""
    deadline = time.monotonic() + timeout_s
    binds = [keys.bind_future(one.value, one.key, one.until_ms, timeout_s=timeout_s) for one in wanted]
    answers: list[Stored] = []
    unstored: dict[int, ToStore] = {}  # by winning key, so that a value repeated within a call is stored once
    for one, future in zip(wanted, binds, strict=True):
        bound = _answer(future, deadline)
        if isinstance(bound, BindAnswer):
            was_bound = bound.key != one.key
            answers.append(Stored(bound.key, was_bound, was_bound and not bound.confirmed))
            if not bound.confirmed:
                unstored.setdefault(bound.key, one)
        else:
            answers.append(Stored(one.key, error=f"task {one.key} was not stored: {bound}"))
    missing = store_confirmed(
        producer,
        {key: (one.topic, one.record) for key, one in unstored.items()},
        lambda key: keys.confirm_future(unstored[key].value, key, timeout_s=CONFIRM_S),
        timeout_s=deadline - time.monotonic(),
    )
    return [
        one._replace(error=f"Kafka did not acknowledge task {one.key} ({missing[one.key]}): submit it again")
        if one.error is None and one.key in missing
        else one
        for one in answers
    ]


def store_confirmed(
    producer: TaskProducer,
    records: Mapping[int, tuple[str, bytes]],
    confirm: Callable[[int], Future[Any]],
    *,
    timeout_s: float,
) -> dict[int, str]:
    """Store each key's (topic, record), and call `confirm` for those acknowledged. Return the errors by key.

    A record that stays unconfirmed is stored again by the next caller that finds it.
    """
    deadline = time.monotonic() + timeout_s
    told = [(topic, encode_key(key), record) for key, (topic, record) in records.items()]
    reasons = producer.produce_many(told, timeout_s=max(0.1, timeout_s))
    missing = {key: reason for key, reason in zip(records, reasons, strict=True) if reason is not None}
    confirms = [confirm(key) for key in records if key not in missing]
    until = min(deadline, time.monotonic() + CONFIRM_S)
    for one in confirms:
        _answer(one, until)
    return missing


def _answer(future: Future[Answer], deadline: float) -> Answer | Exception:
    try:
        return future.result(max(0.0, deadline - time.monotonic()))
    except (ConsensusError, TimeoutError) as error:
        return error
