"""The handlers that the interfaces call."""

from __future__ import annotations

from quorate import handler


@handler
def echo(order: str, text: str) -> str:
    return text


@handler(retry=None)
def refuse(order: str, text: str) -> None:
    raise ValueError("refused")
