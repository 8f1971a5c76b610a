"""The demo's handlers. Each takes the path of the effects file, and the time of its submit on the monotonic clock."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import time

from quorate.cluster.local.demo.effects import Effects, stall_file
from quorate.cluster.local.demo.report import Effect
from quorate.executor import Context, handler

BANK_REPLY_S = 1.0
STALL_POLL_S = 0.05
SETTLE_S = 1.0  # the check waits this long for a payment that is still on its way
REPORT_S = 1.0

# Each process keeps its connection, because closing one can block the other writers.
_effects = functools.cache(Effects)


def is_paid(database: str, submitted_at: float, context: Context) -> bool:
    """Ask the bank whether an interrupted attempt has paid."""
    return _effects(database).check(context.key)


@handler(name="pay", guarantee="exactly-once", check=is_paid, settle_s=SETTLE_S, lane="io-long")
async def pay(database: str, submitted_at: float, context: Context) -> None:
    """Pay, and wait for the bank's reply. If the node dies meanwhile, running the task again would pay twice."""
    effect = Effect(context.key, time.monotonic() - submitted_at)
    await asyncio.to_thread(_effects(database).record, effect)
    await asyncio.sleep(BANK_REPLY_S)
    while await asyncio.to_thread(stall_file(database).exists):
        await asyncio.sleep(STALL_POLL_S)


@handler(name="build_report", lane="cpu-long")
def build_report(database: str, submitted_at: float, context: Context) -> None:
    """Keep a worker busy for `REPORT_S`."""
    started_at, digest = time.monotonic(), b""
    while time.monotonic() < started_at + REPORT_S:
        digest = hashlib.sha256(digest).digest()
    _effects(database).record(Effect(context.key, started_at - submitted_at))


@handler(name="notify", lane="cpu-short")
def notify(database: str, submitted_at: float, context: Context) -> None:
    _effects(database).record(Effect(context.key, time.monotonic() - submitted_at))
