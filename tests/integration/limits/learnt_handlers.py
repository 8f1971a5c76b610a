"""A handler without a declared lane, so that the cluster has to learn its label."""

from __future__ import annotations

import time

from quorate.executor import handler


@handler
def naps(s: float) -> None:
    time.sleep(s)
