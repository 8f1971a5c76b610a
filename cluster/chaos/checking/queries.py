"""Answers questions about a chaos run's history, such as which tasks ran."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.chaos.checking.history import AcceptedSubmit, Effect, History, TaskType, Transfer
from quorate.cluster.values.task import Cancellation, TaskState

FINAL_STATES = (TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED, TaskState.EXPIRED)
# The effect of a `RETRIED` task may have the key of its retry.
MAY_HAVE_NO_EFFECT = (TaskType.AT_MOST_ONCE, TaskType.CANCELLED, TaskType.USER_HANDLER, TaskType.RETRIED)


def distinct_submits(history: History) -> Iterable[AcceptedSubmit]:
    """Return the first accepted submit of each key. Submits with one idempotency key share a task key."""
    first: dict[int, AcceptedSubmit] = {}
    for submit in history.accepted:
        first.setdefault(submit.key, submit)
    return first.values()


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
