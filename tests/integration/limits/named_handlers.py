"""Handlers with named limits."""

from __future__ import annotations

from quorate import Limit, handler

DAILY = Limit("daily", rate=10, per="day", weighted=True)


@handler(limits=[DAILY])
def spend() -> str:
    return "spent"


@handler(limits=[DAILY])
async def spend_too() -> str:
    return "spent"


@handler(limits=[Limit("calls", rate=2, per="hour", scope="tenant")])
def call() -> str:
    return "called"


@handler
def unlimited() -> str:
    return "ran"
