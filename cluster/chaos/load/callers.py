"""The clients of a chaos run that suffer its network faults. They record how long each call took, and its error.

There are four callers: blocking or asyncio, and with long-lived clients or a new one for each call. Each client lists
the nodes in a random order. All use the default timeout, and repeat no call.
"""

from __future__ import annotations

import asyncio
import inspect
import random
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import cycle, product
from typing import Any

from quorate.cluster.chaos.checking.history import MadeCall, NodeSample
from quorate.cluster.chaos.load.calls import CALLS, HANDLER
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.client.handles import TIMEOUT_S
from quorate.cluster.values.errors import Exhausted, QuorateError, ResultGone
from quorate.cluster.values.views import NodeView

PAUSE_S = 0.5  # between two calls of one caller
LONG_LIVED_CLIENTS = 12  # per caller; a client meets a dead node only once, and then avoids it
SAMPLE_EVERY_S = 0.5
STOP_S = 2 * TIMEOUT_S
KINDS: tuple[type[Client | AsyncClient], ...] = (Client, AsyncClient)


class Callers:
    """Calls the nodes at `addresses` between `start` and `stop`.

    `views` returns the nodes' reports, without passing through the faulty network.

    Attributes:
        calls: The calls that have ended.
        samples: Which nodes responded and were ready, about twice a second.
    """

    def __init__(self, addresses: Sequence[str], seed: int, views: Callable[[], list[NodeView]]) -> None:
        self.calls: list[MadeCall] = []
        self.samples: list[NodeSample] = []
        self._addresses = addresses
        self._seed = seed
        self._views = views
        self._in_progress: dict[str, MadeCall] = {}  # by caller
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        """Run the task that the calls ask about, and start calling. Raises `QuorateError`."""
        with Client(",".join(self._addresses)) as client:
            task = client.submit(HANDLER, 1)
            task.wait()
        callers = [partial(self._call, kind, is_new, task.key) for kind, is_new in product(KINDS, (False, True))]
        for run in (partial(self._sample), *callers):
            self._threads.append(threading.Thread(target=run, name="chaos-caller", daemon=True))
            self._threads[-1].start()

    def stop(self) -> None:
        """Make no more calls, and wait for those in progress."""
        self._stopping.set()
        deadline = time.monotonic() + STOP_S
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        for caller in list(self._in_progress):
            self._record(caller, "the call never returned")

    def _record(self, caller: str, error: str) -> None:
        if (call := self._in_progress.pop(caller, None)) is not None:
            self.calls.append(replace(call, ended_s=time.time(), error=error))

    def _sample(self) -> None:
        while not self._stopping.is_set():
            began_s, views = time.time(), self._views()
            responding, ready = {view.name for view in views}, {view.name for view in views if view.ready}
            self.samples.append(NodeSample(began_s=began_s, ended_s=time.time(), responding=responding, ready=ready))
            self._stopping.wait(SAMPLE_EVERY_S)

    def _call(self, kind: type[Client | AsyncClient], is_new: bool, key: int) -> None:
        caller = f"{'new' if is_new else 'long-lived'} {kind.__name__}"
        rng = random.Random(f"{self._seed} {caller}")

        def connect() -> Client | AsyncClient:
            return kind(",".join(rng.sample(self._addresses, len(self._addresses))))

        with asyncio.Runner() as runner:
            kept = [] if is_new else [connect() for _ in range(LONG_LIVED_CLIENTS)]
            for client in kept:
                with suppress(QuorateError):
                    _complete(client.status(key), runner)  # connects it
            for name in cycle(rng.sample(list(CALLS), len(CALLS))):
                if self._stopping.wait(PAUSE_S):
                    break
                client = connect() if is_new else rng.choice(kept)
                self._in_progress[caller] = MadeCall(caller=caller, name=name, began_s=time.time(), ended_s=0.0)
                error = ""
                try:
                    with suppress(Exhausted, ResultGone):  # correct answers under the user's settings
                        _complete(CALLS[name](client, key), runner)
                except Exception as raised:
                    error = f"{type(raised).__name__}: {raised}"
                self._record(caller, error)
                if is_new:
                    _complete(client.close(), runner)
            for client in kept:
                _complete(client.close(), runner)


def _complete(returned: Any, runner: asyncio.Runner) -> None:
    """Finish a call of either kind of client. Of a listing, only the first page is fetched."""

    async def first_page(pages: AsyncIterator[Any]) -> None:
        await anext(pages, None)

    if isinstance(returned, AsyncIterator):
        runner.run(first_page(returned))
    elif isinstance(returned, Iterator):
        next(returned, None)
    elif inspect.iscoroutine(returned):
        runner.run(returned)
