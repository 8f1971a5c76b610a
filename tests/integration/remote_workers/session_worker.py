"""Runs the `Worker` of `quorate worker` in the test's own process."""

from contextlib import contextmanager
from functools import partial

from quorate.cluster.worker.node_list import NodeList
from quorate.cluster.worker.worker import Worker
from quorate.executor import Executor
from quorate.executor.rpc import Access


@contextmanager
def session_worker(address, access=Access()):  # noqa: B008 - it is immutable
    new_executor = partial(Executor, ["tests.contracts.runners.sync_handlers"], slots=1)
    worker = Worker("own", NodeList(address, access, insecure=False), access, new_executor)
    worker.start()
    try:
        yield worker
    finally:
        worker.stop(0.0)
