"""Rate-limits the log messages about failed connections, both per (peer, reason) and in total.

A misconfigured node retries twice per second, and a port scan can come from a thousand addresses. An operator needs
only the first message about each.
"""

from __future__ import annotations

from collections import OrderedDict, deque

REPEAT_AFTER_S = 600.0  # a persistent problem is logged again at this interval, so that it appears in recent logs
REMEMBERED_MAX = 256
LINES_MAX = 20  # per LINES_WITHIN_S, for all peers together
LINES_WITHIN_S = 60.0


class LogLimiter:
    """Decides which connection problems to log."""

    def __init__(self) -> None:
        self._logged_at: OrderedDict[tuple[str, str], float] = OrderedDict()
        self._lines_at: deque[float] = deque()

    def should_log(self, who: str, reason: str, now: float) -> bool:
        """Count a problem with the peer or host `who`, and return whether to log it."""
        logged_at = self._logged_at.get((who, reason))
        if logged_at is not None and now - logged_at < REPEAT_AFTER_S:
            return False
        while self._lines_at and now - self._lines_at[0] >= LINES_WITHIN_S:
            self._lines_at.popleft()
        if len(self._lines_at) >= LINES_MAX:
            return False
        self._lines_at.append(now)
        self._logged_at[who, reason] = now
        self._logged_at.move_to_end((who, reason))
        if len(self._logged_at) > REMEMBERED_MAX:
            self._logged_at.popitem(last=False)
        return True

    def forget(self, who: str) -> None:
        """Forget a peer that is now linked, so that its next problem is logged again."""
        for key in [key for key in self._logged_at if key[0] == who]:
            del self._logged_at[key]
