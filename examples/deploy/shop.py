"""The handlers that the example deployments load."""

from quorate import handler


@handler
def add(left: int, right: int) -> int:
    return left + right
