"""The long timers of a node. They are internal: only tests and simulations pass other values than the defaults."""

from __future__ import annotations

from typing import NamedTuple


class Timings(NamedTuple):
    lease_s: float = 10.0  # of the node's session in the ledger
    check_for_s: float = 600.0  # after checks have answered unknown for this long, an operator must decide
    stale_backlog_s: float = 30.0  # the metrics omit an older backlog, because it would mislead an autoscaler


DEFAULT_TIMINGS = Timings()
