"""Queries on a chaos run's history that the checkers, the measurements and the run itself share.

The history records the submits, the injected faults and the *effects* that tasks wrote outside the cluster. A task is
identified by its integer `key`, and `work` is its type. An *order* is a database transaction that stores a task in an
outbox table, from which a relay submits it.

With `--acks 1`, a broker failover may lose acknowledged tasks. That is expected, so the checkers skip those tasks.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.chaos.checking.history import AcceptedSubmit, Effect, History, InjectedFault, TaskType, Transfer
from quorate.cluster.values.task import Cancellation, TaskState

FINAL_STATES = (TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED, TaskState.EXPIRED)
MAY_HAVE_NO_EFFECT = (TaskType.AT_MOST_ONCE, TaskType.CANCELLED, TaskType.USER_HANDLER)
REPLICATION_S = 1.0  # time within which a record is replicated to the other brokers
BROKER_DEATH_S = 2.0  # a dying broker runs alone for half a second, and its last responses are still in transit


def may_be_lost(accepted: Iterable[AcceptedSubmit], faults: Iterable[InjectedFault]) -> set[int]:
    """Return the keys that a broker failover may have lost.

    Tasks with an idempotency key or an order key are safe, because they are replicated before they are acknowledged.
    """
    failover_times = [fault.began_s for fault in faults if fault.may_lose]
    return {
        submit.key
        for submit in accepted
        if submit.work not in (TaskType.UNIQUE, TaskType.ORDER_KEY)
        and any(at_s - REPLICATION_S <= submit.accepted_s <= at_s + BROKER_DEATH_S for at_s in failover_times)
    }


def durable_submits(history: History) -> Iterable[AcceptedSubmit]:
    """Return the submits that must not be lost, one per key. Submits with the same unique value share a key."""
    lost = may_be_lost(history.accepted, history.faults)
    first: dict[int, AcceptedSubmit] = {}
    for submit in history.accepted:
        if submit.key not in lost:
            first.setdefault(submit.key, submit)
    return first.values()


def orders_at_risk(history: History) -> set[int]:
    """Return the orders whose task a broker failover may have lost, because it was in the outbox at that time."""
    failover_times = [fault.began_s for fault in history.faults if fault.may_lose]
    return {
        number
        for number, (written_s, relayed_s) in history.in_outbox.items()
        if any(written_s <= at_s + BROKER_DEATH_S and relayed_s >= at_s - REPLICATION_S for at_s in failover_times)
    }


def executed_orders(history: History) -> set[int]:
    """Return the numbers of the orders whose task ran."""
    return {effect.number for effect in history.effects if effect.work is TaskType.OUTBOX}


def keys_with_effects(history: History) -> set[int]:
    """Return the keys of the tasks that had an effect."""
    return {effect.key for effect in history.effects} | {transfer.key for transfer in history.transfers}


def first_effect_times(effects: Iterable[Effect | Transfer]) -> dict[int, float]:
    """Return the time of each task's earliest effect, by key."""
    first_times: dict[int, float] = {}
    for effect in effects:
        first_times[effect.key] = min(effect.at_s, first_times.get(effect.key, effect.at_s))
    return first_times


def is_settled(work: TaskType, state: TaskState) -> bool:
    """Return whether the cluster is done with a task for now.

    A task of the user's own code may also be waiting for a retry, or be in doubt: waiting for an operator to decide
    whether its effect has happened.
    """
    return state in FINAL_STATES or (
        work is TaskType.USER_HANDLER and state in (TaskState.RETRYING, TaskState.IN_DOUBT)
    )


def has_never_run(answer: Cancellation) -> bool:
    """Return whether the task was cancelled before it ever started, so that it must have no effect."""
    # The answer is truthy if the task was cancelled. `node` is set if it had started, and `attempt` if it had failed.
    return bool(answer) and answer.node is None and not answer.attempt
