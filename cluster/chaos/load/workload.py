"""Generates the tasks of a chaos run from its seed, and reads their effects.

Each task has a randomly drawn `TaskType`, which tests one guarantee or feature. The handlers are in `handlers.py`, and
`work_s` tells them how long to sleep.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.checking.history import Effect, TaskType
from quorate.cluster.chaos.checking.quotas import cost_of, tenant_of
from quorate.cluster.chaos.load.bank import ACCOUNTS
from quorate.cluster.values.task import NewTask
from quorate.executor import encode_arguments

HANDLERS = "quorate.cluster.chaos.load.handlers"  # not imported here, because that would register the handlers
BANK_VARIABLE = "QUORATE_CHAOS_BANK"  # environment variable with the address of the accounts
# Only the node with this environment variable has the handler of SPECIAL tasks, so the others must pass them to it.
SPECIAL_VARIABLE = "QUORATE_CHAOS_SPECIAL"

# The relative frequency of each type of task
WEIGHTS = {
    TaskType.AT_LEAST_ONCE: 40,
    TaskType.EXACTLY_ONCE: 25,
    TaskType.AT_MOST_ONCE: 10,
    TaskType.SLOW: 8,
    TaskType.UNIQUE: 15,
    TaskType.FAN_OUT: 2,
    TaskType.DELAYED: 10,
    TaskType.CANCELLED: 3,
    TaskType.LIMITED: 5,
    TaskType.QUOTA: 14,
    TaskType.BACKLOGGED: 4,  # these arrive slightly faster than their rate limit lets them run
    TaskType.SPECIAL: 8,
    TaskType.ORDER_KEY: 8,
    TaskType.DEBOUNCED: 8,
    TaskType.BATCHED: 15,
    TaskType.REMOTE: 8,
    TaskType.RETRIED: 4,
    TaskType.USER_HANDLER: 20,  # only if the user gave a handler
}

# Tasks work for `SHORT_S`, or with probability `LONG_SHARE` for `LONG_S`, unless their type has its own duration.
SHORT_S, LONG_S, LONG_SHARE = 0.002, 0.3, 0.03

# SLOW tasks last about as long as it takes to take over the tasks of a silent node (11 s or more), or longer.
SLOW_S = (10.0, 20.0)  # the range of their durations

# UNIQUE tasks are submitted with an idempotency key, `NewTask.unique`.
SUBMITS_PER_VALUE = 3  # the average number of submits with the same idempotency key

PART_S = (0.1, 2.0)  # the range of the durations of the parts of a FAN_OUT task
FAILING_PARENT_SHARE = 0.3  # the fraction of FAN_OUT tasks that fail their first attempt, after submitting some parts

DELAY_S = (0.5, 5.0)  # the range of the delays of DELAYED tasks
CANCEL_S = 3.0  # the delay of CANCELLED tasks, which are cancelled right after they are submitted

LIMIT = 2  # the concurrency limit of LIMITED tasks
LIMITED_S = 0.1  # their duration
QUOTA_S = 0.3  # the duration of QUOTA tasks

# ORDER_KEY tasks that have the same `NewTask.order_key` must run one at a time, in submit order.
ORDER_KEYS = 4  # the number of different order keys
ORDERED_TASK_S = 0.05  # the duration of each task

# DEBOUNCED tasks last long enough for further submits to arrive while they run.
DEBOUNCE_KEYS, DEBOUNCED_TASK_S = 2, 0.4
DEBOUNCE_DELAYS_S, DEBOUNCE_MAX_DELAY_S = (0.0, 0.5), 1.0

FAILING_SHARE = 0.1  # the fraction of ORDER_KEY, DEBOUNCED and BATCHED tasks that fail their first attempt
# The ranges of the durations of these types. Some REMOTE tasks outlast a takeover, as SLOW ones do.
REMOTE_S, RETRIED_S = (0.1, 20.0), (0.1, 6.0)

# BACKLOGGED tasks wait behind a rate limit until the faults are over.
BACKLOG_TASKS = 3000  # how many are submitted before the first fault
BACKLOG_TASKS_PER_S = 50  # a run of less than a minute gets only this many for each second of its length
BACKLOG_PER_MINUTE = 100  # their rate limit

# `LARGE_SHARE` of the SPECIAL tasks are padded with `LARGE_BYTES`, which tests two things. Such a task is too large to
# be passed between nodes in a message, so it must be read from Kafka. The padding also fills the task topic, which
# makes the cluster copy the waiting BACKLOGGED tasks to the end of their partitions.
LARGE_BYTES, LARGE_SHARE = 200_000, 0.05


def draw_task(seed: int, number: int, effects: Path, user_handler: str = "") -> tuple[TaskType, NewTask]:
    """Return the task with this sequence number, which is always the same for the same seed."""
    rng = random.Random(f"{seed} {number}")
    task_types = [task_type for task_type in WEIGHTS if user_handler or task_type is not TaskType.USER_HANDLER]
    (task_type,) = rng.choices(task_types, [WEIGHTS[task_type] for task_type in task_types])
    work_s = LONG_S if rng.random() < LONG_SHARE else SHORT_S
    common = (str(effects), task_type.value, number)  # the first arguments of most handlers

    def task(
        handler: str, *args: object, kwargs: Mapping[str, object] = {}, **options: Any
    ) -> tuple[TaskType, NewTask]:
        return task_type, NewTask(handler=handler, arguments=encode_arguments(args, kwargs), **options)

    def between(bounds_s: tuple[float, float]) -> float:
        return round(rng.uniform(*bounds_s), 3)

    match task_type:
        case TaskType.USER_HANDLER:
            return task(user_handler, number)
        case TaskType.EXACTLY_ONCE:
            source, target = rng.sample(range(ACCOUNTS), 2)
            return task("chaos_transfer", number, source, target, rng.randrange(1, 1000), work_s)
        case TaskType.FAN_OUT:
            return task("chaos_fan_out", str(effects), number, between(PART_S), rng.random() < FAILING_PARENT_SHARE)
        case TaskType.SLOW:
            return task("chaos_slow", *common, between(SLOW_S))
        case TaskType.BACKLOGGED:
            return task_type, backlog_task(number, effects)
        case TaskType.SPECIAL:
            padding = bytes(LARGE_BYTES if rng.random() < LARGE_SHARE else 0)
            return task("chaos_special", *common, work_s, kwargs={"padding": padding})
        case TaskType.ORDER_KEY:
            step = (str(effects), number, ORDERED_TASK_S, rng.random() < FAILING_SHARE)
            name = rng.choice(("chaos_step", "chaos_long_step"))
            return task(name, *step, order_key=f"order-{rng.randrange(ORDER_KEYS)}")
        case TaskType.DEBOUNCED:
            step = (str(effects), number, DEBOUNCED_TASK_S, rng.random() < FAILING_SHARE)
            key, delay_s = f"document-{rng.randrange(DEBOUNCE_KEYS)}", rng.choice(DEBOUNCE_DELAYS_S)
            return task("chaos_debounced", *step, debounce_key=key, delay_s=delay_s, max_delay_s=DEBOUNCE_MAX_DELAY_S)
        case TaskType.BATCHED:
            return task("chaos_batched", *common, work_s, kwargs={"is_failing": rng.random() < FAILING_SHARE})
        case TaskType.REMOTE:
            return task("chaos_remote", *common, between(REMOTE_S))
        case TaskType.RETRIED:
            work_s = between(RETRIED_S)
            return task("chaos_retried", *common, work_s, kwargs={"fails": rng.choice(("before", "after", "never"))})
        case TaskType.QUOTA:
            name = rng.choice(("chaos_quota", "chaos_long_quota"))
            return task(name, *common, QUOTA_S, cost=cost_of(number), tenant=tenant_of(number))
        case TaskType.LIMITED:
            return task("chaos_limited", *common, LIMITED_S)
        case TaskType.AT_MOST_ONCE:
            return task("chaos_at_most_once", *common, work_s)
        case TaskType.UNIQUE:
            # Estimate how many UNIQUE tasks have been drawn so far, taking their weight as a percentage. The range of
            # idempotency keys grows with this estimate, so that both new and repeated keys keep occurring.
            submits = number * WEIGHTS[TaskType.UNIQUE] // 100
            return task(
                "chaos_append", *common, work_s, unique=f"value-{rng.randrange(submits // SUBMITS_PER_VALUE + 1)}"
            )
    delay_s = {TaskType.DELAYED: between(DELAY_S), TaskType.CANCELLED: CANCEL_S}.get(task_type, 0.0)
    return task("chaos_append", *common, work_s, delay_s=delay_s)


def backlog_task(number: int, effects: Path) -> NewTask:
    """Return a task of the rate-limited handler."""
    arguments = (str(effects), TaskType.BACKLOGGED.value, number, 0.0)
    return NewTask(handler="chaos_backlogged", arguments=encode_arguments(arguments, {}))


def read_effects(path: Path) -> list[Effect]:
    """Parse the effects file. Some lines have a fifth column, the time at which the handler started."""
    if not path.exists():
        return []
    rows = (line.split() for line in path.read_text(encoding="utf-8").splitlines())
    # Without a fifth column, `began` is empty, and `float()` without an argument is 0.
    return [
        Effect(at_s=float(at), key=int(key), number=int(number), task_type=TaskType(task_type), began_s=float(*began))
        for at, key, number, task_type, *began in rows
    ]
