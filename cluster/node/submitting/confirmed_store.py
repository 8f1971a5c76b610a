"""Stores tasks that must be recorded both in Kafka and in the ledger.

Two options of a submit need the ledger:

- With a unique value, such as "invoice-17", repeated submits create only one task. The ledger binds the value to the
  key of the first task that asks for it. A different task with that value is refused (`fingerprints.py`).
- Tasks with the same `order_key` option run one at a time. The ledger keeps their keys in a list, called an *order*.

No transaction covers both Kafka and the ledger, so `bind_and_store` takes three steps:

1. In the ledger, bind the unique value and append the key to its order. Both entries start out unconfirmed.
2. Write the task's record to Kafka.
3. Confirm the entries in the ledger.

A submit that finds its value bound but unconfirmed writes the record again under the bound key, because the first
submitter may have died. That is safe, since two records with one key are one task. A crash at any point therefore
neither loses an acknowledged task nor creates a second one. Likewise, a task whose write failed keeps its position in
its order when it is submitted again.

A small submit does not wait for the confirmation of its values. A duplicate that arrives just after it may find the
value unconfirmed, and so asks the ledger once more before it writes its own record.

These records always use `acks=all`. If a broker failover lost a confirmed record, its task would never run, so its
value would stay bound and the later tasks of its order would wait forever.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from typing import Any, NamedTuple

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dependencies.links import Link, duplicate_link
from quorate.cluster.node.ordering.task_order import PAIRS_MAX, TASKS_MAX, TASKS_PER_ORDER_MAX, Pair, append, confirm
from quorate.cluster.node.submitting.fingerprints import Fingerprint
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.refusals import PREDECESSOR_FAILED, STILL_WRITING
from quorate.cluster.values.task import Submitted
from quorate.consensus import BindAnswer, ConsensusError, KeyService

CONFIRM_S = 2.0  # a lost confirmation is harmless: the next submit of the value stores the record again
UNAWAITED_CONFIRMATIONS_MAX = 16  # for more, one wait costs less than their futures
ORDER_IS_FULL = (
    f"the order key has {TASKS_PER_ORDER_MAX:,} unfinished tasks, or the cluster has {TASKS_MAX:,} tasks with "
    "order keys: submit again when some have finished"
)


class ToStore(NamedTuple):
    """A task to store.

    Attributes:
        value: The unique value, or empty for none.
        key: The key for the task. If `value` is already bound to another key, that key is used instead.
        until_ms: When the binding of `value` expires.
        record: The encoded task, to be written to `topic`.
        order: The hash of the task's `order_key`, or 0 for none.
        fingerprint: Decides whether the task repeats the one that has `value`. Without it, any task does.
    """

    value: str
    key: int
    until_ms: int
    topic: str
    record: bytes
    order: int = 0
    fingerprint: Fingerprint | None = None


class Stored(NamedTuple):
    """The result of trying to store one task.

    Attributes:
        key: The task's key. For a duplicate, this is the key of the task that was submitted first.
        was_bound: Whether the task is a duplicate, because its value was already bound to another key.
        was_stored_again: Whether that binding was unconfirmed, so the record was stored again.
        error: Why the record was not stored. The caller should retry.
        is_full: Whether the error is that the task's order has reached a limit.
        is_conflict: Whether the error is that the value belongs to a different task. A retry does not help.
        is_writing: See `Submitted.is_writing`.
    """

    key: int
    was_bound: bool = False
    was_stored_again: bool = False
    error: str | None = None
    is_full: bool = False
    is_conflict: bool = False
    is_writing: bool = False


def bind_and_store(
    ledger: KeyService,
    producer: TaskProducer,
    tasks: Sequence[ToStore],
    *,
    timeout_s: float,
    joins_writes: bool = False,
    must_confirm: bool = False,
) -> list[Stored]:
    """Take the three steps for a batch of tasks, and return one result for each item of `tasks`.

    `producer` must use `acks=all`. With `joins_writes`, a task whose key is being written waits for that write. With
    `must_confirm`, a task has an error unless its value was confirmed.
    """
    deadline = time.monotonic() + timeout_s

    # Step 1: bind the values and append to the orders. A task stays in `pending` until one of its steps fails.
    results, pending = _bind(ledger, tasks, deadline)
    if not {result.key for result in results if result.was_stored_again} <= {task.key for task in tasks}:
        results, pending = _bind(ledger, tasks, deadline)
    failed = _change_orders(ledger, append, _order_pairs(pending), deadline)
    pending = {key: task for key, task in pending.items() if key not in failed}

    # Step 2: write the records to Kafka.
    records = [(task.topic, encode_key(key), task.record) for key, task in pending.items()]
    names = list(pending) if joins_writes else ()
    reasons = producer.produce_many(records, timeout_s=max(0.1, deadline - time.monotonic()), names=names)
    for key, reason in zip(list(pending), reasons, strict=True):
        if reason is not None:
            error = f"Kafka did not acknowledge task {key} ({reason}): submit it again"
            failed[key] = Stored(key, error=error, is_writing=reason == STILL_WRITING)
            del pending[key]

    # Step 3: confirm. Orders come first, because a submit that finds its value confirmed does nothing more.
    failed |= _change_orders(ledger, confirm, _order_pairs(pending), deadline)
    to_confirm = [(task.value, key) for key, task in pending.items() if task.value and key not in failed]
    if must_confirm:
        answers = ledger.confirm_many(to_confirm, timeout_s=max(CONFIRM_S, deadline - time.monotonic()))
        for (_, key), answer in zip(to_confirm, answers, strict=True):
            if isinstance(answer, Exception):
                failed[key] = Stored(key, error=f"task {key} was not confirmed: {why_ledger_failed(ledger, answer)}")
    elif len(to_confirm) > UNAWAITED_CONFIRMATIONS_MAX:
        ledger.confirm_many(to_confirm, timeout_s=min(CONFIRM_S, max(0.1, deadline - time.monotonic())))
    else:
        for value, key in to_confirm:
            ledger.confirm_future(value, key)

    # `results` covers only the binding, so a failure in a later step overrides a successful result.
    return [result if result.error is not None else failed.get(result.key, result) for result in results]


def _bind(ledger: KeyService, tasks: Sequence[ToStore], deadline: float) -> tuple[list[Stored], dict[int, ToStore]]:
    """Bind the tasks' unique values. Return a provisional result per task, and the tasks to write to Kafka by key.

    If several of the tasks have the same value, only one is written.
    """
    timeout_s = max(0.0, deadline - time.monotonic())
    bindings = {
        index: (task.value, task.key, task.until_ms, task.fingerprint.number if task.fingerprint else 0)
        for index, task in enumerate(tasks)
        if task.value
    }
    answers = dict(zip(bindings, ledger.bind_many(list(bindings.values()), timeout_s=timeout_s), strict=True))
    results: list[Stored] = []
    to_write: dict[int, ToStore] = {}
    failed_orders: set[int] = set()
    for index, task in enumerate(tasks):
        answer = answers.get(index)
        # Once a task of an order has failed, the later tasks of that order fail too, so that none overtakes it.
        failure = Stored(task.key, error=PREDECESSOR_FAILED) if task.order in failed_orders else None
        if failure := failure or _binding_failure(ledger, task, answer):
            results.append(failure)
            if task.order:
                failed_orders.add(task.order)
            continue
        if isinstance(answer, BindAnswer):
            key, is_confirmed = answer.key, answer.confirmed
        else:  # the task has no unique value
            key, is_confirmed = task.key, False
        is_duplicate = key != task.key
        results.append(Stored(key, was_bound=is_duplicate, was_stored_again=is_duplicate and not is_confirmed))
        if not is_confirmed:
            to_write.setdefault(key, task)
    return results, to_write


def _binding_failure(ledger: KeyService, task: ToStore, answer: BindAnswer | Exception | None) -> Stored | None:
    """Return the result of a task whose value could not be bound, or belongs to a different task."""
    if isinstance(answer, Exception):
        return Stored(task.key, error=f"task {task.key} was not stored: {why_ledger_failed(ledger, answer)}")
    if answer and task.fingerprint and (conflict := task.fingerprint.conflict(answer.fingerprint, answer.key)):
        return Stored(task.key, error=conflict, is_conflict=True)
    return None


def store_links(ledger: KeyService, links: Sequence[Link], timeout_s: float) -> None:
    """Bind and confirm links. A key that already has one keeps it. Raises `ConsensusError`, `TimeoutError`."""
    answers: list[object] = [*ledger.bind_many(links, timeout_s=timeout_s)]
    answers += ledger.confirm_many([(link.value, link.key) for link in links], timeout_s=timeout_s)
    if error := next((answer for answer in answers if isinstance(answer, Exception)), None):
        raise error


def why_ledger_failed(ledger: KeyService, error: Exception) -> str:
    """Return the reason for a failed ledger call, and add the cause if this node's disk is full."""
    why = str(error) or "the ledger did not answer in time"  # the timeout of a future has no message
    return f"{why} (on this node, {disk_full})" if (disk_full := ledger.disk_full) else why


