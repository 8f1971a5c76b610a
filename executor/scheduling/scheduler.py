"""The scheduler: told what happened, it answers what is to be done. No clock, no thread, no process; the owner thread calls it.

For each source of handlers three pools (processes, threads, event loops), in each four lanes, in each handlers with their queues. Its
parts: `backlog` has what is not sent, `sender` chooses what is next, `overrun_watch` looks at what runs; `pools/` has how many runners and
places there should be. They add to one list of instructions.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from quorate.executor.capacity.snapshot import Snapshot
from quorate.executor.decision_log import DecisionLog
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.labels.labels import Labels
from quorate.executor.pools.instructions import Instruction, Kill
from quorate.executor.pools.pool import Pool
from quorate.executor.pools.runner_load import RunnerLoad, RunnerState
from quorate.executor.pools.upkeep import Upkeep
from quorate.executor.scheduling.backlog import Backlog
from quorate.executor.scheduling.capacity_view import CapacityView
from quorate.executor.scheduling.overrun_watch import OverrunWatch
from quorate.executor.scheduling.run_tally import RunTally
from quorate.executor.scheduling.sender import Sender
from quorate.executor.scheduling.views import lane_statistics, rooms, runner_statistics
from quorate.executor.task import (
    Form,
    Label,
    Lane,
    LaneStatistics,
    Limits,
    Reason,
    RunnerStatistics,
    Sample,
    Status,
    Task,
)

REFRESH_S = 0.25  # ages rise by seconds
SIZING_S = 0.5
DEATH_COST_S = 0.2  # charged to the handler that ended its process: what a new one and its imports cost


class Scheduler:
    """`handlers` is the executor's own mapping, which grows. `workers`: how many long tasks may run in processes at once. `source`: the
    first one, with everything made ready for its tasks; others are added. `is_admitted`: see `Sender`."""

    def __init__(
        self,
        labels: Labels,
        *,
        handlers: Mapping[str, Handler],
        workers: int,
        cores: int,
        limits: Limits | None = None,
        source: Source = PLAIN,
        is_admitted: bool = False,
    ) -> None:
        self.labels = labels
        self._log = DecisionLog()
        self._out: list[Instruction] = []
        self._upkeep = Upkeep(labels, handlers, self._log, self._out, self._next_runner, workers=workers, cores=cores)
        self._upkeep.add(source, is_warm=True)
        self.pools = self._upkeep.pools
        self.backlog = Backlog(labels, handlers, self.pools, limits or Limits())
        self.tally = RunTally()
        self._sender = Sender(labels, self.backlog, self.tally, self._out)
        self._sender.is_admitted = is_admitted
        self.view = CapacityView(labels, handlers, self.backlog)
        self._watch = OverrunWatch(labels, handlers, self._log, self._out)
        self._runners: dict[int, tuple[Pool, RunnerLoad]] = {}
        self._runner_number = 0
        self._changed: dict[tuple[str, str], Label] = {}
        self._is_staffed = False
        self._is_stopping = False
        self._fault: Exception | None = None
        self._refreshed_s = self._sized_s = -1.0
        self.tune(limits or Limits(), 0.0)

    # Runners. What is told of one that is gone is ignored.

    def add(self, source: Source) -> None:
        """One more source. Until it has tasks, it has one runner; a new version of one has as many as that."""
        self._upkeep.add(source, is_warm=False)
        self._is_staffed = False

    def settle(self, now: float, unproven: Collection[str] | None = None) -> None:
        """Handlers are of other sources than before, or gone. `unproven`: those whose version may turn out to be broken."""
        if unproven is not None:
            self.backlog.unproven = unproven
        self._upkeep.see_handlers()
        self.view.revision += 1
        self.backlog.settle(now)

    def drop(self, source: Source, now: float) -> None:
        """No handler is of this source any more: its runners finish what they have, and end."""
        self._upkeep.drop(source, now)

    def source(self, runner: int) -> Source | None:
        """What this runner has loaded; None: it is gone."""
        found = self._runners.get(runner)
        return None if found is None else found[0].source

    def arrived(self, source: Source, slots: int, now: float) -> int:
        """A runner of a remote source is there and ready, with so many places; its number. It is `gone` when it leaves."""
        pool = self.pools[source, Form.THREADS]
        runner = RunnerLoad(self._next_runner(), pool.form, slots=slots, started_s=now)
        runner.state = RunnerState.READY
        self._upkeep.arrived(pool, runner)
        self._runners[runner.number] = pool, runner
        self.backlog.settle(now)
        return runner.number

    def resized(self, runner: int, slots: int) -> None:
        """A remote runner has so many places from now on; none while it cannot be reached."""
        if runner in self._runners:
            self._upkeep.resized(*self._runners[runner], slots)

    def ready(self, runner: int, now: float) -> None:
        """It said hello; the handlers it declared are in `handlers`."""
        if runner not in self._runners:
            return
        pool, load = self._runners[runner]
        if load.state is RunnerState.STARTING:
            load.state = RunnerState.READY
        pool.early_deaths, pool.start_at_s = 0, 0.0  # its modules load again: no need to wait
        self.settle(now)
        self._is_staffed = False

    def gone(self, runner: int, now: float, *, early: bool, why: str = "") -> None:
        """Its process is over; every task of it was told as ended or returned before. `early`: it never ran anything."""
        if runner not in self._runners:
            return
        pool, load = self._runners[runner]
        for batch in list(load.batches):  # none, if the shell kept its word; no task is lost if it did not
            self.returned(runner, batch.open_numbers(), now)
        del self._runners[runner]
        last = load.last_ended
        if last is not None and load.state is RunnerState.READY:
            pool.lanes[last.lane].charge(last.queue.handler, DEATH_COST_S)
        self._upkeep.gone(pool, load, now, early=early, why=why)
        self._is_staffed = False

    def heartbeat(
        self, runner: int, rss_bytes: int, probe_s: float, now: float, *, stuck: int = 0, abandoned: int = 0
    ) -> None:
        """What a runner says of itself twice a second. `stuck`: its event loop hangs in the task of this number."""
        if runner not in self._runners:
            return
        pool, load = self._runners[runner]
        self._upkeep.heartbeat(pool, load, rss_bytes, probe_s, abandoned, now)
        if stuck and load.state is not RunnerState.DOOMED:
            load.state = RunnerState.DOOMED
            why = (
                "the handler blocked its event loop for 5 s; await the blocking call, or declare the handler without "
                "async"
            )
            self._out.append(Kill(runner=runner, number=stuck, status=Status.TIMED_OUT, why=why))
        self._is_staffed = False

    def retire(self, runner: int, why: str, now: float) -> None:
        """It may finish what it has; then it ends."""
        if runner in self._runners:
            self._upkeep.retire(self._runners[runner][1], why, now)
            self._is_staffed = False

    # Tasks.

    def offer(self, tasks: Sequence[Task], now: float) -> None:
        self.backlog.offer(tasks, now)

    def ended(self, runner: int, numbers: Sequence[int], now: float) -> list[Task | None]:
        """These are over, in whatever way. The tasks, in the order of their numbers; None for a number that is not open."""
        if runner not in self._runners:
            return [None] * len(numbers)
        pool, load = self._runners[runner]
        runs = load.close(numbers)
        try:
            for batch, part, is_over in runs:
                if batch is not None:
                    count = len(part) - part.count(None)
                    load.last_ended = batch
                    self._sender.ended(pool, load, batch, count, now, is_over=is_over)
                    self._upkeep.did(load, batch.queue.handler, count, now)
        except Exception as fault:  # raised by `instructions`: first these tasks get their outcomes
            self._fault = fault
            for batch, _, is_over in runs:
                if batch is not None and is_over:
                    batch.forget()
        return runs[0][1] if len(runs) == 1 else [task for _, part, _ in runs for task in part]

    def returned(self, runner: int, numbers: Sequence[int], now: float) -> list[Task]:
        """These were sent and never began: they wait again where they waited. Returns those that cannot, because of a fault in here."""
        if runner not in self._runners:
            return []
        pool, load = self._runners[runner]
        displaced: list[Task] = []
        for batch, part, is_over in reversed(load.close(numbers)):  # each goes in front: the oldest last
            if batch is not None:
                tasks = [task for task in part if task is not None]
                self.tally.returned(batch.queue.handler, len(tasks))
                try:
                    self._sender.ended(pool, load, batch, len(tasks), now, is_over=is_over)
                    self.backlog.put_back(tasks, batch.queued_s, now, alone=batch.queue.alone)
                except Exception as fault:  # as above
                    self._fault = fault
                    displaced += tasks
                    if is_over:
                        batch.forget()
        return displaced

    def measured(
        self, handler: str, kind: str, samples: Sequence[Sample], count: int, now: float, *, timed_out: int = 0
    ) -> None:
        """`count` tasks ended in a runner; samples tell of some of them."""
        self.tally.ran(handler, samples, count)
        self._relabelled(self.labels.observe(handler, kind, samples, count, now), now)
        queue = self.backlog.find(handler, kind)
        if queue is None:
            return
        if queue.is_unknown:
            self.backlog.learnt(queue, now)
        if queue.form is not Form.PROCESS:
            pool = self.backlog.pool_of(queue)
            if self._upkeep.measured(pool, queue, samples, count, timed_out, now):
                self.backlog.release_handler(handler, now)

    def looked(self, runner: int, running: Sequence[tuple[int, float]], now: float) -> None:
        """What its slots show: (number, started at) of each task that runs."""
        if runner in self._runners:
            pool, load = self._runners[runner]
            spares, running_long = pool.spares, pool.running_long
            self._relabelled(self._watch.looked(pool, load, running, now), now)
            if pool.running_long != running_long:
                for batch in load.batches:
                    self.backlog.weigh(pool, batch)
            if pool.spares != spares:
                self._is_staffed = False

    def take_all(self) -> list[Task]:
        """At a stop: everything that waits. From now on nothing is sent and nothing started."""
        self._is_stopping = True
        return self.backlog.take()

    def find(self, seqs: Collection[int]) -> list[tuple[int, int]]:
        """(runner, number) of those of these that are in a runner."""
        return [
            (runner, number)
            for runner, (_, load) in self._runners.items()
            for number, task in load.tasks()
            if task.seq in seqs
        ]

    def waits(self, runner: int, number: int, *, waits: bool) -> None:
        """The task of this number waits for other tasks, which need places too; or it goes on."""
        if runner in self._runners:
            pool, load = self._runners[runner]
            batch = load.find(number)
            if batch is not None and pool.lend(batch, waits=waits):
                self.backlog.weigh(pool, batch)
                self._is_staffed = False

    # Labels, limits, gauges, time.

    def tell(self, labels: Sequence[Label], now: float) -> None:
        """What other nodes have learnt."""
        self._relabelled(self.labels.tell(labels), now)
        self.view.revision += 1
        for queue in self.backlog.queues():
            self.backlog.learnt(queue, now)

    def label_changes(self) -> list[Label]:
        """The labels that changed since this was asked last."""
        changes = list(self._changed.values())
        self._changed.clear()
        return changes

    def tune(self, limits: Limits, now: float) -> None:
        """The operator's bounds and pauses, in place of the former."""
        self._upkeep.tune(limits)
        self.backlog.tune(limits, now)
        self.view.revision += 1
        self._is_staffed = False

    def gauges(self, memory_share: float, cpu_pressure: float, now: float) -> None:
        """Memory of the node and its runners as a share of its limit; CPU pressure of the kernel in percent (some, 10 s)."""
        self._upkeep.gauges(memory_share, cpu_pressure, now)
        self._is_staffed = False

    def tick(self, now: float) -> None:
        """As often as one likes."""
        self._upkeep.pressure.turned(now, is_busy=not self.is_idle)
        if self.backlog.limits.rates:
            self.backlog.fill(now)
        if now - self._refreshed_s < REFRESH_S:
            return
        self._refreshed_s = now
        self._relabelled(self.labels.tick(now), now)
        for pool in self.pools.values():
            for lane in pool.lanes.values():
                lane.refresh(now)
        if now - self._sized_s >= SIZING_S:
            self._sized_s = now
            self.backlog.forget_idle(now)
            self._upkeep.forget(self.backlog.queues())
            self.view.tell_pools()
            self._upkeep.tick(now)
            self._is_staffed = False

    def instructions(self, now: float) -> list[Instruction]:
        """What is to be done now, in this order. Raises what went wrong in here since: then nothing in here is true any more."""
        if self._fault is not None:
            raise self._fault
        if not self._is_stopping:
            if not self._is_staffed or self.backlog.needs_runners or now >= self._upkeep.start_s:
                self._is_staffed, self.backlog.needs_runners = True, False
                self._upkeep.staff(now)
                for pool in self.pools.values():
                    for number, load in pool.runners.items():
                        self._runners.setdefault(number, (pool, load))
            for pool in self.pools.values():
                if pool.runners:
                    self._sender.fill(pool, now)
        out = self._out.copy()
        self._out.clear()
        return out

    def _next_runner(self) -> int:
        self._runner_number += 1
        return self._runner_number

    def _relabelled(self, changes: Sequence[Label], now: float) -> None:
        for label in changes:
            self._changed[label.handler, label.kind] = label
            self.backlog.relabel(label.handler, label.kind, now)
            self.view.revision += 1
            self._is_staffed = False

    # Views.

    def rooms(self) -> dict[Lane, int]:
        """How many more tasks each lane wants."""
        if self._upkeep.pressure.is_short_of_memory:
            return dict.fromkeys(Lane, 0)
        return rooms(self.pools, self.backlog)

    def snapshot(self) -> Snapshot:
        """Return the state from which other threads compute a `Capacity`."""
        return self.view.snapshot(is_accepting=not (self._is_stopping or self._upkeep.pressure.is_short_of_memory))

    def lanes(self) -> dict[Lane, LaneStatistics]:
        return lane_statistics(self.pools, self.backlog, self.labels, self.rooms())

    def runners(self) -> list[RunnerStatistics]:
        return runner_statistics(self.pools)

    def numbers(self, runner: int) -> list[int]:
        """What it holds, ascending."""
        return [number for number, _ in self._runners[runner][1].tasks()] if runner in self._runners else []

    def task(self, number: int) -> Task | None:
        """The task with this number, if it is in a runner."""
        found = (load.find(number) for _, load in self._runners.values())
        return next((batch.tasks[number - batch.first] for batch in found if batch is not None), None)

    @property
    def is_idle(self) -> bool:
        """Nothing waits and nothing is in a runner."""
        for pool in self.pools.values():  # noqa: SIM110 any() with a generator takes three times as long
            if pool.busy or pool.has_queued:
                return False
        return True

    def reasons(self) -> list[Reason]:
        """The last decisions of scheduler and labels, oldest first."""
        return sorted([*self._log.reasons(), *self.labels.reasons()], key=lambda reason: reason.at_s)
