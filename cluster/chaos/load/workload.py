"""Generates the tasks of a chaos run from its seed, and reads their effects.

Each task has a randomly drawn `TaskType`, which tests one guarantee or feature. The handlers are in `handlers.py`, and
`work_s` tells them how long to sleep.
"""

from __future__ import annotations

import random
from pathlib import Path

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
    TaskType.REMOTE: 3,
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
REMOTE_S, RETRIED_S = (0.1, 4.0), (0.1, 6.0)  # the ranges of the durations of these types

# BACKLOGGED tasks wait behind a rate limit until the faults are over.
BACKLOG_TASKS = 3000  # how many are submitted before the first fault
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
    match task_type:
        case TaskType.USER_HANDLER:
            return task_type, NewTask(handler=user_handler, arguments=encode_arguments((number,), {}))
        case TaskType.EXACTLY_ONCE:
            source, target = rng.sample(range(ACCOUNTS), 2)
            cents = rng.randrange(1, 1000)
            transfer = (number, source, target, cents, work_s)
            return task_type, NewTask(handler="chaos_transfer", arguments=encode_arguments(transfer, {}))
        case TaskType.FAN_OUT:
            parent = (str(effects), number, round(rng.uniform(*PART_S), 3), rng.random() < FAILING_PARENT_SHARE)
            return task_type, NewTask(handler="chaos_fan_out", arguments=encode_arguments(parent, {}))
        case TaskType.SLOW:
            slow = (str(effects), task_type.value, number, round(rng.uniform(*SLOW_S), 3))
            return task_type, NewTask(handler="chaos_slow", arguments=encode_arguments(slow, {}))
        case TaskType.BACKLOGGED:
            return task_type, backlog_task(number, effects)
        case TaskType.SPECIAL:
            special = (str(effects), task_type.value, number, work_s)
            padding = {"padding": bytes(LARGE_BYTES if rng.random() < LARGE_SHARE else 0)}
            return task_type, NewTask(handler="chaos_special", arguments=encode_arguments(special, padding))
        case TaskType.ORDER_KEY:
            is_failing = rng.random() < FAILING_SHARE
            step = encode_arguments((str(effects), number, ORDERED_TASK_S, is_failing), {})
            name, order_key = rng.choice(("chaos_step", "chaos_long_step")), f"order-{rng.randrange(ORDER_KEYS)}"
            return task_type, NewTask(handler=name, arguments=step, order_key=order_key)
        case TaskType.DEBOUNCED:
            return task_type, NewTask(
                handler="chaos_debounced",
                arguments=encode_arguments((str(effects), number, DEBOUNCED_TASK_S, rng.random() < FAILING_SHARE), {}),
                debounce_key=f"document-{rng.randrange(DEBOUNCE_KEYS)}",
                delay_s=rng.choice(DEBOUNCE_DELAYS_S),
                max_delay_s=DEBOUNCE_MAX_DELAY_S,
            )
        case TaskType.BATCHED:
            batched = (str(effects), task_type.value, number, work_s)
            failing = {"is_failing": rng.random() < FAILING_SHARE}
            return task_type, NewTask(handler="chaos_batched", arguments=encode_arguments(batched, failing))
        case TaskType.REMOTE:
            remote = (str(effects), task_type.value, number, round(rng.uniform(*REMOTE_S), 3))
            return task_type, NewTask(handler="chaos_remote", arguments=encode_arguments(remote, {}))
        case TaskType.RETRIED:
            retried = (str(effects), task_type.value, number, round(rng.uniform(*RETRIED_S), 3))
            fails = {"fails": rng.choice(("before", "after", "never"))}
            return task_type, NewTask(handler="chaos_retried", arguments=encode_arguments(retried, fails))
        case TaskType.QUOTA:
            quota = encode_arguments((str(effects), task_type.value, number, QUOTA_S), {})
            name = rng.choice(("chaos_quota", "chaos_long_quota"))
            return task_type, NewTask(handler=name, arguments=quota, cost=cost_of(number), tenant=tenant_of(number))
        case TaskType.LIMITED:
            limited = (str(effects), task_type.value, number, LIMITED_S)
            return task_type, NewTask(handler="chaos_limited", arguments=encode_arguments(limited, {}))
    name = "chaos_at_most_once" if task_type is TaskType.AT_MOST_ONCE else "chaos_append"
    arguments = encode_arguments((str(effects), task_type.value, number, work_s), {})
    if task_type is TaskType.UNIQUE:
        # Estimate how many UNIQUE tasks have been drawn so far, taking their weight as a percentage. The idempotency
        # key is drawn from a range that grows with this estimate, so that both new and repeated keys keep occurring.
        submits = number * WEIGHTS[TaskType.UNIQUE] // 100
        return task_type, NewTask(
            handler=name, arguments=arguments, unique=f"value-{rng.randrange(submits // SUBMITS_PER_VALUE + 1)}"
        )
    delay_s = {TaskType.DELAYED: round(rng.uniform(*DELAY_S), 3), TaskType.CANCELLED: CANCEL_S}.get(task_type, 0.0)
    return task_type, NewTask(handler=name, arguments=arguments, delay_s=delay_s)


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
