"""The handlers of `bench.versus`. They use only what release 0.3.0 has."""

from __future__ import annotations

from quorate import checks, handler


@handler
def send(number: int) -> dict[str, object]:
    return {"id": number, "status": "sent"}


@handler
def nothing() -> None:
    pass


@handler(guarantee="exactly-once", check=checks.callback(lambda _context: False, is_fencing=True))
def nothing_once() -> None:
    pass
