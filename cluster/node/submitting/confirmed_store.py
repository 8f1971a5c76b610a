"""Stores tasks that must be recorded both in Kafka and in the ledger, the state that Raft replicates (`KeyService`).

These are the tasks with a *unique value* (an idempotency key), and those with an *order key*. Tasks that share an order
key run one at a time, and the ledger's list of them is called an *order*. A plain *key* is a task's integer ID.

No transaction covers both Kafka and the ledger, so `store_bound` takes three steps:

1. In the ledger, *bind* the unique value to the task's key, and append the key to its order. The first key that is
   bound to a value wins.
2. Write the record to Kafka.
3. *Confirm* the entries in the ledger.

A submit that finds its value bound but unconfirmed writes the record again under the winning key, because the first
submitter may have died. That is safe, since two records with one key are one task. A crash at any point therefore
neither loses an acknowledged task nor creates a second one. Likewise, a task whose write failed keeps its position in
its order when it is submitted again.

These records always use `acks=all`. If a broker failover lost a confirmed record, its task would never run, so its
value would stay taken and the later tasks of its order would wait forever.

Schedules record their tasks in the ledger themselves, and use `store_confirmed` for steps 2 and 3.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from typing import Any, NamedTuple

from quorate.cluster.engine.tables.task_order import PAIRS_MAX, TASKS_MAX, TASKS_PER_ORDER_MAX, Pair, append, confirm
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.formats.envelope import encode_key
from quorate.consensus import BindAnswer, ConsensusError, KeyService

CONFIRM_S = 2.0  # a lost confirmation is harmless: the next submit of the value stores the record again
DEAD_VALUE = "dead:"  # prefix of the value under which a dead-lettered task is retried, so that this happens once
UNIQUE_VALUE = "unique:"  # prefix of submitted values, so that they cannot collide with internal ones
ORDER_IS_FULL = (
    f"the order key has {TASKS_PER_ORDER_MAX:,} unfinished tasks, or the cluster has {TASKS_MAX:,} tasks with "
    "order keys: submit again when some have finished"
)


class ToStore(NamedTuple):
    """A record to store in `topic` under the key that is bound to `value`, which is `key` if the value is free.

    `value` is the unique value, or empty for none, and `until_ms` is when its binding expires. `order` is the hash of
    the order key, or 0 for none.
    """

    value: str
    key: int
    until_ms: int
    topic: str
    record: bytes
    order: int = 0


class Stored(NamedTuple):
    """The result for one record.

    Attributes:
        key: The key that is bound to the value.
        was_bound: Whether the value was already bound to another key.
        was_stored_again: Whether that binding was unconfirmed, so the record was stored again.
        error: Why the record was not stored. The caller should retry.
        is_full: Whether the error is that the task's order has reached a limit.
    """

    key: int
    was_bound: bool = False
    was_stored_again: bool = False
    error: str | None = None
    is_full: bool = False


def store_bound(
    keys: KeyService, producer: TaskProducer, tasks: Sequence[ToStore], *, timeout_s: float
) -> list[Stored]:
    """Enter records in the ledger, store and confirm them, and return their results in order.

    `producer` must use `acks=all`.
    """
    deadline = time.monotonic() + timeout_s
    answers, unstored = _bind(keys, tasks, deadline)
    failed = _change_orders(keys, append, _order_pairs(unstored), deadline)
    unstored = {key: one for key, one in unstored.items() if key not in failed}
    records = [(one.topic, encode_key(key), one.record) for key, one in unstored.items()]
    reasons = producer.produce_many(records, timeout_s=max(0.1, deadline - time.monotonic()))
    for key, reason in zip(list(unstored), reasons, strict=True):
        if reason is not None:
            failed[key] = Stored(key, error=f"Kafka did not acknowledge task {key} ({reason}): submit it again")
            del unstored[key]
    # The order is confirmed first, because a submit that finds its value confirmed does nothing more.
    failed |= _change_orders(keys, confirm, _order_pairs(unstored), deadline)
    bound = [(one.value, key) for key, one in unstored.items() if one.value and key not in failed]
    _await_all([keys.confirm_future(value, key, timeout_s=CONFIRM_S) for value, key in bound], deadline)
    return [one if one.error is not None else failed.get(one.key, one) for one in answers]


def _bind(keys: KeyService, tasks: Sequence[ToStore], deadline: float) -> tuple[list[Stored], dict[int, ToStore]]:
    """Return each record's key, and by key the records to store. A value that is repeated in a call is stored once."""
    timeout_s = max(0.0, deadline - time.monotonic())
    binds = {
        index: keys.bind_future(one.value, one.key, one.until_ms, timeout_s=timeout_s)
        for index, one in enumerate(tasks)
        if one.value
    }
    bindings: dict[int, BindAnswer | Exception] = {
        index: _result_or_error(future, deadline) for index, future in binds.items()
    }
    answers: list[Stored] = []
    unstored: dict[int, ToStore] = {}
    failed_orders: dict[int, Exception] = {}
    for index, one in enumerate(tasks):
        # Once a task of an order has failed, the later tasks of that order fail too, so that none overtakes it.
        bound = failed_orders.get(one.order) or bindings.get(index)
        if isinstance(bound, Exception):
            answers.append(Stored(one.key, error=f"task {one.key} was not stored: {bound}"))
            failed_orders |= {one.order: bound} if one.order else {}
            continue
        key, is_confirmed = (one.key, False) if bound is None else (bound.key, bound.confirmed)
        was_bound = key != one.key
        answers.append(Stored(key, was_bound=was_bound, was_stored_again=was_bound and not is_confirmed))
        if not is_confirmed:
            unstored.setdefault(key, one)
    return answers, unstored


