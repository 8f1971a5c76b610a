"""The scheduler state from which `Capacity` (`admission.py`) is computed, and the unit in which it counts work.

`Capacity` says how many more tasks the executor could start. Tasks run in *runners* (worker processes), which are
grouped into *pools*. Each pool keeps some slots, its *reserve*, for short tasks. A handler is *unknown* until enough of
its runs have been measured, and a *lane* is a class of tasks: short or long, CPU-bound or I/O-bound.

Work is counted as *load*. A task that keeps its slot for a while has a load of one `SLOT`. A short task has less, so
that a full slot means one running task plus `HORIZON_S` of work behind it. Loads are integers, so their sums never
drift.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import NamedTuple

from quorate.executor.task import Lane

SLOT = 1 << 20
HORIZON_S = 0.025
OVERHEAD_S = 0.00002  # the cost of a task that its measured run time leaves out
BUFFERED_S_MAX = 0.1  # no task is admitted to wait behind one that takes longer

HandlerKind = tuple[str, str]  # a handler's name, and a kind: the optional name of a subset of its tasks


def short_load(mean_s: float | None) -> int:
    """Return the load of one short task. `mean_s` is `None` if its handler has not been measured."""
    if mean_s is None or mean_s > BUFFERED_S_MAX:
        return SLOT
    cost_s = mean_s + OVERHEAD_S
    # One slot takes 1 + HORIZON_S / cost_s such tasks: one that runs, and the others behind it.
    return int(SLOT * cost_s / (cost_s + HORIZON_S))


class Profile(NamedTuple):
    """How the tasks of one handler and kind are scheduled.

    Attributes:
        handler_kind: The handler, and the kind under which its tasks are queued.
        pool: Identifies the pool that runs them.
        lane: Their lane.
        mean_s: Their mean run time, or `None` if it has not been measured.
        is_unknown: Too little is known to rule out that they are long.
        limits: Each concurrency limit that applies, with its key in `Snapshot.loads`.
        burst: Number of starts in a full rate bucket, or `None` without a rate limit.
        is_blocked: None of them may start, for example because of a pause.
        batch_size: Number of tasks that share one slot and one start, or 0 if this is not a batch handler.
    """

    handler_kind: HandlerKind
    pool: Hashable
    lane: Lane
    mean_s: float | None = None
    is_unknown: bool = False
    limits: Sequence[tuple[Hashable, int]] = ()
    burst: int | None = None
    is_blocked: bool = False
    batch_size: int = 0


class PoolState(NamedTuple):
    """The slots of one pool.

    Attributes:
        slots: Slots that have a runner, without those of tasks that wait for other tasks.
        long_slots: Maximum number of long tasks.
        long: Number of running long tasks.
        unknown: Number of running tasks of unknown handlers.
        probes: How many tasks of unknown handlers may run in the reserve.
        lent: Number of running tasks that wait for other tasks, and have lent out their slots meanwhile.
        is_shared: It is one of the process pools whose long tasks count toward a common limit.
        is_starting: It has no ready runner yet, and `slots` is the number that it will have.
    """

    slots: int
    long_slots: int
    long: int = 0
    unknown: int = 0
    probes: int = 1
    lent: int = 0
    is_shared: bool = False
    is_starting: bool = False


class Snapshot(NamedTuple):
    """What the executor held at the end of one turn of its loop. It is immutable, so any thread may read it.

    Attributes:
        pools: The pools that are in use.
        loads: Load of the tasks in runners, summed under four types of key: the handler's name, the `HandlerKind`,
            `(lane,)` and the pool. A pool's sum includes only short tasks.
        queued: Number of queued tasks for each `HandlerKind` that has any.
        isolated: Each `HandlerKind` with queued tasks that need a process to themselves, outside their profile's pool.
        tokens: For handlers with a rate limit, how many tasks may start within `HORIZON_S`.
        is_accepting: False while memory is short or the executor is stopping.
        revision: Changes whenever handlers, labels or limits change.
        gathering: Number of tasks of each `HandlerKind` that wait for their batch to fill. They are not in `queued`.
    """

    pools: Mapping[Hashable, PoolState] = {}
    loads: Mapping[Hashable, int] = {}
    queued: Sequence[tuple[HandlerKind, int]] = ()
    isolated: Sequence[HandlerKind] = ()
    tokens: Mapping[str, int] = {}
    is_accepting: bool = False
    revision: int = 0
    gathering: Mapping[HandlerKind, int] = {}

    def may_have_more_room_than(self, earlier: Snapshot) -> bool:
        """Return whether anything has changed, apart from short tasks that arrived or ended."""
        return (
            self.revision != earlier.revision
            or self.is_accepting != earlier.is_accepting
            or self.pools != earlier.pools
            or self.tokens != earlier.tokens
            or self.isolated != earlier.isolated
            or self.gathering != earlier.gathering
        )
