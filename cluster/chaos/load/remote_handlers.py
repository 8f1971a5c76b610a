"""The handler that only the remote workers of a chaos run have."""

from __future__ import annotations

import asyncio

from quorate.cluster.chaos.load.effects import LINE_CHECK, RETRY, write_effect
from quorate.executor import Context, handler


@handler(lane="io-long", guarantee="exactly-once", check=LINE_CHECK, retry=RETRY)
async def chaos_remote(effects: str, task_type: str, number: int, work_s: float, context: Context) -> None:
    """Sleep, then record an effect. Two runs that overlapped, because one outlived its claim, would record two."""
    await asyncio.sleep(work_s)
    write_effect(effects, task_type, number, context)
