"""A no-op coroutine handler."""

from quorate.executor import handler


@handler(lane="io-short")
async def noop() -> None:
    return None