def _order_pairs(records: Mapping[int, ToStore]) -> list[Pair]:
    """Return the order and the key of each record that has an order key."""
    return [(task.order, key) for key, task in records.items() if task.order]


def _change_orders(
    ledger: KeyService, command: Callable[[Sequence[Pair]], list[Any]], pairs: Sequence[Pair], deadline: float
) -> dict[int, Stored]:
    """Append or confirm (order, key) pairs in the ledger, in batches, and return the failures by key.

    `command` builds the ledger command for one batch. If a ledger call fails, that batch and all later ones fail.
    """
    failed: dict[int, Stored] = {}
    for first in range(0, len(pairs), PAIRS_MAX):
        timeout_s = max(0.1, deadline - time.monotonic())
        try:
            batch_command = command(pairs[first : first + PAIRS_MAX])
            refused = ledger.command(batch_command, timeout_s=timeout_s)
        except (ConsensusError, TimeoutError) as error:
            remaining, why = (key for _, key in pairs[first:]), why_ledger_failed(ledger, error)
            return failed | {
                key: Stored(key, error=f"task {key} has no position in its order: {why}") for key in remaining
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

    These are steps 2 and 3 for the tasks of schedules, which have their own entries in the ledger. A record that stays
    unconfirmed is stored again by the next caller that finds it.
    """
    deadline = time.monotonic() + timeout_s
    messages = [(topic, encode_key(key), record) for key, (topic, record) in records.items()]
    reasons = producer.produce_many(messages, timeout_s=max(0.1, timeout_s))
    errors = {key: reason for key, reason in zip(records, reasons, strict=True) if reason is not None}
    confirmations = [confirm_key(key) for key in records if key not in errors]
    wait(confirmations, min(CONFIRM_S, max(0.0, deadline - time.monotonic())))
    return errors


def link_duplicates(
    ledger: KeyService, records: Mapping[int, ToStore], answers: list[Submitted | None], timeout_s: float
) -> None:
    """Make the unused key of each duplicate lead to its original, and then cancel it, which wakes its dependents.

    The caller may have given that key to dependents. `records` has the tasks by their positions in `answers`. If the
    ledger fails, their answers ask for another submit.
    """
    links = {
        index: duplicate_link(task.key, answer.key, task.until_ms, wall_clock_ms())
        for index, task in records.items()
        if (answer := answers[index]) and answer.was_bound and ledger.outcome(task.key) is None
    }
    if not links:
        return
    try:
        store_links(ledger, list(links.values()), timeout_s)
        ledger.cancel([records[index].key for index in links], timeout_s=timeout_s)
    except (ConsensusError, TimeoutError) as error:
        why = why_ledger_failed(ledger, error)
        for index in links:
            key = records[index].key
            message = (
                f"task {key} is a duplicate, but that was not recorded ({why}): submit it again under the same key"
            )
            answers[index] = Submitted(key=key, error=message, code="unavailable")
