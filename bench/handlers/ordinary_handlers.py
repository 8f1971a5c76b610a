"""The handlers of `bench.ordinary`. Each has six slots in the whole cluster, of which a node has $BENCH_SLOTS."""

import os

from bench.peers.counting import ordinary_task
from quorate import Limit, handler

NODE_SLOTS = int(os.environ["BENCH_SLOTS"])


@handler(concurrency=NODE_SLOTS)
def plain() -> int:
    return ordinary_task()


@handler(concurrency=NODE_SLOTS, guarantee="exactly-once", check=lambda: False)
def once() -> int:
    return ordinary_task()


@handler(concurrency=6, threads=True, limits=[Limit("six", concurrency=6)])
def limited() -> int:
    return ordinary_task()


@handler(concurrency=6, threads=True)
def ordered() -> int:
    """Runs under six order keys."""
    return ordinary_task()