def _order_pairs(records: Mapping[int, ToStore]) -> list[Pair]:
    """Return the order and the key of each record that has an order key."""
    return [(one.order, key) for key, one in records.items() if one.order]


def _change_orders(
    keys: KeyService, command: Callable[[Sequence[Pair]], list[Any]], pairs: Sequence[Pair], deadline: float
) -> dict[int, Stored]:
    """Apply a command to the order table, and return the failures by key. Nothing is sent after the first error."""
    failed: dict[int, Stored] = {}
    for first in range(0, len(pairs), PAIRS_MAX):
        timeout_s = max(0.1, deadline - time.monotonic())
        try:
            refused = keys.command(command(pairs[first : first + PAIRS_MAX]), timeout_s=timeout_s)
        except (ConsensusError, TimeoutError) as error:
            unconfirmed = (key for _, key in pairs[first:])
            return failed | {
                key: Stored(key, error=f"task {key} has no position in its order: {error}") for key in unconfirmed
            }
        failed |= {key: Stored(key, error=ORDER_IS_FULL, is_full=True) for key in refused}
    return failed


def store_confirmed(
    producer: TaskProducer,
    records: Mapping[int, tuple[str, bytes]],
    confirm_key: Callable[[int], Future[Any]],
    *,
    timeout_s: float,
) -> dict[int, str]:
    """Store each key's (topic, record), and call `confirm_key` for those acknowledged. Return the errors by key.

    A record that stays unconfirmed is stored again by the next caller that finds it.
    """
    deadline = time.monotonic() + timeout_s
    messages = [(topic, encode_key(key), record) for key, (topic, record) in records.items()]
    reasons = producer.produce_many(messages, timeout_s=max(0.1, timeout_s))
    errors = {key: reason for key, reason in zip(records, reasons, strict=True) if reason is not None}
    _await_all([confirm_key(key) for key in records if key not in errors], deadline)
    return errors


def _await_all(confirmations: Sequence[Future[Any]], deadline: float) -> None:
    until = min(deadline, time.monotonic() + CONFIRM_S)
    for one in confirmations:
        _result_or_error(one, until)


def _result_or_error(future: Future[Any], deadline: float) -> Any:
    """Return the result of a ledger call, or its error."""
    try:
        return future.result(max(0.0, deadline - time.monotonic()))
    except (ConsensusError, TimeoutError) as error:
        return error
