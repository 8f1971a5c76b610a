"""No-op handlers, for measuring the overhead of running a task."""

from quorate.executor import handler


@handler(lane="cpu-short")
def noop() -> None:
    return None


@handler(lane="cpu-short")
def swallow(text: str) -> None:
    return None


@handler(lane="cpu-short")
def confirm(order: int, to: str) -> None:
    return None
