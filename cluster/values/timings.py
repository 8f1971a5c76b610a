"""The long timers of a node. They are internal: only tests and simulations pass other values than the defaults."""

from __future__ import annotations

from typing import NamedTuple

LEASE_MARGIN_S = 2.0  # time before the lease ends in which to interrupt runs and then kill them
RECORDING_S = 60.0  # how long a shutdown without a grace period tries to record the outcomes of finished runs
KILL_AFTER_S = 1.0  # how long an interrupted run may continue before it is killed
GATHER_GAP_S = 0.1  # an executor starts a batch that is not full once no task has arrived for this long


class Timings(NamedTuple):
    lease_s: float = 10.0  # of the node's session in the ledger
    check_for_s: float = 600.0  # after checks have answered unknown for this long, an operator must decide
    stale_backlog_s: float = 30.0  # the metrics omit an older backlog, because it would mislead an autoscaler


DEFAULT_TIMINGS = Timings()
