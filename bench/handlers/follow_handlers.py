"""The handlers of `bench.follow`."""

import asyncio
import time

from quorate import Context, handler


@handler
async def tick(context: Context, count: int, every_s: float) -> None:
    for _ in range(count):
        await asyncio.sleep(every_s)
        context.emit(time.time())


@handler
def quiet(number: int) -> None:
    pass


@handler
def chatty(number: int) -> None:
    print("handled", number)
