"""Handlers that return values, fail, wait and start programs."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

from quorate import Limit, Retry, handler


@handler
def send(number: int) -> dict[str, object]:
    return {"id": number, "status": "sent"}


@handler
def nothing(number: int) -> None:
    pass


@handler(limits=[Limit("hourly", rate=1, per="hour", scope="tenant")])
def hourly(number: int) -> None:
    pass


@handler(limits=[Limit("calls", concurrency=8), Limit("tenant-calls", rate=1, per="second", scope="tenant")])
async def call_api(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return "accepted"


@handler(retry=None)
def broken(repaired: str) -> None:
    if not Path(repaired).exists():
        raise ValueError("bad release")


@handler(retry=Retry(max_attempts=50, cap_s=8))
def outage(repaired: str) -> None:
    if not Path(repaired).exists():
        raise ConnectionError("the provider is down")


@handler
async def download(seconds: float) -> bytes:
    await asyncio.sleep(seconds)
    return bytes(10_000)


@handler
def compress(size: int) -> int:
    return len(subprocess.run(["gzip"], input=bytes(size), capture_output=True, check=True).stdout)
