"""Creates and maintains the scheduler's pools of runners.

Different tasks need different runners, so each source gets four pools, one per `Form`. The `PROCESS` pool runs one task
per process. The other three are for I/O-bound tasks: `IO_PROCESS` also runs one task per process, `THREADS` runs many
in threads, and `LOOP` runs many in an event loop. A second `LOOP` pool takes the coroutines that would block the
first. A source of remote workers has only one pool, and a handler can have a pool of its own (`own_pools.py`).

Tasks wait for a slot in their handler's queue.

The scheduler reports events to `PoolUpkeep`, and calls `tick` periodically. In response, `PoolUpkeep`:

- Updates each pool's reserve.
- Applies the operator's limits.
- Replaces runners that leak memory or have run a handler's `recycle_after` tasks. Such a runner is drained: it
  finishes its tasks and exits.

`Sizing` chooses the size of each pool for I/O-bound tasks, and `Staffing` decides which runners to start and drain.
None of these classes touches a process. They append instructions, such as `Kill`, to the scheduler's list `out`.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Source
from quorate.executor.scheduling.capacity.demand import BUFFER_S
from quorate.executor.scheduling.capacity.pressure import Pressure
from quorate.executor.scheduling.capacity.reserve import reserve
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Instruction, Kill
from quorate.executor.scheduling.pools.own_pools import own_pool, runners_allowed
from quorate.executor.scheduling.pools.pool import Pool, Pools
from quorate.executor.scheduling.pools.replacements import Replacements
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.scheduling.pools.sizing import Sizing
from quorate.executor.scheduling.pools.staffing import Staffing
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Form, Limits, Resource, Sample, Status

SLOTS_PER_RUNNER = {Form.PROCESS: 1, Form.IO_PROCESS: 1, Form.THREADS: 8, Form.LOOP: 256}  # initial values
IO_PROCESSES_INITIAL = 4
SEPARATE_LOOPS_MIN = 4  # these share the slots of one loop, so that fewer tasks wait behind each slow step
STARTUP_S_MAX = 300.0  # time limit for imports and start hooks, which may load a large model
RSS_GROWTH_BYTES_MAX = 300 * 1024 * 1024  # a runner that grows by more is replaced
BUSY_GROWTH_S = 300.0  # a runner whose tasks always overlap is replaced once that growth has lasted this long
JITTER = 0.1  # applied to `recycle_after`, so that runners are not all replaced at the same time
GOLDEN_RATIO = 0.618033988749895  # spreads runner numbers evenly over [0, 1), for jitter without randomness


class PoolUpkeep:
    """Owns the pools, one per source and form.

    Args:
        _labels: Classes each handler's tasks as short or long and CPU-bound or I/O-bound, and chooses their form.
        _handlers: The loaded handlers, by name.
        _log: Receives each decision and its reason.
        _out: Receives the instructions.
        _workers: How many long tasks may run concurrently in processes, unless `Limits.workers` overrides it.
        _cores: The number of CPU cores.
    """

    def __init__(
        self,
        labels: Labels,
        handlers: Mapping[str, Handler],
        log: DecisionLog,
        out: list[Instruction],
        workers: int,
        cores: int,
    ) -> None:
        self._labels = labels
        self._handlers = handlers
        self._log = log
        self._out = out
        self.next_runner: Callable[[], int] = partial(next, itertools.count(1))  # returns a new runner ID
        self._workers = workers
        self._cores = cores
        self.pools: Pools = {}
        self.pressure = Pressure()
        self.replacements = Replacements()
        self._limits = Limits()
        self._staffing = Staffing(self.next_runner, self._log, self._out)
        self._sizings: dict[Pool, Sizing] = {}  # for the pools of I/O-bound tasks
        self._process_pools: list[Pool] = []  # the `Form.PROCESS` pools, which share one limit on long tasks
        self._own_pools: list[Pool] = []  # of single handlers, including those that are draining
        self._handler_count = -1  # the number of handlers when `activate_needed_pools` last looked

    # Events.

    def add(self, source: Source, *, is_warm: bool) -> None:
        """Create the pools of a source. With `is_warm`, all their runners start before any task arrives."""
        if source.is_remote:
            pool = Pool(Form.THREADS, slots_per_runner=0, cores=self._cores, source=source, pressure=self.pressure)
            pool.reserve = 0
            self.pools[source, Form.THREADS] = pool
            return
        separate = [(Form.LOOP, True)] if source.form is None else []
        for form, is_separate in [*((form, False) for form in SLOTS_PER_RUNNER), *separate]:
            pool = Pool(
                form,
                slots_per_runner=SLOTS_PER_RUNNER[form] // (SEPARATE_LOOPS_MIN if is_separate else 1),
                cores=self._cores,
                source=source,
                is_warm=is_warm and not is_separate,
                pressure=self.pressure,
            )
            if form is Form.IO_PROCESS:
                pool.processes = pool.slots = IO_PROCESSES_INITIAL
            elif is_separate:
                pool.is_separate, pool.processes, pool.processes_min = True, SEPARATE_LOOPS_MIN, SEPARATE_LOOPS_MIN
            # A new version of a source starts with the size of the old one.
            for previous in [other for other in self.pools.values() if other.source.name == source.name]:
                if previous.key[1] == pool.key[1]:
                    pool.inherit(previous)
            self.pools[pool.key] = pool
            if form is Form.PROCESS:
                # These pools share one limit on long tasks. They also share this list, so each sees later additions.
                pool.long_limit_pools = self._process_pools
                self._process_pools.append(pool)
            else:
                self._sizings[pool] = Sizing(pool, cores=self._cores)
        self.tune(self._limits)

    def drop(self, source: Source, now: float) -> None:
        """Drain a source's runners. Each of its pools is removed once the pool's last runner has exited."""
        for pool in [pool for pool in self.pools.values() if pool.source == source]:
            self._drop_pool(pool, f"{source} is no longer needed", now)

    def update_own_pools(self, now: float) -> None:
        """Give each handler that has workers of its own a pool for its current version, and drain the other pools."""
        wanted = {(each.source, (name,)): each for name, each in self._handlers.items() if each.has_own_workers}
        for pool in [pool for pool in self._own_pools if pool.key not in wanted and not pool.is_leaving]:
            self._drop_pool(pool, f"{pool.handler!r} has another version", now)
        for key, handler in wanted.items():
            if key not in self.pools or self.pools[key].is_leaving:
                self.pools[key] = own_pool(handler, self._cores)
                self._own_pools.append(self.pools[key])

    def _drop_pool(self, pool: Pool, why: str, now: float) -> None:
        pool.is_leaving = True
        for runner in pool.runners.values():
            self._staffing.drain(runner, why, now)
        self._remove_if_drained(pool)

    def _remove_if_drained(self, pool: Pool) -> None:
        if pool.is_leaving and not pool.runners:
            if self.pools.get(pool.key) is pool:  # the source may have been added again
                del self.pools[pool.key]
            if pool in self._own_pools:
                self._own_pools.remove(pool)
            self._sizings.pop(pool, None)
            if pool in self._process_pools:
                self._process_pools.remove(pool)

    def tune(self, limits: Limits) -> None:
        """Apply the operator's limits."""
        self._limits = limits
        workers = self._workers if limits.workers is None else max(1, limits.workers)
        for pool in self._process_pools:
            pool.slots = workers + 1  # `workers` slots for long tasks, and one reserved for short tasks
        for pool, sizing in self._sizings.items():
            sizing.total_max = limits.loop_tasks_max if pool.form is Form.LOOP else limits.io_threads_max
            sizing.bound()  # shrink the pool if it exceeds the new limit
        for pool in self.pools.values():
            if not (pool.source.is_remote or pool.handler):
                pool.reserve = max(1, min(pool.reserve, pool.slots - 1))
                pool.cores_per_runner = max(1, self._cores // workers)
        self._update_label_slots()

    def measured(self, pool: Pool, samples: Sequence[Sample], count: int) -> None:
        """Record that `count` runs have finished in a pool. `samples` has the measurements of some of them."""
        sizing = self._sizings.get(pool)
        if sizing is not None and samples:
            sizing.measured(samples, count)

    def heartbeat(self, pool: Pool, runner: RunnerLoad, rss_bytes: int, gil_wait_s: float, now: float) -> None:
        """Record a runner's heartbeat. `gil_wait_s` is how long its threads wait for the GIL."""
        runner.rss_bytes = rss_bytes
        sizing = self._sizings.get(pool)
        if sizing is not None:
            sizing.gil_wait_s = gil_wait_s
        if rss_bytes - runner.rss_start_bytes <= RSS_GROWTH_BYTES_MAX:
            runner.grown_since_s = None
        elif runner.grown_since_s is None:
            runner.grown_since_s = now

    def needs_memory_reading(self, pool: Pool, runner: RunnerLoad) -> bool:
        """Return whether a reading of the runner's memory would now set its baseline, or show whether it leaks.

        A heartbeat includes the working memory of running tasks, so it only prompts a reading between runs.
        """
        if not runner.rss_start_bytes or runner.grown_since_s is None:
            return not runner.rss_start_bytes
        declared = self._handlers.get(pool.handler)
        if declared is not None and declared.recycle_after is not None and not self.pressure.is_short_of_memory:
            return False
        if runner.slow_batches and runner.batches[-1].sent_s - runner.grown_since_s < BUSY_GROWTH_S:
            return False
        # A handler's first run may load a model, which the next runner would load again. `count_finished` excuses that.
        return all(batch.queue.handler in runner.done for batch in runner.batches)

    def memory_read(self, runner: RunnerLoad, rss_bytes: int, now: float) -> None:
        """Take the reading that `needs_memory_reading` has asked for, and replace the runner if it has grown."""
        runner.rss_start_bytes, runner.grown_since_s = runner.rss_start_bytes or rss_bytes, None
        if (grown_bytes := rss_bytes - runner.rss_start_bytes) > RSS_GROWTH_BYTES_MAX:
            advice = "fix the leak, or declare both `concurrency` and `recycle_after` to allow the growth"
            self.replace(runner, f"its memory grew by {grown_bytes >> 20} MB", advice, now, is_warning=True)

    def replace(self, runner: RunnerLoad, why: str, advice: str, now: float, *, is_warning: bool = False) -> None:
        """Drain a runner that its tasks have made unfit, and record the reason for the handlers that it has run."""
        if runner.is_alive:
            handlers = {*runner.done, *(batch.queue.handler for batch in runner.batches)}
            self.replacements.record(handlers, f"{why}: {advice}", now)
            self._staffing.drain(runner, why, now, is_warning=is_warning)

    def count_finished(self, runner: RunnerLoad, handler: str, tasks: int, now: float) -> None:
        """Count a runner's finished tasks, and drain it when it reaches the handler's `recycle_after`."""
        if handler not in runner.done:
            runner.rss_start_bytes = 0
        done = runner.done[handler] = runner.done.get(handler, 0) + tasks
        declared = self._handlers.get(handler)
        if declared is None or declared.recycle_after is None:
            return
        fraction = runner.number * GOLDEN_RATIO % 1  # between 0 and 1, and different for each runner
        jitter_factor = 1 + JITTER * (2 * fraction - 1)  # between 0.9 and 1.1
        if done >= max(1, int(declared.recycle_after * jitter_factor)):
            self._staffing.drain(runner, f"it has run {done} tasks of {handler!r}, which sets recycle_after", now)

    def retire(self, runner: RunnerLoad, why: str, now: float) -> None:
        """Drain a runner, and log `why`."""
        self._staffing.drain(runner, why, now)

    def arrived(self, pool: Pool, runner: RunnerLoad) -> None:
        """Add a remote runner to its pool."""
        pool.runners[runner.number] = runner
        pool.slots += runner.slots

    def resized(self, pool: Pool, runner: RunnerLoad, slots: int) -> None:
        """Record that a remote runner has changed its number of slots."""
        pool.slots += slots - runner.slots
        pool.resize(runner, slots)

    def gone(self, pool: Pool, runner: RunnerLoad, now: float, *, early: bool, why: str) -> None:
        """Remove a runner that has exited. If it exited `early`, before it ran a task, the next start is delayed."""
        if pool.source.is_remote:
            pool.slots -= runner.slots
        was_draining = runner.state is RunnerState.DRAINING
        wait_s = self._staffing.gone(pool, runner, now, early=early and not was_draining)
        if wait_s is not None:
            pool.failure = why or "a worker exited"
        self._remove_if_drained(pool)
        if not was_draining:
            decision = "replace" if wait_s is None else f"replace in {wait_s:.1f} s"
            self._log.note(now, f"runner {runner.number} ({pool.form})", decision, why or "the runner exited")

    def update_pressure(self, memory: MemoryUse, cpu_pressure: float, now: float) -> None:
        """Apply new readings of memory use and CPU pressure, and log the resulting decisions."""
        long_slots = max((pool.long_slots for pool in self._process_pools), default=1)
        runners = (runner for pool in self.pools.values() for runner in pool.runners.values())
        programs_bytes = sum(use.memory_bytes for runner in runners for _, use in runner.programs)
        self.pressure.record_base(memory.used_bytes - programs_bytes)
        for decision, why in self.pressure.update(memory, cpu_pressure, long_slots, now):
            self._log.note(now, "node", decision, why)

    # Periodic work.

    def activate_needed_pools(self) -> None:
        """Bring each handler's pool to full size before tasks arrive, if the pool is *warm* (see `add`).

        This does nothing unless the number of handlers has changed.
        """
        if len(self._handlers) != self._handler_count:
            self._handler_count = len(self._handlers)
            for name, handler in list(self._handlers.items()):
                pool = self.pools[handler.source, self._labels.form(name, "")]
                if pool.is_warm and not handler.has_own_workers:
                    pool.is_wanted = True  # keep at least one runner
                    pool.is_used = True  # run at full size

    def tick(self, now: float) -> None:
        """Update reserves and pool sizes, drain surplus runners, and kill runners that take too long to start.

        The scheduler calls this every half second.
        """
        self.activate_needed_pools()
        self.replacements.expire(now)
        for pool in self.pools.values():
            # `pool.arrivals` measures, over successive time windows, how fast short and long work arrives.
            has_window_ended = pool.arrivals.update_rates(now)
            if has_window_ended and not pool.handler:
                self._reserve(pool, now)
                # The next reserve must also allow for tasks that still wait outside the executor, so count them as
                # arrivals of the new window. Each lane adds at most `BUFFER_S` per slot.
                for lane, backlog in pool.outside.items():
                    pool.arrivals.add(min(backlog.work_s, BUFFER_S * pool.slots), is_long=lane.is_long)
            sizing = self._sizings.get(pool)
            if sizing is not None and pool.is_wanted:
                for decision, why in sizing.tick(now):
                    self._log.note(now, f"pool {pool.form}", decision, why)
            self._staffing.shed(pool, now)  # drain an idle runner if the pool has had too many for a while
            for runner in pool.runners.values():
                if runner.state is RunnerState.STARTING and now - runner.started_s > STARTUP_S_MAX:
                    runner.state = RunnerState.DOOMED
                    why = f"runner {runner.number} did not become ready within {STARTUP_S_MAX:.0f} s"
                    self._out.append(Kill(runner=runner.number, number=None, status=Status.DIED, why=why))
        self._update_label_slots()

    def staff(self, now: float) -> None:
        """Start and resize runners to match each pool's slots."""
        for pool in self.pools.values():
            if pool.handler:
                self._staffing.staff(pool, now, at_most=runners_allowed(pool, self._own_pools))
            else:
                self._staffing.staff(pool, now)
            sizing = self._sizings.get(pool)
            if sizing is not None:
                self._out += sizing.fit()  # the instructions that resize its runners

    @property
    def start_s(self) -> float:
        """The earliest time at which a pool may retry a failed runner start, or infinity if no start has failed."""
        return min((pool.start_at_s for pool in self.pools.values() if pool.failed_starts), default=math.inf)

    def _reserve(self, pool: Pool, now: float) -> None:
        """Recompute the pool's reserve from the rates at which short and long work arrives."""
        before = pool.reserve
        pool.reserve = reserve(slots=pool.slots, short=pool.arrivals.short, long=pool.arrivals.long)
        if pool.source.is_remote and (pool.slots < 2 or not pool.arrivals.short):
            # Unlike a local process pool, a remote pool has no extra slot for the reserve. Keep no reserve if it would
            # take the only slot, or if no short tasks arrive to use it.
            pool.reserve = 0
        if pool.reserve != before:
            self._log.note(
                now,
                f"pool {pool.form}",
                f"reserve {before} -> {pool.reserve} of {pool.slots}",
                f"arriving tasks need {pool.arrivals.short:.2f} slots for short work and {pool.arrivals.long:.2f} for "
                "long work",
            )

    def _update_label_slots(self) -> None:
        """Pass the slot counts to `Labels`, which uses them to choose the run time from which a task counts as long."""
        cpu_slots = max((pool.slots for pool in self._process_pools), default=1)
        self._labels.resize(Resource.CPU, cpu_slots)
        active_io_pools = (pool for pool in self._sizings if pool.is_used)
        self._labels.resize(Resource.IO, sum(pool.slots for pool in active_io_pools))
