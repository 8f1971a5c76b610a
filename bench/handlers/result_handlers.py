"""A handler with a small result."""

from __future__ import annotations

from quorate import handler


@handler
def send(number: int) -> dict[str, object]:
    return {"id": number, "status": "sent"}
