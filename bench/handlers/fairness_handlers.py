"""The tasks of `bench.fairness`: three handlers that do the same work, so that none is favored for being short."""

import time

from bench.handlers.work import FAIRNESS_TASK_S, note_start
from quorate.executor import handler


def _sleep(submitted_ns: int = 0, file: str = "", padding: bytes = b"") -> None:
    """Record the start in `file`, if there is one, and sleep."""
    if file:
        note_start(submitted_ns, file)
    time.sleep(FAIRNESS_TASK_S)


for _name in ("bulk", "bulky", "probe"):
    handler(name=_name, lane="io-long")(_sleep)
