"""Handlers with named limits."""

from __future__ import annotations

import asyncio
import time

from quorate import Context, Limit, handler

DAILY = Limit("daily", rate=10, per="day", weighted=True)
TOKENS = Limit("tokens", rate=1000, per="day", weighted=True)


@handler(limits=[DAILY])
def spend() -> str:
    return "spent"


@handler(limits=[DAILY])
async def spend_too() -> str:
    return "spent"


@handler(limits=[Limit("calls", rate=2, per="hour", scope="tenant")])
def call() -> str:
    return "called"


@handler(limits=[TOKENS])
def ask_model(context: Context, tokens: int, wait_s: float) -> None:
    time.sleep(wait_s)
    context.correct_cost(tokens)


@handler(limits=[TOKENS])
async def ask_model_in_loop(context: Context, tokens: int, wait_s: float) -> str:
    await asyncio.sleep(wait_s)
    context.correct_cost(tokens)
    return "answer"


@handler
def unlimited() -> str:
    return "ran"
