"""The task of `bench.results` in Dramatiq, with Redis as its broker and result backend."""

import os
from collections.abc import Callable
from functools import partial

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=os.environ["BENCH_BROKER"])
broker.add_middleware(Results(backend=RedisBackend(url=os.environ["BENCH_BROKER"])))
dramatiq.set_broker(broker)


@dramatiq.actor(store_results=True)
def send(number: int) -> dict[str, object]:
    return {"id": number, "status": "sent"}


def submit(number: int) -> Callable[[], object]:
    return partial(send.send(number).get_result, block=True, timeout=60_000)
