"""Answers questions about a chaos run's history, such as which tasks ran and which were allowed to be lost.

With `--acks 1`, a Kafka broker acknowledges a record before it is replicated, so a broker failover may lose it. Tasks
that were submitted around the time of such a failover are *at risk*, and losing them does not fail the run.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.chaos.checking.history import AcceptedSubmit, Effect, History, InjectedFault, TaskType, Transfer
from quorate.cluster.values.task import Cancellation, TaskState

FINAL_STATES = (TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED, TaskState.EXPIRED)
# The effect of a `RETRIED` task may have the key of its retry.
MAY_HAVE_NO_EFFECT = (TaskType.AT_MOST_ONCE, TaskType.CANCELLED, TaskType.USER_HANDLER, TaskType.RETRIED)
REPLICATION_S = 1.0  # time within which a record is replicated to the other brokers
# How long after the start of a failover the dying broker's acknowledgments can still arrive. The fault lets that broker
# run for half a second while the others are paused, and its last responses are then still in transit.
BROKER_DEATH_S = 2.0


def keys_at_risk(accepted: Iterable[AcceptedSubmit], faults: Iterable[InjectedFault]) -> set[int]:
    """Return the keys that a broker failover may have lost.

    Tasks with an idempotency key, an order key or a debounce key are safe, because they are replicated before they are
    acknowledged.
    """
    failover_times = [fault.began_s for fault in faults if fault.may_lose]
    return {
        submit.key
        for submit in accepted
        if submit.task_type not in (TaskType.UNIQUE, TaskType.ORDER_KEY, TaskType.DEBOUNCED)
        and any(at_s - REPLICATION_S <= submit.accepted_s <= at_s + BROKER_DEATH_S for at_s in failover_times)
    }


def durable_submits(history: History) -> Iterable[AcceptedSubmit]:
    """Return the submits that must not be lost, one per key. Submits with one idempotency key share a task key."""
    at_risk = keys_at_risk(history.accepted, history.faults)
    first: dict[int, AcceptedSubmit] = {}
    for submit in history.accepted:
        if submit.key not in at_risk:
            first.setdefault(submit.key, submit)
    return first.values()


def orders_at_risk(history: History) -> set[int]:
    """Return the numbers of the orders whose task was in the outbox around the time of a broker failover.

    An *order* is a database transaction that stores a task in the outbox table. A relay process then submits the task.
    """
    failover_times = [fault.began_s for fault in history.faults if fault.may_lose]
    return {
        number
        for number, (written_s, relayed_s) in history.outbox_times.items()
        if any(written_s <= at_s + BROKER_DEATH_S and relayed_s >= at_s - REPLICATION_S for at_s in failover_times)
    }


def executed_orders(history: History) -> set[int]:
    """Return the numbers of the orders whose task ran."""
    return {effect.number for effect in history.effects if effect.task_type is TaskType.OUTBOX}


def keys_with_effects(history: History) -> set[int]:
    """Return the keys of the tasks that had an effect."""
    return {effect.key for effect in history.effects} | {transfer.key for transfer in history.transfers}


def first_effect_times(effects: Iterable[Effect | Transfer]) -> dict[int, float]:
    """Return the time of each task's earliest effect, by key."""
    return {effect.key: effect.at_s for effect in sorted(effects, key=lambda effect: effect.at_s, reverse=True)}


def is_settled(task_type: TaskType, state: TaskState) -> bool:
    """Return whether the cluster is done with a task for now.

    A task of the user's own code may also be waiting for a retry, or be in doubt: waiting for an operator to decide
    whether its effect has happened.
    """
    return state in FINAL_STATES or (
        task_type is TaskType.USER_HANDLER and state in (TaskState.RETRYING, TaskState.IN_DOUBT)
    )


def has_never_run(answer: Cancellation) -> bool:
    """Return whether the task was cancelled before it ever started, so that it must have no effect."""
    # The answer is truthy if the task was cancelled. `node` is set if it had started, and `attempt` if it had failed.
    return bool(answer) and answer.node is None and not answer.attempt
