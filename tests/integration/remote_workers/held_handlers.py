"""Handlers that run until a test creates the file `go`. Each start is a line in a file with the handler's name."""

import asyncio
import os
import time
from pathlib import Path

from quorate import Limit, handler

IS_CANARY = "CANARY" in os.environ


def note(folder, name):
    with open(Path(folder, name), "a") as starts:
        starts.write(f"{os.getpid()}\n")


def hold(folder, name):
    note(folder, name)
    while not Path(folder, "go").exists():
        time.sleep(0.05)
    note(folder, f"{name}.end")
    return name


def has_ended(folder) -> bool:
    return Path(folder, "exactly.end").exists()


@handler(lane="io-long", retry=None)
def least(folder):
    return hold(folder, "least")


@handler(lane="io-long", guarantee="at-most-once")
def most(folder):
    return hold(folder, "most")


@handler(lane="io-long", guarantee="exactly-once", check=has_ended)
def exactly(folder):
    return hold(folder, "exactly")


@handler(lane="io-long", limits=[Limit("held", concurrency=1)])
def limited(folder):
    return hold(folder, "limited")


@handler(concurrency=1)
def one_per_worker(folder):
    return hold(folder, "one_per_worker")


@handler
async def waits(folder, data=b""):
    note(folder, "waits")
    while not Path(folder, "go").exists():
        await asyncio.sleep(0.05)


@handler
def echo(value):
    return value


if IS_CANARY:

    @handler
    def mail(address, language):
        return language

else:

    @handler
    def mail(address):
        return address
