"""The handlers of a chaos run's fan-out: a parent that submits its parts in every attempt, and waits for them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.checking.fan_outs import PARTS
from quorate.cluster.chaos.checking.history import TaskType
from quorate.cluster.chaos.load.effects import RETRY, write_effect
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.executor import Context, handler

TIMEOUT_S = 5.0  # after this, the parent fails and is retried, perhaps on a node that is not cut off
POLL_S = 0.25


@dataclass(frozen=True)
class Part:
    """The argument of one part. Each process iterates over `tags` in another order, which must not change its key."""

    index: int
    tags: frozenset[str] = frozenset({"red", "green", "blue", "cyan", "yellow", "magenta"})


@cache
def _client() -> Client:
    return Client(timeout_s=TIMEOUT_S)


@handler(lane="io-long", guarantee="at-least-once", retry=RETRY)
def chaos_fan_out(effects: str, number: int, work_s: float, is_failing: bool, context: Context) -> None:
    """Submit the subtasks, wait for them, and record an effect. A failing first attempt submits only some parts."""
    calls = [(effects, number, work_s, Part(index)) for index in PARTS]
    scope = f"chaos:{context.key}"
    submitter = _client().options(unique_scope=scope)
    if is_failing and context.attempt == 1:
        submitter.submit_many(chaos_part, calls[:3])
        raise ConnectionError("the first attempt fails on purpose")
    doomed = submitter.submit(chaos_doomed, effects, number)
    parts = submitter.submit_many(chaos_part, calls)
    summary = _client().options(unique_scope=scope, after=parts).submit(chaos_summary.__name__, effects, number)
    _client().wait([doomed.key, summary.key], TIMEOUT_S)
    _await_hook(effects, number)
    write_effect(effects, TaskType.FAN_OUT.value, number, context)


@handler(lane="io-long", guarantee="at-least-once", retry=RETRY)
async def chaos_part(effects: str, number: int, work_s: float, part: Part, context: Context) -> None:
    """Record an effect under the parent's number. Part 0 ends immediately, so a later attempt finds it finished."""
    await asyncio.sleep(work_s if part.index else 0.0)
    write_effect(effects, TaskType.PART.value, number, context)


@handler(lane="cpu-short", guarantee="at-least-once", retry=RETRY)
def chaos_summary(effects: str, number: int, context: Context) -> None:
    write_effect(effects, TaskType.SUMMARY.value, number, context)


@handler(lane="cpu-short", guarantee="at-least-once", retry=RETRY)
def chaos_hook(key: int, args: list[Any], kwargs: dict[str, Any], error: str, context: Context) -> None:
    effects, number = args
    write_effect(effects, TaskType.HOOK.value, number, context)


@handler(lane="cpu-short", guarantee="at-least-once", retry=None, on_dead=chaos_hook)
def chaos_doomed(effects: str, number: int) -> None:
    raise PermissionError("the task fails permanently on purpose")


def _await_hook(effects: str, number: int) -> None:
    """Only the cluster knows the hook's key, so look for its effect."""
    line = f" {number} {TaskType.HOOK.value}\n"
    if not any(line in Path(effects).read_text(encoding="utf-8") for _ in polling(TIMEOUT_S, POLL_S)):
        raise TimeoutError("the on_dead task has not run")
