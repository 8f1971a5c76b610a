"""A pool: a group of equivalent worker processes (*runners*), their slots, and which runner is used next.

The runners of a pool have loaded the same *source* of handlers, such as a plugin. They also have the same `Form`: they
run one task at a time, or many in threads or in an event loop. Each slot of a runner runs one batch of tasks. A
`Form.PROCESS` pool has one runner per slot, plus one that is kept ready.

The pool keeps long tasks from delaying short ones. Tasks wait in separate *lanes*, one for each combination of short or
long and CPU-bound or I/O-bound, and the slots are divided as follows:

- `slots` is the base number. Of these, `reserve` slots are kept for short tasks.
- `spares` are extra slots. A task that started in the reserve may turn out to be long. The pool then gets one spare
  slot in its place, so that short tasks still have a full reserve. The spares disappear as long tasks end.
- `lent` slots belong to tasks that are waiting for other tasks, and may be used in the meantime.

A task is *unknown* if its handler has not been measured yet. It may be long, so only a few such tasks, called *probes*,
may run in the reserve. A process that gets a long task is *reniced* to a lower CPU priority.

Each source has its own slots and reserve, so other sources cannot block its short tasks. Long tasks in processes
compete for cores, so their limit applies to all sources together. Each source may always run one long task, so that
none starves.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from quorate.executor.capacity.pressure import Pressure
from quorate.executor.capacity.reserve import Arrivals
from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.lanes.lane_queue import LaneQueue
from quorate.executor.pools.runner_load import Batch, RunnerLoad, RunnerState
from quorate.executor.task import Form, Lane

SPARES_MIN = 4  # a pool may have one spare slot per core, or this many if that is more, because spares are mostly idle
LENT_MAX = 64  # each lent slot can cost a process
SLOTS_PER_PROBE = 10  # at most one slot in ten is used to probe unknown handlers in the reserve
MEMORY_SHARE_TO_GROW = 0.6  # above this fraction of the memory limit, no I/O processes are added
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


class Pool:
    """A pool of runners. `busy`, `running_long` and `running_unknown` count occupied slots, not tasks.

    Attributes:
        is_wanted: The pool is needed, so it keeps at least one runner. Otherwise it starts none.
        is_used: The pool runs at its full size rather than with one runner, because it has had tasks recently or is
            kept warm.
        is_warm: Once it is wanted, the pool stays at its full size even without tasks.
        is_leaving: The pool is only finishing its current tasks.
        long_limit_pools: The pools that share the limit on long tasks, including this one.
        processes: The base number of runners. A `Form.PROCESS` pool is sized by `slots` instead.
        outside: By lane, the tasks that are waiting for this pool but have not been passed to the executor yet.
        arrivals: The rates at which short and long work arrives, from which the reserve is computed.
        failed_starts: Number of runners that exited early since one last became ready. It determines the backoff.
        start_at_s: The time before which no runner is started, because of that backoff.
        replace_niced_at_s: The time before which no further reniced runner is replaced.
        surplus_since_s: Since when the pool has had more runners than it needs, or `None`.
    """

    def __init__(
        self,
        form: Form,
        *,
        slots_per_runner: int,
        cores: int,
        source: Source = PLAIN,
        is_warm: bool = True,
        pressure: Pressure | None = None,
    ) -> None:
        self.form = form
        self.source = source
        self.slots_per_runner = slots_per_runner
        self.processes = 1
        self.slots = slots_per_runner
        self.reserve = 1
        self.spares_max = max(SPARES_MIN, cores)
        self._pressure = pressure or Pressure()
        self.is_warm = is_warm
        # Only the pool of a source's default form starts without tasks. `parts` lists the modules or files to load.
        is_default_form = form is (source.form or Form.PROCESS)
        self.is_wanted = is_default_form and (is_warm or bool(source.parts))
        self.is_used = is_default_form and is_warm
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
        self.failed_starts = 0
        self.start_at_s = 0.0
        self.replace_niced_at_s = 0.0
        self.surplus_since_s: float | None = None

    def inherit(self, previous: Pool) -> None:
        """Copy the size and state of the pool that this one replaces in a new version of the source."""
        self.is_warm, self.is_wanted, self.is_used = previous.is_warm, previous.is_wanted, previous.is_used
        self.slots_per_runner, self.processes, self.slots = (
            previous.slots_per_runner,
            previous.processes,
            previous.slots,
        )

    @property
    def spares(self) -> int:
        """The current number of spare slots."""
        if self._pressure.is_short_of_memory:
            return 0
        return min(max(0, self.running_long - (self.slots - self.reserve)), self.spares_max)

    @property
    def may_add_processes(self) -> bool:
        """Whether there is enough memory for more processes."""
        return self._pressure.memory_share < MEMORY_SHARE_TO_GROW

    @property
    def free(self) -> int:
        """The number of slots that may still be occupied, provided that a runner is ready for them."""
        return self.slots + self.spares + self.lent - self.busy

    @property
    def long_slots(self) -> int:
        """The maximum number of long tasks that may run concurrently."""
        # While the machine is short of CPU, `Pressure` closes some slots to long tasks.
        closed_long_slots = self._pressure.closed_long_slots if self.form is Form.PROCESS else 0
        return max(1, self.slots - self.reserve - closed_long_slots)

    def may_start_long(self) -> bool:
        """Return whether the limit on long tasks allows another.

        The limit is shared by `long_limit_pools`, but a pool that has no long task running may always start one.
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

        Long tasks prefer reniced runners and short tasks avoid them, because renicing cannot be undone.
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

    def occupy(self, runner: RunnerLoad, batch: Batch) -> None:
        """Record a batch that is sent to a runner. One that queues behind others occupies no further slot."""
        if len(runner.batches) < runner.slots:
            self.busy += 1
        runner.add(batch)
        self._count(batch, 1)

    def vacate(self, runner: RunnerLoad, batch: Batch) -> None:
        """Remove a batch that has ended. Its slot stays busy if another batch is queued for it."""
        if len(runner.batches) <= runner.slots:
            self.busy -= 1
        runner.remove(batch)
        self._count(batch, -1)

    def mark_long(self, batch: Batch) -> None:
        """Reclassify a running batch as long."""
        self._count(batch, -1)
        batch.is_unknown = False
        batch.is_long = True
        self._count(batch, 1)

    def lend(self, batch: Batch, *, waits: bool) -> bool:
        """Lend out or reclaim the slot of a task that waits for other tasks. Return whether anything changed."""
        if batch.is_lent == waits or (waits and self.lent >= LENT_MAX):
            return False
        self._count(batch, -1)
        batch.is_lent = waits
        self._count(batch, 1)
        return True

    def _count(self, batch: Batch, change: int) -> None:
        """Add a batch to the counters of lent, long and unknown slots (`change` 1), or remove it (-1)."""
        if batch.is_lent:
            self.lent += change
        else:
            self.running_long += change * batch.is_long
            self.running_unknown += change * batch.is_unknown

    def resize(self, runner: RunnerLoad, slots: int) -> None:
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

    def check_invariants(self) -> None:
        """Assert that the counters match the runners' batches. Used by tests."""
        batches = [batch for runner in self.runners.values() for batch in runner.batches]
        assert self.busy == sum(runner.busy for runner in self.runners.values()), "busy"
        working = [batch for batch in batches if not batch.is_lent]
        assert self.lent == len(batches) - len(working), "lent"
        assert self.running_long == sum(batch.is_long for batch in working), "running_long"
        assert self.running_unknown == sum(batch.is_unknown for batch in working), "running_unknown"


Pools = dict[tuple[Source, Form], Pool]
