"""The delay tiers: which tier a record waits in, and when it leaves.

Delayed tasks and retries wait in Kafka until they are due.

A tier is a topic in which every record waits equally long: 15 s, one minute, four minutes, and so on up to eleven days.
The head of a partition is therefore always the next to leave, and a consumer need not read the records behind it. A
record goes to the longest tier that does not exceed its remaining delay, and from there to the next. It spends the last
stretch, under 15 s, in the heap of the node that read it (`due_heap.py`). Tasks with a delay under 15 s go to
`.delay.near`, which is read immediately.

The wait counts from when a node wrote the record, by that node's clock. With broker timestamps, a broker whose clock is
behind would make records cycle through the tiers without waiting. A record leaves a tier slightly early, because moving
to the next tier takes time. No task starts directly from a tier, so none starts early.
"""

from __future__ import annotations

import math
from bisect import bisect_right

TIERS_S = tuple(15 * 4**step for step in range(9))  # up to 11.4 days; longer delays repeat the last tier
NEAR_S = TIERS_S[0]
EARLY_SHARE, EARLY_MAX_S = 16, 5.0  # a record leaves a tier early by 1/16 of the wait, at most 5 s
DUE_MAX_S = 400 * 86_400.0  # a year with some margin; anything longer is probably in the wrong unit


def tier_s(rest_ms: int) -> int | None:
    """Return the wait of the tier for a record that is due in `rest_ms`, or None for the near tier."""
    found = bisect_right(TIERS_S, rest_ms / 1000)
    return TIERS_S[found - 1] if found else None


def tier_exit_ms(wait_s: int, placed_ms: int) -> int:
    """Return when a record that entered the tier of `wait_s` at `placed_ms` leaves it."""
    return placed_ms + wait_s * 1000 - int(1000 * min(wait_s / EARLY_SHARE, EARLY_MAX_S))


def due_ms(now_ms: float, after_s: float) -> int:
    """Return the due time, rounded up so that it is never early. `now_ms` must not have been rounded down."""
    return math.ceil(now_ms + min(max(0.0, after_s), DUE_MAX_S) * 1000)
