"""Handlers for the tests of the Kafka bridge. Each run is recorded in a file that is named after its topic."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from quorate import Context, handler

HELD = b"held"  # the run of a record with this value lasts until the file TOPIC.gate exists


class Run(NamedTuple):
    task: int
    node: str
    partition: int
    offset: int
    key: int | None
    value: int | None


def checksum(data: bytes | None) -> int | None:
    return None if data is None else crc32(data)


def runs_in(file: Path) -> list[Run]:
    return [Run(*json.loads(line)) for line in file.read_text().split("\n")[:-1]] if file.exists() else []


@handler(lane="io-short", threads=True)
def witness(topic: str, partition: int, offset: int, key: bytes | None, value: bytes | None, context: Context) -> None:
    file = Path(os.environ["TEST_WITNESS"], topic)
    run = Run(context.key, os.environ["TEST_NODE"], partition, offset, checksum(key), checksum(value))
    with file.open("a") as lines:
        lines.write(f"{json.dumps(run)}\n")
    while value == HELD and not Path(f"{file}.gate").exists():
        time.sleep(0.01)


@handler(lane="io-short")
def order_filler() -> None:
    pass
