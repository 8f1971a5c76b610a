"""Read-only views of the scheduler: the room of each lane, and statistics of lanes and runners.

A *lane* is one of four classes of tasks: CPU or I/O, short or long. Its *room* is the number of additional tasks that
it wants. A *runner* is a worker process or a remote worker, and a *pool* is a group of runners that have loaded the
same *source* (set of handlers). A *slot* is the capacity to run one task.

The runners of a *process pool* (`Form.PROCESS`) run one task at a time. All other pools, such as those with threads or
an event loop, are called *I/O pools* here.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.executor.capacity import demand
from quorate.executor.labels.labels import Labels
from quorate.executor.pools.pool import Pools
from quorate.executor.scheduling.backlog import Backlog
from quorate.executor.stats import LaneStatistics, RunnerStatistics
from quorate.executor.task import Form, Lane

_LANES = tuple(Lane)  # iterating over the enum itself takes ten times as long
_ZEROS = dict.fromkeys(Lane, 0)


def slots(pools: Pools) -> dict[Lane, int]:
    """Return how many tasks of each lane may run concurrently.

    Normally, process pools serve the CPU lanes and I/O pools serve the I/O lanes. There are two exceptions:

    - A source that is remote, or is configured to use only an I/O pool, runs its CPU tasks in that pool too.
    - While no I/O pool is in use, the I/O lanes report the slots of the CPU lanes.
    """
    cpu_short = io_short = io_long = 0
    cpu_long_in_processes = cpu_long_in_io_pools = 0
    for pool in pools.values():
        if not pool.is_used:
            continue
        if pool.form is Form.PROCESS:
            cpu_short += pool.slots
            # All process pools share one limit on long tasks, so their long slots do not add up.
            cpu_long_in_processes = max(cpu_long_in_processes, pool.long_slots)
        else:
            io_short += pool.slots
            io_long += pool.long_slots
            if pool.source.form is not None or pool.source.is_remote:  # the source's CPU tasks run here too
                cpu_short += pool.slots
                cpu_long_in_io_pools += pool.long_slots
    cpu_long = cpu_long_in_processes + cpu_long_in_io_pools
    return {
        Lane.CPU_SHORT: cpu_short,
        Lane.CPU_LONG: cpu_long,
        Lane.IO_SHORT: io_short or cpu_short,
        Lane.IO_LONG: io_long or cpu_long,
    }


def rooms(pools: Pools, backlog: Backlog) -> dict[Lane, int]:
    """Return how many more tasks each lane wants, or 0 for a paused lane. Called in every turn of the executor.

    *Blocked* tasks are queued but cannot start, because of a pause or a limit.
    """
    lane_slots = slots(pools)
    queued, blocked = _ZEROS.copy(), _ZEROS.copy()
    for pool in pools.values():
        if pool.has_queued:
            # Tasks without a connected remote worker count as blocked, so they do not keep other tasks out.
            is_disconnected = pool.source.is_remote and not pool.slots
            for lane, queue in pool.lanes.items():
                queued[lane] += queue.queued
                blocked[lane] += queue.queued if is_disconnected else queue.blocked
    means, paused = backlog.lane_means, backlog.limits.paused_lanes
    return {
        lane: 0
        if lane in paused
        else demand.room(slots=lane_slots[lane], mean_s=means[lane].mean_s, queued=queued[lane], blocked=blocked[lane])
        for lane in _LANES
    }


def lane_statistics(
    pools: Pools, backlog: Backlog, labels: Labels, lane_rooms: Mapping[Lane, int]
) -> dict[Lane, LaneStatistics]:
    """Return the current statistics of each lane. `labels` provides the expected run time of each handler's tasks.

    Tasks that were sent to a runner of a process pool together share one slot, so they count as one in `running`.
    """
    lane_slots = slots(pools)
    backlog_s, waits_since_s = dict.fromkeys(Lane, 0.0), dict.fromkeys(Lane, 0.0)
    for queue in backlog.queues():
        if stored_s := queue.stored_s:
            # Keep the earliest time at which a queued task was stored. 0.0 means that there is none yet.
            waits_since_s[queue.lane] = min(stored_s, waits_since_s[queue.lane] or stored_s)
        mean_s = labels.mean_s(queue.handler, queue.kind)
        backlog_s[queue.lane] += queue.queued * (demand.MEAN_UNKNOWN_S if mean_s is None else mean_s)
    return {
        lane: LaneStatistics(
            queued=sum(pool.lanes[lane].queued for pool in pools.values()),
            running=backlog.lane_running[lane],
            slots=lane_slots[lane],
            room=lane_rooms[lane],
            backlog_s=backlog_s[lane],
            mean_s=backlog.lane_means[lane].mean_s,
            median_wait_s=max((pool.lanes[lane].median_wait_s for pool in pools.values()), default=0.0),
            waits_since_s=waits_since_s[lane],
        )
        for lane in Lane
    }


def runner_statistics(pools: Pools) -> list[RunnerStatistics]:
    """Return the status of each runner, with `pid` 0 because the scheduler does not know process IDs."""
    return [
        RunnerStatistics(
            number=runner.number,
            pid=0,
            form=pool.form,
            is_long=runner.is_reniced,
            slots=runner.slots,
            running=sum(batch.left for batch in runner.batches),
            state=runner.state.value,
            rss_bytes=runner.rss_bytes,
        )
        for pool in pools.values()
        for runner in pool.runners.values()
    ]
