"""A pool of equivalent worker processes: counts their free capacity, and chooses the process for the next tasks.

Each runner has one or more slots, and a slot runs one batch of tasks at a time. The runners of a pool have loaded the
same handlers (`source`) and run them in the same way (`form`): one task at a time, or many in threads or in an event
loop.

If long tasks could fill every slot, short tasks would wait behind them. The pool therefore keeps some slots, the
*reserve*, for short tasks. With `slots` = 8 and `reserve` = 2, for example, at most 6 long tasks may start.

A task is *unknown* if its handler has not been measured yet. It may be long, so only a few unknown tasks may start in
the reserve. If a task in the reserve does turn out to be long, the pool gets a spare slot in its place. In the example,
a seventh long task raises the total to 9 slots, which again leaves 2 for short tasks. The spare slot disappears when a
long task ends.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import KW_ONLY, InitVar, dataclass, field

from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.scheduling.capacity.pressure import Pressure
from quorate.executor.scheduling.capacity.reserve import Arrivals
from quorate.executor.scheduling.lanes.lane_queue import LaneQueue
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, RunnerState, SlotBatch
from quorate.executor.values.task import Form, Lane

# A pool may have one spare slot per core. Spare slots are mostly idle, so even a small machine allows this many.
SPARES_MIN = 4
LENT_MAX = 64  # the most slots that `Pool.lend` lends out, because each can cost a process
SLOTS_PER_PROBE = 10  # the reserve may run one unknown task (a probe) for every ten slots of the pool
MEMORY_SHARE_TO_GROW = 0.6  # no I/O process is added while the workers themselves use more of the memory limit
SEPARATE_LOOPS = "separate loops"  # in a `PoolKey`, stands for the event loops of the coroutines that block
BATCHES_PER_SLOT_MAX = 2  # a brief batch, which takes only milliseconds, may have another queued behind it


@dataclass(slots=True)
class OutsideBacklog:
    """Tasks of one lane that wait outside the executor.

    Attributes:
        runnable: How many of them their limits would allow to start now.
        work_s: Their total expected run time.
    """

    runnable: int = 0
    work_s: float = 0.0


@dataclass(eq=False, repr=False)
class Pool:
    """A pool of runners. `busy`, `running_long` and `running_unknown` count occupied slots, not tasks.

    Attributes:
        handler: The only handler that uses this pool, which then has a fixed size and no reserve. Otherwise "".
        is_separate: The pool has the event loops for coroutines that would block the shared one.
        is_wanted: The pool is needed, so it keeps at least one runner. Otherwise it starts none.
        is_used: The pool runs at its full size rather than with one runner. It is set while there are recent tasks.
        is_warm: While `is_wanted` is set, `is_used` stays set even without tasks.
        is_leaving: The pool is only finishing its current tasks.
        lanes: The queued tasks, in one queue for each combination of short or long and CPU-bound or I/O-bound.
        lent: The number of slots that other tasks may use for now; see `lend`.
        long_limit_pools: The pools that share one limit on long tasks, including this one. All `Form.PROCESS` pools
            do, because their long tasks compete for the same cores. Slots and the reserve are never shared.
        processes: The base number of runners. A `Form.PROCESS` pool is sized by `slots` instead.
        processes_min: The number of runners below which a pool of threads or event loops does not shrink.
        outside: By lane, the tasks that are waiting for this pool but have not been passed to the executor yet.
        arrivals: The rates at which short and long work arrives, from which the reserve is computed.
        cores_per_runner: How many threads a numerical library should start in each new runner.
        has_started: One of its runners has become ready.
        failed_starts: Number of consecutive attempts after which a runner exited early. It determines the backoff.
        failure: Why the last of those runners exited.
        last_finished_s: When a task last ended in one of its runners.
        start_at_s: The time before which no runner is started, because of that backoff.
        replace_niced_at_s: The time before which no further reniced runner (see `pick_runner`) is replaced.
        surplus_since_s: Since when the pool has had more runners than it needs, or `None`.
    """

    form: Form
    _: KW_ONLY
    slots_per_runner: int
    cores: InitVar[int]
    source: Source = PLAIN
    is_warm: bool = True
    pressure: Pressure = field(default_factory=Pressure)

    def __post_init__(self, cores: int) -> None:
        self.handler = ""
        self.is_separate = False
        self.processes = self.processes_min = 1
        self.slots = self.slots_per_runner
        self.reserve = 1
        self.spares_max = max(SPARES_MIN, cores)
        # A source has one pool per form. Only the pool of its default form is wanted from the start, and only if it is
        # warm or the source has modules or files to load (`parts`).
        is_default_form = self.form is (self.source.form or Form.PROCESS)
        self.is_wanted = is_default_form and (self.is_warm or bool(self.source.parts))
        self.is_used = is_default_form and self.is_warm
        self.is_leaving = False
        self.long_limit_pools: list[Pool] = [self]
        self.runners: dict[int, RunnerLoad] = {}
        self.lanes: dict[Lane, LaneQueue] = {lane: LaneQueue(lane) for lane in Lane}
        self.short_lanes = [queue for lane, queue in self.lanes.items() if not lane.is_long]
        self.long_lanes = [queue for lane, queue in self.lanes.items() if lane.is_long]
        self.busy = 0
        self.running_long = 0
        self.running_unknown = 0
        self.lent = 0
        self.arrivals = Arrivals()
        self.outside: dict[Lane, OutsideBacklog] = {}
        self.cores_per_runner = 1
        self.has_started = False
        self.failed_starts = 0
        self.failure = ""
        self.last_finished_s = float("-inf")
        self.start_at_s = 0.0
        self.replace_niced_at_s = 0.0
        self.surplus_since_s: float | None = None

    @property
    def key(self) -> PoolKey:
        if self.is_separate:
            return self.source, SEPARATE_LOOPS
        return self.source, (self.handler,) if self.handler else self.form

    @property
    def shares_cores(self) -> bool:
        """Whether its long tasks count against the node's number of workers."""
        return self.form is Form.PROCESS and not self.handler

    def inherit(self, previous: Pool) -> None:
        """Copy the size and state of the pool that this one replaces in a new version of the source."""
        self.is_warm, self.is_wanted, self.is_used = previous.is_warm, previous.is_wanted, previous.is_used
        self.slots_per_runner = previous.slots_per_runner
        self.processes = previous.processes
        self.slots = previous.slots

    @property
    def spares(self) -> int:
        """The current number of spare slots: one for each long task in the reserve, up to `spares_max`."""
        if self.pressure.is_short_of_memory:
            return 0
        long_in_reserve = max(0, self.running_long - (self.slots - self.reserve))
        return min(long_in_reserve, self.spares_max)

    @property
    def may_add_processes(self) -> bool:
        """Whether there is enough memory for more processes."""
        return self.pressure.base_bytes < MEMORY_SHARE_TO_GROW * self.pressure.memory.limit_bytes

    @property
    def free(self) -> int:
        """The number of slots that may still be occupied, provided that a runner is ready for them."""
        return self.slots + self.spares + self.lent - self.busy

    @property
    def long_slots(self) -> int:
        """The maximum number of long tasks that may run concurrently."""
        # While the machine is short of CPU, `Pressure` closes some slots to long tasks.
        closed_long_slots = self.pressure.closed_long_slots if self.shares_cores else 0
        return max(1, self.slots - self.reserve - closed_long_slots)

    def may_start_long(self) -> bool:
        """Return whether the limit on long tasks allows another.

        The limit is shared by `long_limit_pools`. So that none of them starves, each may always run one long task.
        """
        if self.running_long == 0 or len(self.long_limit_pools) == 1:
            return self.running_long < self.long_slots
        return sum(pool.running_long for pool in self.long_limit_pools) < self.long_slots

    def may_start_unknown(self) -> bool:
        """Return whether an unknown task can start outside the reserve. Such a task may turn out to be long."""
        return self.running_long + self.running_unknown < self.long_slots

    def may_probe(self) -> bool:
        """Return whether an unknown task may start in the reserve, instead of waiting for a long task to end."""
        # Unknown tasks first fill the slots that long tasks have left free. The rest are in the reserve.
        probes = self.running_unknown - max(0, self.long_slots - self.running_long)
        return probes < max(1, self.slots // SLOTS_PER_PROBE)

    def has_free_slot(self) -> bool:
        for runner in self.runners.values():  # noqa: SIM110 any() with a generator takes three times as long
            if runner.state is RunnerState.READY and len(runner.batches) < runner.slots:
                return True
        return False

    def pick_runner(self, *, is_long: bool) -> RunnerLoad | None:
        """Return a ready runner with a free slot.

        A process that gets a long task is *reniced* to a lower CPU priority, which cannot be undone. Long tasks
        therefore prefer reniced runners, and short tasks avoid them. Next, the runner with the most free slots wins.
        """
        best: RunnerLoad | None = None
        best_key = (False, 0)
        for runner in self.runners.values():
            if runner.state is RunnerState.READY:
                free = runner.slots - len(runner.batches)
                if free > 0:
                    key = (runner.is_reniced == is_long, free)
                    if best is None or key > best_key:
                        best, best_key = runner, key
        return best

    def pick_runner_to_send_ahead(self) -> RunnerLoad | None:
        """Return the least loaded ready runner that has only brief batches and room to queue another."""
        best: RunnerLoad | None = None
        for runner in self.runners.values():
            if runner.state is RunnerState.READY and runner.slow_batches == 0:  # all of its batches are brief
                count = len(runner.batches)
                # The last comparison is of batches per slot, cross-multiplied to avoid a division.
                if 0 < count < BATCHES_PER_SLOT_MAX * runner.slots and (
                    best is None or count * best.slots < len(best.batches) * runner.slots
                ):
                    best = runner
        return best

    def occupy(self, runner: RunnerLoad, batch: SlotBatch) -> None:
        """Record a batch that is sent to a runner. One that queues behind others occupies no further slot."""
        if len(runner.batches) < runner.slots:
            self.busy += 1
        runner.add(batch)
        self._count(batch, 1)

    def vacate(self, runner: RunnerLoad, batch: SlotBatch) -> None:
        """Remove a batch that has ended. Its slot stays busy if another batch is queued for it."""
        if len(runner.batches) <= runner.slots:
            self.busy -= 1
        runner.remove(batch)
        self._count(batch, -1)

    def mark_long(self, batch: SlotBatch) -> None:
        """Reclassify a running batch as long."""
        self._count(batch, -1)
        batch.is_unknown = False
        batch.is_long = True
        self._count(batch, 1)

    def lend(self, batch: SlotBatch, *, waits: bool) -> bool:
        """Lend out a task's slot while it `waits` for other tasks, or else reclaim it. Return True on a change."""
        if batch.is_lent == waits or (waits and self.lent >= LENT_MAX):
            return False
        self._count(batch, -1)
        batch.is_lent = waits
        self._count(batch, 1)
        return True

    def _count(self, batch: SlotBatch, change: int) -> None:
        """Add a batch to the counters of lent, long and unknown slots (`change` 1), or remove it (-1)."""
        if batch.is_lent:
            self.lent += change
        else:
            self.running_long += change * batch.is_long
            self.running_unknown += change * batch.is_unknown

    def resize(self, runner: RunnerLoad, slots: int) -> None:
        """Set a runner's number of slots, and recount how many of them are busy."""
        self.busy -= runner.busy
        runner.slots = slots
        self.busy += runner.busy

    def alive(self) -> list[RunnerLoad]:
        return [runner for runner in self.runners.values() if runner.is_alive]

    def ready(self) -> Iterable[RunnerLoad]:
        return (runner for runner in self.runners.values() if runner.state is RunnerState.READY)

    @property
    def has_queued(self) -> bool:
        for queue in self.lanes.values():  # noqa: SIM110 faster than any(), and called in every scheduler iteration
            if queue.queued:
                return True
        return False


PoolKey = tuple[Source, Form | str | tuple[str]]  # a handler's own pool has `(name,)` in place of the form
Pools = dict[PoolKey, Pool]
