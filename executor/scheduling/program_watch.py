"""Learns from the workers' heartbeats what the programs of each queue's tasks cost, and limits the queue accordingly.

The rules are in `capacity/program_costs.py`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.capacity.pressure import MEMORY_SHARE_LOW, Pressure
from quorate.executor.scheduling.capacity.program_costs import MemoryDemand, ProgramCosts, ProgramsUse, memory_limits
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.scheduling.pools.runner_load import RunnerLoad
from quorate.executor.values.stats import Bottleneck

LOGGED_FACTOR = 1.5  # a limit varies all the time, so only a change by this factor is logged


class ProgramWatch:
    """Maintains `HandlerQueue.programs_max`."""

    def __init__(self, backlog: SchedulerBacklog, pressure: Pressure, log: DecisionLog, *, cores: int) -> None:
        self._backlog = backlog
        self._pressure = pressure
        self._log = log
        self._cores = cores

    @staticmethod
    def heartbeat(runner: RunnerLoad, uses: Mapping[int, ProgramsUse]) -> None:
        """Record what the programs of a runner's tasks use. The keys are `Task.seq`."""
        runner.programs = [
            (batch.queue, uses[task.seq])
            for batch in (runner.batches if uses else ())
            for task in batch.tasks
            if task is not None and task.seq in uses
        ]

    def tick(self, runners: Iterable[RunnerLoad], now: float) -> bool:
        """Update the costs and limits of all queues, and return whether a limit has changed."""
        uses: defaultdict[HandlerQueue, list[ProgramsUse]] = defaultdict(list)
        for runner in runners:
            for queue, use in runner.programs:
                uses[queue].append(use)
                queue.program_costs = queue.program_costs or ProgramCosts()
        measured = {queue: queue.program_costs for queue in self._backlog.queues() if queue.program_costs}
        demands = []
        for queue, costs in measured.items():
            if queue.batches:
                costs.observe(uses[queue], queue.batches)
            demands.append(MemoryDemand(queue.batches, costs.peak_bytes, 2 * queue.batches > queue.programs_max))
        # Staying below the lower threshold keeps programs from stopping all other handlers.
        memory = self._pressure.memory
        budget_bytes = MEMORY_SHARE_LOW * memory.limit_bytes - self._pressure.base_bytes
        has_changed = False
        for (queue, costs), by_memory in zip(measured.items(), memory_limits(budget_bytes, demands), strict=True):
            # A CPU-bound handler may use all workers. It still needs a limit in case it is mistaken for I/O-bound, which
            # happens on a busy machine, because a program's wait for a core looks like blocked time.
            pool = self._backlog.pool_of(queue)
            by_cpu = costs.cpu_limit(max(self._cores, pool.slots) if pool.shares_cores else self._cores)
            limit, bottleneck = min((by_memory or UNLIMITED, Bottleneck.MEMORY), (by_cpu or UNLIMITED, Bottleneck.CPU))
            if pool.handler:  # the user has fixed its concurrency
                limit = UNLIMITED
            if (limit, bottleneck) != (queue.programs_max, queue.programs_bottleneck):
                self._note(queue, costs, limit, now)
                queue.programs_max, queue.programs_bottleneck, has_changed = limit, bottleneck, True
                self._backlog.unblock_handler(queue.handler, now)
        return has_changed

    def _note(self, queue: HandlerQueue, costs: ProgramCosts, limit: int, now: float) -> None:
        lower, higher = sorted([limit, queue.programs_max])
        if higher > LOGGED_FACTOR * lower:
            before, after = ("unlimited" if each == UNLIMITED else each for each in (queue.programs_max, limit))
            why = f"the programs of a task need up to {int(costs.peak_bytes) >> 20} MB and {costs.cores:.2f} cores"
            self._log.note(now, f"limit of {queue.handler}", f"concurrency {before} -> {after}", why)
