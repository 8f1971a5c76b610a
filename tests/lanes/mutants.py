"""Mutants of the scheduler. Each is a context manager that disables one rule, which an invariant must detect."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.scheduling.lanes.handler_use import HandlerUse
from quorate.executor.scheduling.lanes.lane_queue import LaneQueue
from quorate.executor.scheduling.overrun_watch import OverrunWatch
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.staffing import Staffing
from quorate.executor.scheduling.pools.upkeep import PoolUpkeep
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.scheduling.sender import Sender

Mutant = Callable[[], AbstractContextManager[None]]


@contextmanager
def patched(owner: type, name: str, other: Any) -> Iterator[None]:
    before = owner.__dict__[name]
    setattr(owner, name, other)
    try:
        yield
    finally:
        setattr(owner, name, before)


def _mutant(owner: type, name: str, other: Any) -> Mutant:
    return lambda: patched(owner, name, other)


def _head_without_age(self: HandlerQueue, now: float, age_s: float) -> tuple[int, float, int]:
    return min((level, chunks[0].queued_at_s, level) for level, chunks in enumerate(self.levels) if chunks)


def _ahead_of_anything(self: Pool) -> Any:
    for runner in self.ready():
        if 0 < len(runner.batches) < 2 * runner.slots:
            return runner
    return None


def _any_next(self: Sender, pool: Pool, now: float) -> Any:
    return self._best_short(pool, now)


def _short_then_long(self: Sender, pool: Pool, now: float) -> Any:
    long = self._best_known(pool.long_lanes, now) if pool.may_start_long() else None
    return self._best_short(pool, now) or long


def _forget_returned(self: SchedulerBacklog, *args: Any, **options: Any) -> None:
    return None


def _only_quick_places(self: Pool) -> bool:
    return any(len(runner.batches) < runner.slots and not runner.is_reniced for runner in self.ready())


def _overran_without_relabeling(self: OverrunWatch, pool: Pool, runner: Any, batch: Any, *rest: Any) -> list[Any]:
    batch.is_long = True
    pool.running_long += 1
    pool.running_unknown -= batch.is_unknown
    batch.is_unknown = False
    return []


def _took_without_count(self: LaneQueue, queue: HandlerQueue, count: int, *, is_empty: bool) -> None:
    self.queued -= count
    if is_empty and count:
        self._active[queue.handler] -= 1


def _tick_without_hello_limit(self: PoolUpkeep, now: float) -> None:
    self.activate_needed_pools()
    for pool in self.pools.values():
        if pool.arrivals.update_rates(now):
            self._reserve(pool, now)
        self._staffing.shed(pool, now)


MUTANTS: dict[str, Mutant] = {
    "no reserve": _mutant(Pool, "may_start_long", lambda self: True),
    "no re-badging": _mutant(OverrunWatch, "_overran", lambda self, *rest: []),
    "overruns teach nothing": _mutant(OverrunWatch, "_overran", _overran_without_relabeling),
    "no spares": _mutant(Pool, "spares", property(lambda self: 0)),
    "spares stay": _mutant(Staffing, "shed", lambda self, *rest: None),
    "no ageing": _mutant(HandlerQueue, "head", _head_without_age),
    "long work only when nothing short waits": _mutant(Sender, "_next", _short_then_long),
    "returned tasks are forgotten": _mutant(SchedulerBacklog, "put_back", _forget_returned),
    "no limits": _mutant(HandlerUse, "free", lambda self, queue: 64),
    "lane limits do not hold": _mutant(SchedulerBacklog, "lane_free", lambda self, lane: 64),
    "blocked for ever": _mutant(SchedulerBacklog, "unblock_queues", lambda self, use, now: None),
    "memory is not guarded": _mutant(PoolUpkeep, "update_pressure", lambda self, *rest: None),
    "no hard time-outs": _mutant(OverrunWatch, "_enforce_hard_timeout", lambda self, *rest: None),
    "unknown is not bounded": _mutant(Pool, "may_start_unknown", lambda self: True),
    "unknown waits for known": _mutant(Pool, "may_start_unknown", lambda self: False),
    "sent behind anything": _mutant(Pool, "pick_runner_to_send_ahead", _ahead_of_anything),
    "labels move no queue": _mutant(SchedulerBacklog, "relabel", lambda self, *rest: None),
    "niced runners idle": _mutant(Pool, "has_free_slot", _only_quick_places),
    "the silent are awaited": _mutant(PoolUpkeep, "tick", _tick_without_hello_limit),
    "nothing is recalled": _mutant(OverrunWatch, "_recall", lambda *rest: None),
    "dead runners are not replaced": _mutant(
        Scheduler, "gone", lambda self, runner, now, **rest: self.runners.pop(runner, None)
    ),
}
