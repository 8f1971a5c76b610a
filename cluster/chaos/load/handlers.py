"""Defines the handlers of the chaos workload, which record their effects outside the cluster.

A chaos run (`quorate chaos`) injects faults into a temporary cluster under load. A task's *effect* is a line in a file
or a bank transfer. Most tasks sleep before and after their effect, so that faults occur on both sides of it. Except for
at-most-once tasks, the retry limit is very high, so a permanent failure means that the cluster gave up on a task.

An exactly-once handler has a *check*: a function that gets the same arguments and reports whether the effect has
already happened. The cluster calls it before it repeats an interrupted run. `lane` is the handler's cost class, which
selects its workers. `context.key` is the task's ID.

Common arguments: `effects` is the path of the file that gets one line per effect, `task_type` the value of a
`TaskType`, `number` the submit's sequence number, and `work_s` how long the task sleeps.
"""

from __future__ import annotations

import asyncio
import os
import time
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from quorate.cluster.chaos.checking.history import TaskType, Transfer
from quorate.cluster.chaos.load.bank import connect, transfer
from quorate.cluster.chaos.load.workload import BANK_VARIABLE, SPECIAL_VARIABLE
from quorate.executor import Context, Retry, checks, handler

MANY_RETRIES = Retry(max_attempts=1000, base_s=0.1, cap_s=2.0)
# The run kills nodes and workers, so `TaskDied` is never the task's fault.
RETRY = replace(MANY_RETRIES, on={"TaskDied": MANY_RETRIES})
# How long a check allows for late writes of an interrupted run. It is short: a process that has exited writes no more.
SETTLE_S = 0.1


@handler(lane="cpu-short", guarantee="at-least-once", retry=RETRY)
def chaos_append(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    _append(effects, task_type, number, work_s, context)


@handler(lane="cpu-short", guarantee="at-most-once")
def chaos_at_most_once(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    _append(effects, task_type, number, work_s, context)


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY)
def chaos_limited(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Sleep, then record an effect with its start time, which shows how many of these tasks ran concurrently."""
    began_s = now_s()
    time.sleep(work_s)
    _write_effect(effects, task_type, number, context, f" {began_s:.6f}")


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY)
def chaos_step(effects: str, number: int, work_s: float, is_failing: bool, context: Context) -> None:
    """Run one of the tasks that share an order key, and so must run one at a time in submit order."""
    chaos_limited(effects, TaskType.ORDER_KEY.value, number, work_s, context)
    if is_failing and context.attempt == 1:
        raise ConnectionError("the first attempt fails on purpose")


@handler(lane="io-long", guarantee="at-least-once", retry=RETRY)
def chaos_long_step(effects: str, number: int, work_s: float, is_failing: bool, context: Context) -> None:
    """Like `chaos_step`, in another lane, so that tasks with one order key span handlers and worker pools."""
    chaos_step(effects, number, work_s, is_failing, context)


def has_tick(effects: str, fire_time: datetime, context: Context) -> bool:
    """Return whether `chaos_tick` has recorded this firing. This is its check."""
    return has_line(effects, TaskType.SCHEDULED.value, _number_of(fire_time), 0.0, context)


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(has_tick, settle_s=SETTLE_S), retry=RETRY)
def chaos_tick(effects: str, fire_time: datetime, context: Context) -> None:
    """Record one firing of the run's schedule, numbered by its fire time in milliseconds."""
    _write_effect(effects, TaskType.SCHEDULED.value, _number_of(fire_time), context)


def _number_of(fire_time: datetime) -> int:
    return round(fire_time.timestamp() * 1000)


@handler(guarantee="at-least-once")
def chaos_burden(data: bytes) -> None:
    """Do nothing. The large argument only makes the node allocate memory."""


def _append(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    time.sleep(work_s / 2)
    _write_effect(effects, task_type, number, context)
    time.sleep(work_s / 2)


def now_s() -> float:
    """Return the machine's real time. `time.time` is subject to the node's clock faults."""
    return time.clock_gettime(time.CLOCK_REALTIME)


def _write_effect(effects: str, task_type: str, number: int, context: Context, suffix: str = "") -> None:
    file = os.open(effects, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    try:
        os.write(file, f"{now_s():.6f} {context.key} {number} {task_type}{suffix}\n".encode())  # one atomic append
    finally:
        os.close(file)


def has_line(effects: str, task_type: str, number: int, work_s: float, context: Context) -> bool:
    """Return whether this task's line is in the effects file. This is the check of several handlers."""
    file = Path(effects)
    return file.exists() and f" {context.key} {number} {task_type}\n" in file.read_text()


@handler(lane="io-long", guarantee="exactly-once", check=checks.callback(has_line, settle_s=SETTLE_S), retry=RETRY)
async def chaos_slow(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Sleep, then record an effect. Nothing rejects an older attempt's write, so concurrent attempts record two."""
    await asyncio.sleep(work_s)
    _write_effect(effects, task_type, number, context)


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(has_line, settle_s=SETTLE_S), retry=RETRY)
def chaos_backlogged(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Record an effect after waiting for a long time behind a rate limit.

    The cluster copies long-waiting tasks to the end of their Kafka partition. Running both the original and the copy
    would record two effects.
    """
    _write_effect(effects, task_type, number, context)


def has_special_line(
    effects: str, task_type: str, number: int, work_s: float, padding: bytes, context: Context
) -> bool:
    return has_line(effects, task_type, number, work_s, context)


# Only one node has this handler, so the other nodes must pass (*lend*) its tasks to that node.
if os.environ.get(SPECIAL_VARIABLE):
    special_check = checks.callback(has_special_line, settle_s=SETTLE_S)

    @handler(lane="cpu-short", guarantee="exactly-once", check=special_check, retry=RETRY)
    def chaos_special(
        effects: str, task_type: str, number: int, work_s: float, padding: bytes, context: Context
    ) -> None:
        """Record an effect. Lending a task again while it still runs would record two.

        `padding` only makes some of these tasks large.
        """
        _append(effects, task_type, number, work_s, context)


# This check looks for a row that `transferred.transaction` writes in the same transaction as the transfer.
transferred = checks.sql(lambda: connect(os.environ[BANK_VARIABLE]))


@handler(lane="cpu-short", guarantee="exactly-once", check=transferred, retry=RETRY)
def chaos_transfer(number: int, source: int, target: int, cents: int, work_s: float, context: Context) -> None:
    time.sleep(work_s / 2)
    with transferred.transaction(context) as connection:
        payment = Transfer(number=number, key=context.key, at_s=now_s(), source=source, target=target, cents=cents)
        transfer(connection, payment)
    time.sleep(work_s / 2)
