"""Defines the handlers of the chaos workload, which record their effects outside the cluster.

A task's effect is a line in a file or a bank transfer. Most tasks sleep before and after their effect, so that faults
occur on both sides of it. The limit of `RETRY` is very high, so a permanent failure under that policy means that the
cluster gave up on a task.

Common arguments: `effects` is the path of the file that gets one line per effect, `task_type` the value of a
`TaskType`, `number` the submit's sequence number, and `work_s` how long the task sleeps.
"""

from __future__ import annotations

import asyncio
import os
import time
from datetime import datetime
from pathlib import Path

from quorate.cluster.chaos.checking.history import TaskType, Transfer
from quorate.cluster.chaos.checking.quotas import SEATS, TOKENS
from quorate.cluster.chaos.load.bank import connect, transfer
from quorate.cluster.chaos.load.effects import LINE_CHECK, RETRY, SETTLE_S, has_line, now_s, write_effect
from quorate.cluster.chaos.load.fan_out import chaos_fan_out as chaos_fan_out  # importing it registers it
from quorate.cluster.chaos.load.workload import BANK_VARIABLE, SPECIAL_VARIABLE
from quorate.executor import Batch, Call, Context, Retry, checks, handler


@handler(lane="cpu-short", guarantee="at-least-once", retry=RETRY)
def chaos_append(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    _append(effects, task_type, number, work_s, context)


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY)
def chaos_probe(size: int) -> bytes | None:
    """Return a result of this size, or None. Faults use it to see whether a node answers."""
    return bytes(size) or None


@handler(lane="cpu-short", guarantee="at-most-once")
def chaos_at_most_once(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    _append(effects, task_type, number, work_s, context)


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY)
def chaos_limited(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Sleep, then record an effect with its start time, which shows how many of these tasks ran concurrently."""
    began_s = now_s()
    time.sleep(work_s)
    write_effect(effects, task_type, number, context, f" {began_s:.6f}")


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY, limits=[TOKENS, SEATS])
def chaos_quota(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    chaos_limited(effects, task_type, number, work_s, context)


@handler(lane="io-long", guarantee="at-least-once", retry=RETRY, limits=[TOKENS, SEATS])
def chaos_long_quota(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Like `chaos_quota`, in another lane, so that the limits span handlers and worker pools."""
    chaos_limited(effects, task_type, number, work_s, context)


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


@handler(lane="io-short", guarantee="at-least-once", retry=RETRY)
def chaos_debounced(effects: str, number: int, work_s: float, is_failing: bool, context: Context) -> None:
    chaos_limited(effects, TaskType.DEBOUNCED.value, number, work_s, context)
    if is_failing and context.attempt == 1:
        raise ConnectionError("the first attempt fails on purpose")


def has_tick(effects: str, fire_time: datetime, context: Context) -> bool:
    """Return whether `chaos_tick` has recorded this firing. This is its check."""
    return has_line(effects, TaskType.SCHEDULED.value, _number_of(fire_time), 0.0, context)


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(has_tick, settle_s=SETTLE_S), retry=RETRY)
def chaos_tick(effects: str, fire_time: datetime, context: Context) -> None:
    """Record one firing of the run's schedule, numbered by its fire time in milliseconds."""
    write_effect(effects, TaskType.SCHEDULED.value, _number_of(fire_time), context)


def _number_of(fire_time: datetime) -> int:
    return round(fire_time.timestamp() * 1000)


@handler(guarantee="at-least-once")
def chaos_burden(data: bytes) -> None:
    """Do nothing. The large argument only makes the node allocate memory."""


def _append(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    time.sleep(work_s / 2)
    write_effect(effects, task_type, number, context)
    time.sleep(work_s / 2)


@handler(lane="io-long", guarantee="exactly-once", check=LINE_CHECK, retry=RETRY)
async def chaos_slow(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Sleep, then record an effect. Nothing rejects an older attempt's write, so concurrent attempts record two."""
    await asyncio.sleep(work_s)
    write_effect(effects, task_type, number, context)


@handler(lane="cpu-short", guarantee="exactly-once", check=LINE_CHECK, retry=RETRY)
def chaos_backlogged(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Record an effect after waiting for a long time behind a rate limit.

    The cluster copies long-waiting tasks to the end of their Kafka partition. Running both the original and the copy
    would record two effects.
    """
    write_effect(effects, task_type, number, context)


@handler(lane="cpu-short", guarantee="exactly-once", check=LINE_CHECK, retry=RETRY, batch=Batch(size=16, wait_s=0.5))
def chaos_batched(calls: list[Call]) -> None:
    """Record the effects in turn. A failing task ends the call, so only some of the tasks have had theirs."""
    for call in calls:
        effects, task_type, number, work_s = call.args
        _append(effects, task_type, number, work_s, call.context)
        if call.kwargs["is_failing"]:
            raise ConnectionError("the call fails on purpose")


@handler(lane="io-long", guarantee="exactly-once", check=LINE_CHECK, retry=Retry(never=(PermissionError,)))
async def chaos_retried(effects: str, task_type: str, number: int, work_s: float, fails: str, context: Context) -> None:
    """Fail permanently "before" or "after" the effect, or "never". The retry of the dead task does not fail.

    The policy for poison tasks is the default one, so repeated faults make these tasks suspects.
    """
    await asyncio.sleep(work_s)
    if fails == "before":
        _fail_once(effects, number)
    write_effect(effects, task_type, number, context)
    if fails == "after":
        _fail_once(effects, number)


def _fail_once(effects: str, number: int) -> None:
    marker = Path(effects).with_name("cluster") / "failed" / str(number)
    if not marker.exists():
        marker.mkdir(parents=True)
        raise PermissionError("the task fails permanently on purpose")


# Only one node has this handler, so the other nodes must pass (*lend*) its tasks to that node.
if os.environ.get(SPECIAL_VARIABLE):

    @handler(lane="cpu-short", guarantee="exactly-once", check=LINE_CHECK, retry=RETRY)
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
