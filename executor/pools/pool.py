"""All runners of one source and one form: how many places there are, what occupies them, and which runner is next.

    slots (W)    places that are always there        reserve (R)   of these, kept free of long work
    spares       places added while more long work runs than W - R: tasks that turned out long. So R is whole again at once, and each
                 spare goes when its cause does, because the count follows from what runs and is not booked apart
    lent         places of tasks that wait for other tasks: those run meanwhile

Processes have one place each; their number of runners exceeds the number of places by one, which is the warm spare.

Each source has W and R of its own, so that its short work finds a place whatever the others do. Long work in processes is counted over all
sources, as it is what keeps the cores busy; only one long task each source may have in any case, so that none waits for another for ever.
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

SPARES_MIN = 4  # so many places may be added even on a small machine: they mostly wait
LENT_MAX = 64  # each is a process more
UNKNOWN_SHARE = 10  # of what little is known of, one place in ten at most within the reserve
MEMORY_FOR_MORE = 0.6  # of the node's limit: above, no processes are added for tasks that only wait
AHEAD_PLACES = 2  # a place may have one brief batch running and one behind it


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
    """`busy`, `running_long`, `running_unknown` count occupied places, not tasks.

    `is_wanted`: it has a runner at least. `is_used`: it has tasks, or had some lately; else one runner is enough. `is_warm`: it is whole
    before there are any. `is_leaving`: it only finishes what it has. `others`: the pools that long work is counted over, with this one.
    """

    def __init__(
        self,
        form: Form,
        *,
        each: int,
        cores: int,
        source: Source = PLAIN,
        is_warm: bool = True,
        pressure: Pressure | None = None,
    ) -> None:
        """`each`: places in one runner; processes take one, so there `slots` is set apart."""
        self.form = form
        self.source = source
        self.each = each
        self.processes = 1
        self.slots = each
        self.reserve = 1
        self.spares_max = max(SPARES_MIN, cores)
        self._pressure = pressure or Pressure()
        self.is_warm = is_warm
        is_first = form is (source.form or Form.PROCESS)
        self.is_wanted = is_first and (is_warm or bool(source.parts))
        self.is_used = is_first and is_warm
        self.is_leaving = False
        self.others: list[Pool] = [self]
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
        self.early_deaths = 0
        self.start_at_s = 0.0
        self.exchange_at_s = 0.0
        self.surplus_since_s: float | None = None

    def inherit(self, former: Pool) -> None:
        """It will have the work of this one, of an older version."""
        self.is_warm, self.is_wanted, self.is_used = former.is_warm, former.is_wanted, former.is_used
        self.each, self.processes, self.slots = former.each, former.processes, former.slots

    @property
    def spares(self) -> int:
        """Places added now."""
        if self._pressure.is_short_of_memory:
            return 0
        return min(max(0, self.running_long - (self.slots - self.reserve)), self.spares_max)

    @property
    def may_add_processes(self) -> bool:
        """There is memory for more of them."""
        return self._pressure.memory_share < MEMORY_FOR_MORE

    @property
    def free(self) -> int:
        """Places that may still be occupied, if a runner has one."""
        return self.slots + self.spares + self.lent - self.busy

    @property
    def long_slots(self) -> int:
        """How many long tasks may run at once."""
        squeezed = self._pressure.squeezed if self.form is Form.PROCESS else 0
        return max(1, self.slots - self.reserve - squeezed)

    def may_start_long(self) -> bool:
        if self.running_long == 0 or len(self.others) == 1:
            return self.running_long < self.long_slots
        return sum(pool.running_long for pool in self.others) < self.long_slots

    def may_start_unknown(self) -> bool:
        """Outside of the reserve, as what is unknown may be long."""
        return self.running_long + self.running_unknown < self.long_slots

    def may_probe(self) -> bool:
        """Within the reserve too, a few: else what is unknown would wait for long work to end."""
        probes = self.running_unknown - max(0, self.long_slots - self.running_long)
        return probes < max(1, self.slots // UNKNOWN_SHARE)

    def has_place(self) -> bool:
        for runner in self.runners.values():  # noqa: SIM110 a loop: any() with a generator takes three times as long
            if runner.state is RunnerState.READY and len(runner.batches) < runner.slots:
                return True
        return False

    def place(self, *, is_long: bool) -> RunnerLoad | None:
        """A ready runner with a free place. Long work goes where long work was, short work where it was not: niceness has no way back."""
        best: RunnerLoad | None = None
        best_key = (False, 0)
        for runner in self.runners.values():
            if runner.state is RunnerState.READY:
                free = runner.slots - len(runner.batches)
                if free > 0:
                    key = (runner.is_long == is_long, free)
                    if best is None or key > best_key:
                        best, best_key = runner, key
        return best

    def place_ahead(self) -> RunnerLoad | None:
        """A ready runner with brief batches only that has room for one more behind them."""
        best: RunnerLoad | None = None
        for runner in self.runners.values():
            if runner.state is RunnerState.READY and runner.not_brief == 0:
                count = len(runner.batches)
                if 0 < count < AHEAD_PLACES * runner.slots and (
                    best is None or count * best.slots < len(best.batches) * runner.slots
                ):
                    best = runner
        return best

    def occupy(self, runner: RunnerLoad, batch: Batch) -> None:
        if len(runner.batches) < runner.slots:
            self.busy += 1
        runner.add(batch)
        self._count(batch, 1)

    def vacate(self, runner: RunnerLoad, batch: Batch) -> None:
        if len(runner.batches) <= runner.slots:
            self.busy -= 1
        runner.remove(batch)
        self._count(batch, -1)

    def turn_long(self, batch: Batch) -> None:
        """It was taken for short and is not."""
        self._count(batch, -1)
        batch.is_unknown = False
        batch.is_long = True
        self._count(batch, 1)

    def lend(self, batch: Batch, *, waits: bool) -> bool:
        """While its task waits for others, another one may run in its place. False: nothing has changed."""
        if batch.is_lent == waits or (waits and self.lent >= LENT_MAX):
            return False
        self._count(batch, -1)
        batch.is_lent = waits
        self._count(batch, 1)
        return True

    def _count(self, batch: Batch, change: int) -> None:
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
        for queue in self.lanes.values():  # noqa: SIM110 as above; asked in each turn
            if queue.queued:
                return True
        return False

    def check_invariants(self) -> None:
        """For tests: the counters are what they count."""
        batches = [batch for runner in self.runners.values() for batch in runner.batches]
        assert self.busy == sum(runner.busy for runner in self.runners.values()), "busy"
        working = [batch for batch in batches if not batch.is_lent]
        assert self.lent == len(batches) - len(working), "lent"
        assert self.running_long == sum(batch.is_long for batch in working), "running_long"
        assert self.running_unknown == sum(batch.is_unknown for batch in working), "running_unknown"


Pools = dict[tuple[Source, Form], Pool]
