"""An HTTP server that imitates slow, uneven and saturated services.

Usage: `python -m bench.workloads.http_service PORT`

`GET /<service>/<instance>` answers after the delay of that service. An instance's clock starts with its first request.
"""

from __future__ import annotations

import asyncio
import math
import random
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

HANG_S = 10.0  # longer than any caller waits


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """`capacity` receives the service's age. Calls beyond it wait for their turn or, with `hangs`, get no answer."""

    delay_s: Callable[[], float]
    capacity: Callable[[float], float] = lambda age_s: math.inf
    hangs: bool = False


SERVICES = {
    "pages": Service(delay_s=lambda: HANG_S if random.random() < 0.02 else 1.0),
    "uneven": Service(delay_s=lambda: random.uniform(1.0, 19.0)),
    "slow": Service(delay_s=lambda: 20.0),
    "even": Service(delay_s=lambda: random.uniform(0.3, 0.5)),
    "long_tail": Service(delay_s=lambda: random.lognormvariate(-1.0, 1.0)),
    "queueing": Service(delay_s=lambda: random.uniform(0.15, 0.25), capacity=lambda age_s: 20),
    "hanging": Service(delay_s=lambda: random.uniform(0.15, 0.25), capacity=lambda age_s: 20, hangs=True),
    "dropping": Service(
        delay_s=lambda: random.uniform(0.4, 0.6), capacity=lambda age_s: 20 if 15 < age_s < 75 else 200
    ),
}


class Instance:
    """One running service."""

    def __init__(self, service: Service) -> None:
        self._service, self._started_s = service, time.monotonic()
        self._serving = 0
        self._turn = asyncio.Lock()  # first come, first served

    async def serve(self) -> None:
        if self._service.hangs and self._is_full():
            await asyncio.sleep(HANG_S)
            return
        async with self._turn:
            while self._is_full():
                await asyncio.sleep(0.002)
            self._serving += 1
        await asyncio.sleep(self._service.delay_s())
        self._serving -= 1

    def _is_full(self) -> bool:
        return self._serving >= self._service.capacity(time.monotonic() - self._started_s)


def main() -> None:
    instances: dict[str, Instance] = {}

    async def answer(request: Request) -> Response:
        if request.url.path not in instances:
            instances[request.url.path] = Instance(SERVICES[request.path_params["service"]])
        await instances[request.url.path].serve()
        return Response()

    app = Starlette(routes=[Route("/{service}/{instance}", answer)])
    uvicorn.run(app, host="127.0.0.1", port=int(sys.argv[1]), log_level="warning")


if __name__ == "__main__":
    main()
