"""An immutable copy of the scheduler's state, from which any thread can work out how many more tasks could start.

The scheduler produces a `Snapshot`, and `Capacity` (`admission.py`) does the calculation. Both count work in slots.

A task's *load* is the fraction of a slot that it uses up. A long task uses a whole slot. Short tasks can share one:
while one of them runs, up to `HORIZON_S` (25 ms) of work may wait behind it. For example, a slot has capacity for six
tasks of 5 ms, so each has a load of about a sixth of a slot.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import NamedTuple

from quorate.executor.values.stats import Obstacle
from quorate.executor.values.task import Lane

SLOT = 1 << 20  # the load of a whole slot; loads are integers, so that their sums have no rounding errors
HORIZON_S = 0.025  # how much work may wait behind a running short task
OVERHEAD_S = 0.00002  # the cost of a task that its measured run time leaves out
_SLOT_SHARING_S_MAX = 0.1  # a task that takes longer uses a whole slot, so that no other task waits behind it

# A handler's name and a kind.
HandlerKind = tuple[str, str]
ALL_POOLS = ()  # the key of the executor's cap in `Profile.limits` and `Snapshot.loads`
ALL_LONG = ("long",)  # likewise, of the part of that cap that long tasks may use
CAP_KEYS = (ALL_POOLS, ALL_LONG)


def short_load(mean_s: float | None) -> int:
    """Return the load of one short task. `mean_s` is `None` if its handler has not been measured."""
    if mean_s is None or mean_s > _SLOT_SHARING_S_MAX:
        return SLOT
    cost_s = mean_s + OVERHEAD_S
    # One slot takes 1 + HORIZON_S / cost_s such tasks: one that runs, and the others behind it.
    return int(SLOT * cost_s / (cost_s + HORIZON_S))


class Profile(NamedTuple):
    """How the tasks of one handler and kind are scheduled.

    Attributes:
        handler_kind: The handler, and the kind under which its tasks are queued.
        pool: Identifies the pool that runs them.
        lane: Whether they are short or long, and CPU-bound or I/O-bound.
        mean_s: Their mean run time, or `None` if it has not been measured.
        is_unknown: Too few runs have been measured to rule out that they are long.
        limits: The concurrency limits that apply, each with a key. `Snapshot.loads[key]` is the load that counts
            against the limit.
        rate: The lowest rate limit that applies, if any.
        burst: Size of the rate limit's token bucket, or `None` without a rate limit.
        blocker: Why none of them may start, for example because of a pause, or `None`.
        batch_size: For a handler that takes many tasks in one call, the number of tasks per call, and otherwise 0. A
            call uses one slot and one token of the rate limit.
        note: See `Obstacle.note`.
        rank: Among tasks of one priority, those with the lowest rank get all the slots that they can use.
    """

    handler_kind: HandlerKind
    pool: Hashable
    lane: Lane
    mean_s: float | None = None
    is_unknown: bool = False
    limits: Sequence[tuple[Hashable, Obstacle]] = ()
    rate: Obstacle | None = None
    burst: int | None = None
    blocker: Obstacle | None = None
    batch_size: int = 0
    note: str = ""
    rank: int = 0


class PoolState(NamedTuple):
    """The slots of one pool.

    Long tasks may use only `long_slots` of them. The rest are reserved for short tasks.

    Attributes:
        slots: Number of slots that have a worker process, not counting the `lent` ones.
        long_slots: Maximum number of long tasks.
        long: Number of running long tasks.
        unknown: Number of running tasks that may be short or long, because too few runs have been measured.
        probes: Maximum number of `unknown` tasks in the reserved slots.
        lent: Number of running tasks that wait for other tasks, and have lent out their slots meanwhile.
        is_shared: The pool shares its limit on long tasks with other process pools.
        is_starting: The pool has no ready worker process yet, and `slots` is the number that it will have.
        failure: If the pool has no ready worker because the last one failed to start, that worker's error.
    """

    slots: int
    long_slots: int
    long: int = 0
    unknown: int = 0
    probes: int = 1
    lent: int = 0
    is_shared: bool = False
    is_starting: bool = False
    failure: str = ""


class Snapshot(NamedTuple):
    """What the executor held at the end of one turn of its loop. It is immutable, so any thread may read it.

    Attributes:
        pools: The pools that are in use.
        loads: Total load of the tasks that have been sent to workers. There is a total for each handler name, each
            `HandlerKind` and each `(lane,)`. Each pool also has a total, of its short tasks only. If the
            executor has a cap, `ALL_POOLS` has the total of all tasks that do not wait for other tasks, and
            `ALL_LONG` that of the long ones among them.
        queued: Number of queued tasks for each `HandlerKind` that has any.
        isolated: Number of queued tasks that must run alone in a process, for each `HandlerKind` that has any. No more
            tasks of these are admitted.
        tokens: For handlers with a rate limit, how many tasks may start within `HORIZON_S`.
        is_accepting: False while memory is short or the executor is stopping.
        revision: Changes whenever handlers, labels or limits change.
        gathering: Number of tasks of each `HandlerKind` that wait for their batch to fill. They are not in `queued`.
        memory_share: While memory is short, the share of it that is in use. Otherwise 0.
    """

    pools: Mapping[Hashable, PoolState] = {}
    loads: Mapping[Hashable, int] = {}
    queued: Sequence[tuple[HandlerKind, int]] = ()
    isolated: Mapping[HandlerKind, int] = {}
    tokens: Mapping[str, int] = {}
    is_accepting: bool = False
    revision: int = 0
    gathering: Mapping[HandlerKind, int] = {}
    memory_share: float = 0.0

    def may_have_more_room_than(self, earlier: Snapshot) -> bool:
        """Return whether capacity may have grown since `earlier`, so that the capacity callback should be called.

        Any change counts, except in `loads` and `queued`, which change whenever a short task arrives or ends.
        """
        return (
            self.revision != earlier.revision
            or self.is_accepting != earlier.is_accepting
            or self.pools != earlier.pools
            or self.tokens != earlier.tokens
            or self.isolated.keys() != earlier.isolated.keys()
            or self.gathering != earlier.gathering
        )
