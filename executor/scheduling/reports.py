"""Computes the scheduler's free capacity and its statistics, without changing its state.

In a process pool, each runner runs one task at a time. In any other pool, called an I/O pool here, a runner runs many
tasks concurrently, for example in threads or an event loop.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.capacity import demand
from quorate.executor.scheduling.capacity.pressure import Pressure
from quorate.executor.scheduling.capacity.snapshot import Snapshot
from quorate.executor.scheduling.capacity_view import CapacityView
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.pool import Pools
from quorate.executor.values.stats import LaneStatistics, RunnerStatistics
from quorate.executor.values.task import Lane, Reason

_LANES = tuple(Lane)  # iterating over the enum itself takes ten times as long
_ZEROS = dict.fromkeys(Lane, 0)


def lane_slots(pools: Pools) -> dict[Lane, int]:
    """Return how many tasks of each lane may run concurrently.

    Normally, process pools serve the CPU lanes and I/O pools serve the I/O lanes. There are two exceptions:

    - An I/O pool also serves the CPU lanes if its handlers are remote, or are configured to run only in that pool.
    - While no I/O pool is in use, the I/O lanes report the slots of the CPU lanes.
    """
    cpu_short = io_short = io_long = 0
    cpu_long_in_processes = cpu_long_in_io_pools = 0
    for pool in pools.values():
        if not pool.is_used:
            continue
        if pool.shares_cores:
            cpu_short += pool.slots
            # All process pools share one limit on long tasks, so their long slots do not add up.
            cpu_long_in_processes = max(cpu_long_in_processes, pool.long_slots)
        else:
            io_short += pool.slots
            io_long += pool.long_slots
            is_pool_type_fixed = pool.source.form is not None or pool.handler
            if is_pool_type_fixed or pool.source.is_remote:
                cpu_short += pool.slots
                cpu_long_in_io_pools += pool.long_slots
    cpu_long = cpu_long_in_processes + cpu_long_in_io_pools
    return {
        Lane.CPU_SHORT: cpu_short,
        Lane.CPU_LONG: cpu_long,
        Lane.IO_SHORT: io_short or cpu_short,
        Lane.IO_LONG: io_long or cpu_long,
    }


class SchedulerReports:
    """Reports the scheduler's free capacity and statistics.

    Attributes:
        is_accepting: Whether the scheduler accepts new tasks. It becomes false when a shutdown starts.
    """

    def __init__(
        self, labels: Labels, backlog: SchedulerBacklog, pressure: Pressure, view: CapacityView, log: DecisionLog
    ) -> None:
        self._labels = labels
        self._backlog = backlog
        self._pressure = pressure
        self._view = view
        self._log = log
        self.is_accepting = True
        self._lane_slots: Mapping[Lane, int] | None = None  # computed on demand, and kept until `pools_changed`

    def pools_changed(self) -> None:
        """Drop the cached descriptions of the pools. Every event that changes a pool's size leads to a staffing."""
        self._lane_slots = None
        self._view.pools_changed()

    def snapshot(self) -> Snapshot:
        """Return the state from which other threads compute a `Capacity`."""
        if self._backlog.needs_staffing:
            self.pools_changed()
        if self._pressure.is_short_of_memory:
            return self._view.snapshot(is_accepting=False)._replace(memory_share=self._pressure.memory.share)
        return self._view.snapshot(is_accepting=self.is_accepting)

    def rooms(self) -> dict[Lane, int]:
        """Return how many more tasks each lane can accept, or 0 if it is paused. Called in every turn of the main loop.

        Queued tasks that cannot start, because of a pause or a limit, are counted as `blocked`. They do not use up the
        capacity for tasks that could start.
        """
        if self._pressure.is_short_of_memory:
            return _ZEROS.copy()
        backlog, pools = self._backlog, self._backlog.pools
        if backlog.needs_staffing or self._lane_slots is None:
            self._lane_slots = lane_slots(pools)
        slots = self._lane_slots
        queued, blocked = _ZEROS.copy(), _ZEROS.copy()
        for pool in pools.values() if backlog.waiting() else ():
            if pool.has_queued:
                # While no remote worker is connected, all tasks of a remote pool are blocked.
                is_disconnected = pool.source.is_remote and not pool.slots
                for lane, queue in pool.lanes.items():
                    queued[lane] += queue.queued
                    blocked[lane] += queue.queued if is_disconnected else queue.blocked
        means = backlog.lane_means
        paused = backlog.limits.paused_lanes
        return {
            lane: 0
            if lane in paused
            else demand.room(slots=slots[lane], mean_s=means[lane].mean_s, queued=queued[lane], blocked=blocked[lane])
            for lane in _LANES
        }

    def lanes(self) -> dict[Lane, LaneStatistics]:
        """Return the current statistics of each lane.

        In a process pool, the tasks of a batch run one after another, so the whole batch counts as one in `running`.
        """
        backlog, pools = self._backlog, self._backlog.pools
        slots, rooms = lane_slots(pools), self.rooms()
        backlog_s = dict.fromkeys(Lane, 0.0)  # the expected total run time of the queued tasks
        oldest_stored_at = dict.fromkeys(Lane, 0.0)  # when the oldest queued task was stored; 0.0 if there is none
        for queue in backlog.queues():
            if stored_at := queue.stored_s:
                oldest_stored_at[queue.lane] = min(stored_at, oldest_stored_at[queue.lane] or stored_at)
            mean_s = self._labels.mean_s(queue.handler, queue.kind)
            backlog_s[queue.lane] += queue.queued * (demand.MEAN_UNKNOWN_S if mean_s is None else mean_s)
        return {
            lane: LaneStatistics(
                queued=sum(pool.lanes[lane].queued for pool in pools.values()),
                running=backlog.lane_running[lane],
                slots=slots[lane],
                room=rooms[lane],
                backlog_s=backlog_s[lane],
                mean_s=backlog.lane_means[lane].mean_s,
                median_wait_s=max((pool.lanes[lane].median_wait_s for pool in pools.values()), default=0.0),
                waits_since_s=oldest_stored_at[lane],
                started=backlog.lane_started[lane],
            )
            for lane in Lane
        }

    def runners(self) -> list[RunnerStatistics]:
        """Return the status of each runner, with `pid` 0 because the scheduler does not know process IDs."""
        return [
            RunnerStatistics(
                number=runner.number,
                pid=0,
                form=pool.form,
                is_long=runner.is_reniced,  # a runner's CPU priority is lowered for long tasks
                slots=runner.slots,
                running=sum(batch.left for batch in runner.batches),  # the tasks that have not ended
                state=runner.state.value,
                rss_bytes=runner.rss_bytes,
            )
            for pool in self._backlog.pools.values()
            for runner in pool.runners.values()
        ]

    def reasons(self) -> list[Reason]:
        """Return the recent scheduling and labeling decisions, oldest first."""
        return sorted([*self._log.reasons(), *self._labels.reasons()], key=lambda reason: reason.at_s)
